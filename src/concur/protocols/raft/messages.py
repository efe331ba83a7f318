"""The arrows of Raft, and what they carry."""

import msgspec

from concur.messages import Command, Count, Message
from concur.protocols.raft.configuration import Configuration, Name


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A batch of commands; or a configuration; or neither, with which a leader begins its term."""

    term: Count
    commands: tuple[Command, ...] = ()
    configuration: Configuration | None = None


# --- elections (section 5.2; the dissertation's 9.6 for Pre-Vote) ---------------------------------


class RequestPreVote(Message, frozen=True):
    """Would you vote for me in `term`? Changes nothing at either end."""

    term: Count
    name: Name
    last_index: int
    last_term: Count


class PreVote(Message, frozen=True):
    """The answer to a RequestPreVote for `asked`, from one who is in `term`."""

    term: Count
    asked: int
    granted: bool
    name: Name


class RequestVote(Message, frozen=True):
    """Vote for me in `term`. With `transfer`, the leader has asked for this election."""

    term: Count
    name: Name
    last_index: int
    last_term: Count
    transfer: bool


class Vote(Message, frozen=True):
    """The result of RequestVote: `name` votes in `term` for `candidate`, or not."""

    term: Count
    candidate: Name
    granted: bool
    name: Name


class TimeoutNow(Message, frozen=True):
    """Dissertation, 3.10: campaign at once; the leader of `term` wants you to lead."""

    term: Count


# --- replication (section 5.3) --------------------------------------------------------------------


class AppendEntries(Message, frozen=True):
    """Entries that follow `prev_index`; what is up to `committed` is committed. Without entries it
    is a heartbeat, and `round` numbers it."""

    term: Count
    prev_index: int
    prev_term: Count
    entries: tuple[Entry, ...]
    committed: int
    round: int


class Appended(Message, frozen=True):
    """The result of AppendEntries. With `success`, `name`'s log equals the leader's up to `index`.

    Else what was to precede, at `rejected`, is not there; `index` is the last one at which the logs
    may agree, and `index_term` is the term there. `round`: of the heartbeat that this answers.
    """

    term: Count
    success: bool
    index: int
    index_term: int
    rejected: int
    round: int
    name: Name


class InstallSnapshot(Message, frozen=True):
    """What you need is in a snapshot, of `index` or later: fetch it (`concur.parts.transfer`)."""

    term: Count
    index: int


# --- a lost disk (membership.py) ------------------------------------------------------------------


class Rejoin(Message, frozen=True):
    """The sender lost its disk, and is `name` now."""

    name: Name


class NotNeeded(Message, frozen=True):
    """No configuration counts on the server of `name`, under whatever name."""

    name: Name
