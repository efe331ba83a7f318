"""What the messages of EPaxos commit their sender to (`concur.promises`)."""

from collections.abc import Iterator

from concur.messages import Message
from concur.promises import Monotonic, Reached, Reports, Statement, Unique
from concur.protocols.epaxos import messages as epaxos
from concur.protocols.epaxos.messages import ACCEPTED, FIRST_BALLOT, PRE_ACCEPTED


def promises(m: Message) -> Iterator[Statement]:
    """In each instance, a replica keeps its ballot and its vote, and pre-accepts only once."""
    match m:
        case epaxos.PreAccept():
            yield Unique(("proposal", m.id), m.proposal)
        case epaxos.PreAcceptOK():
            yield Reports(("ballot", m.id), FIRST_BALLOT)
            yield Monotonic(("vote", m.id), (PRE_ACCEPTED, FIRST_BALLOT))
            yield Unique(("dependencies", m.id), m.deps)
        case epaxos.Accept():
            yield Reports(("ballot", m.id), m.ballot)
            yield Unique(("value", m.id, m.ballot), m.deps)
        case epaxos.AcceptOK():
            yield Monotonic(("ballot", m.id), m.ballot)
            yield Reached(("vote", m.id), (ACCEPTED, m.ballot))
        case epaxos.RecoverOK():
            yield Monotonic(("ballot", m.id), m.ballot)
            yield Monotonic(("vote", m.id), (m.vote.phase, m.vote.accepted))
