"""What the messages of Fast Paxos commit their sender to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Monotonic, Reached, Statement, Unique
from concur.protocols.fast_paxos.messages import FastVote
from concur.protocols.multi_paxos.messages import Accepted
from concur.protocols.multi_paxos.promises import promises as classic


def promises(m: Message) -> Iterator[Statement]:
    """As in Multi-Paxos, and an acceptor votes once in the fast round of each slot."""
    match m:
        case FastVote():
            yield Monotonic("ballot", m.ballot)
            yield Unique(("fast vote", m.ballot, m.slot), m.value)
        case Accepted():  # may repeat an old vote to the learners
            yield Reached("ballot", m.ballot)
        case _:
            yield from classic(m)
