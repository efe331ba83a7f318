"""What the messages of acceptors and leaders commit them to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Monotonic, Reached, Reports, Statement, Unique
from concur.protocols.compartmentalized_paxos.messages import Accepted, Promise, Propose


def promises(m: Message) -> Iterator[Statement]:
    """An acceptor never returns to a lower ballot, and reports its latest votes. A leader proposes
    one value for each slot in a ballot.
    """
    if isinstance(m, Accepted):
        yield Monotonic("ballot", m.ballot)
        yield Reached(("vote", m.slot), m.ballot)
    elif isinstance(m, Promise):
        yield Monotonic("ballot", m.ballot)
        yield from (Reports(("vote", slot), vote.ballot) for slot, vote in m.page.votes)
    elif isinstance(m, Propose):
        yield Unique(("proposal", m.accept.ballot, m.accept.slot), m.accept.value)
