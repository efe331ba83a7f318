"""What the messages of a chain commit their sender to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Monotonic, Statement
from concur.protocols.chain_replication.messages import HeartbeatAck, Sealed, Update


def promises(m: Message) -> Iterator[Statement]:
    """A sealed replica passes on no update, and grants no lease, in an earlier epoch."""
    match m:
        case Sealed() | Update():
            yield Monotonic("epoch", m.epoch)
        case HeartbeatAck(granted=True):
            yield Monotonic("epoch", m.stamp.epoch)
