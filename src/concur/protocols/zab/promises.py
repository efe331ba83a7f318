"""What Zab's messages commit their sender to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Monotonic, Reached, Reports, Statement
from concur.protocols.zab import messages as zab


def promises(m: Message) -> Iterator[Statement]:
    """A replica keeps both of its epochs, and what it acknowledges until it leaves the epoch."""
    match m:
        case zab.Ack() | zab.Pong(index=int()) | zab.Ping() | zab.NewLeader():
            yield Monotonic("accepted epoch", m.epoch)
            yield Monotonic("current epoch", m.epoch)
            if isinstance(m, (zab.Ack, zab.Pong)):
                yield Reached(("log in epoch", m.epoch), m.index)
        case zab.Pong() | zab.NewEpoch():
            yield Monotonic("accepted epoch", m.epoch)
        case zab.FollowerInfo():
            yield Monotonic("accepted epoch", m.accepted_epoch)
        case zab.Notification():
            yield Monotonic("current epoch", m.recency[0])
        case zab.AckEpoch():
            yield Monotonic("accepted epoch", m.epoch)
            yield Monotonic("current epoch", m.current_epoch)
            yield Reports(("log in epoch", m.epoch), m.last[1])
