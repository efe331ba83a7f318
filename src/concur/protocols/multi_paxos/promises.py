"""What the messages of Multi-Paxos commit their sender to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Monotonic, Reports, Statement, Unique
from concur.protocols.multi_paxos.messages import Accept, Accepted, HeartbeatAck, Prepare, Promise


def promises(m: Message) -> Iterator[Statement]:
    """An acceptor never returns to a lower ballot, and a ballot has one value for each slot.

    Accepted does not imply a stored vote: the slot may be known to be chosen.
    """
    match m:
        case Accept():
            yield Unique(("proposal", m.ballot, m.slot), m.value)
        case Accepted() | Promise() | Prepare():
            yield Monotonic("ballot", m.ballot)
        case HeartbeatAck():
            yield Reports("ballot", m.ballot)
