"""What is in a replica's memory, and the messages that are not requests to a memory.

| cell | holds | written by |
| --- | --- | --- |
| `proposal` | the highest proposal number that was prepared here | the permitted writer |
| `slot/N` | the `Entry` of a slot; slots that are `log_slots` apart share a cell | the same |
| `committed` | up to where everything is chosen, and by whose word: `Commit` | the same |
| `head` | what this replica has executed: `Head` | its own replica |
| `heart` | a counter that moves while this replica's CPU runs | its own replica |
| `ask/R` | the number with which R asks for the permission to write here | R |
| `beat/R` | the counter that R writes, where leaders write theirs | R |

The first three are the replication plane of the paper, the others its background plane, which needs
no permission.
"""

from functools import cached_property
from typing import Any

import msgspec

from concur.errors import BadInput
from concur.messages import Command, Message, decode
from concur.node import invariant, on
from concur.parts.memory import Memory, ReadCell, WriteCell

Proposal = tuple[int, str]
"""(round, id of the leader): totally ordered, and never shared by two leaders."""

Value = tuple[Command, ...]
"""What a slot decides: a batch. The empty one is the no-op."""

NO_PROPOSAL: Proposal = (0, "")

PROPOSAL, COMMITTED, HEAD, HEART = "proposal", "committed", "head", "heart"


def ask_cell(replica: str) -> str:
    return f"ask/{replica}"


def beat_cell(replica: str) -> str:
    return f"beat/{replica}"


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A slot as the leader of `proposal` has written it, when slots up to `committed` were chosen.

    It names its slot, so that a cell need not be zeroed before it is used again.
    """

    slot: int
    proposal: Proposal
    committed: int
    value: Value


NO_ENTRY = Entry(0, NO_PROPOSAL, 0, ())


class Commit(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The leader of `proposal` says that slots up to `committed` are chosen."""

    proposal: Proposal = NO_PROPOSAL
    committed: int = 0


class Head(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A replica has executed slots up to `executed`. Those up to `floor` came to it in a snapshot:
    its memory may never have held them."""

    executed: int = 0
    floor: int = 0


def decode_cell(value: bytes | None, kind: Any, default: Any) -> Any:
    """What a cell holds; `default` if it is empty, or holds what nobody here can have written."""
    try:
        return default if value is None else decode(value, kind)
    except BadInput:
        return default


# --- messages between replicas, and from a memory to its own --------------------------------------


class Stirred(Message, frozen=True):
    """Memory -> its own replica: somebody has read the counter, or asks for the permission."""


class Granted(Message, frozen=True):
    """The sender's memory can be written by you, and by nobody else; you asked with `number`."""

    number: int


class Rejoin(Message, frozen=True):
    """The sender has lost its memory; a new one began with incarnation `born`."""

    born: int


class Welcome(Message, frozen=True):
    """The sender leads `proposal`; one who has executed up to `slot` has a say again. Before, grant
    the sender's request `number`, and no other."""

    born: int
    proposal: Proposal
    slot: int
    number: int


# --- the memory -----------------------------------------------------------------------------------


class LogMemory(Memory):
    """A replica's memory: the log that its leader writes, and the cells of the background plane.

    The paper's replicas have threads that spin on the background plane: one counts up a number as
    long as the CPU runs, one looks for requests. A simulated thread costs an event for each turn,
    and most turns change nothing that anybody could notice. So here the memory tells its replica
    when a turn would matter, at most once until the replica has answered: the counter moves if it
    was read since it last moved, and the CPU has run since.
    """

    notified: bool = False
    notify_again: bool = False
    prepared_by: str = ""  # who wrote a proposal number last
    written_by: str = ""  # who wrote what only the permitted writer may write

    @cached_property
    def owner(self) -> str:
        return self.config.members[self.config.role("memory").index(self.id)]

    def may_permit(self, source: str, writers: tuple[str, ...]) -> bool:
        """Permissions are a matter of the replica's own CPU (section 5.2)."""
        return source == self.owner

    def may_write(self, source: str, address: str) -> bool:
        if address in (HEAD, HEART):
            return source == self.owner
        if address in (ask_cell(source), beat_cell(source)):
            return source in self.config.members
        return source in self.writers

    @on(ReadCell)
    def read(self, source: str, m: ReadCell) -> None:
        super().read(source, m)
        if m.address == HEART:
            self.notify_owner()

    @on(WriteCell)
    def write(self, source: str, m: WriteCell) -> None:
        super().write(source, m)
        if m.address == ask_cell(source):
            self.notify_owner()
        elif m.address == HEART and source == self.owner:
            self.notified = False
            if self.notify_again:
                self.notify_again = False
                self.notify_owner()
        elif source in self.writers and m.address not in (HEAD, HEART, beat_cell(source)):
            self.written_by = source
            if m.address == PROPOSAL:
                self.prepared_by = source

    @invariant
    def only_who_prepared_a_log_last_writes_into_it(self) -> bool:
        """What an acceptor of Paxos checks, and a network card cannot. The permission stands for
        it, so a leader that counts on one which it has lost is seen here, by its first write."""
        return self.written_by == self.prepared_by

    def notify_owner(self) -> None:
        if self.notified:
            self.notify_again = True
        else:
            self.notified = True
            self.send(self.owner, Stirred())
