"""What the acceptors' messages commit them to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Monotonic, Reached, Reports, Statement
from concur.protocols.compartmentalized_paxos.messages import Accepted, Promise


def promises(m: Message) -> Iterator[Statement]:
    """An acceptor never returns to a lower ballot, and reports its latest votes."""
    if isinstance(m, Accepted):
        yield Monotonic("ballot", m.ballot)
        yield Reached(("vote", m.slot), m.ballot)
    elif isinstance(m, Promise):
        yield Monotonic("ballot", m.ballot)
        yield from (Reports(("vote", slot), vote.ballot) for slot, vote in m.page.votes)
