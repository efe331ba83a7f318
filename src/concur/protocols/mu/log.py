"""A replica's log: what it has executed, and what it finds in its own memory (section 4.1).

Followers are silent. A leader writes into their memories, and they look there when they have time.
"""

from functools import cached_property
from typing import TYPE_CHECKING

from concur.effects import Snapshot
from concur.logs import Base, Log, Mark
from concur.messages import encode
from concur.node import invariant
from concur.parts.execution import Execution
from concur.parts.memory import UNANSWERED, WriteCell
from concur.parts.reads import QuorumReads
from concur.parts.rejoin import Rejoining
from concur.protocols.mu.cells import (
    COMMITTED,
    HEAD,
    NO_ENTRY,
    Commit,
    Entry,
    Head,
    Value,
    read,
)

if TYPE_CHECKING:
    from concur.protocols.mu import Mu  # noqa: F401 - named in quotes

FOLLOWING, LEADING = "following", "leading"


class Replayer(Execution["Mu"], QuorumReads["Mu"], Rejoining["Mu"]):
    """Executes what is chosen, in order."""

    phase: str = FOLLOWING
    floor: int = 0  # slots up to it came in a snapshot
    log: Log[Value] = Log()  # what was chosen, for followers that lag
    published: Head = Head()

    @cached_property
    def memories(self) -> dict[str, str]:
        """Each replica's memory."""
        return dict(zip(self.config.members, self.config.role("memory"), strict=True))

    @cached_property
    def owners(self) -> dict[str, str]:
        return {memory: replica for replica, memory in self.memories.items()}

    @cached_property
    def memory(self) -> str:
        """The one next door."""
        return self.memories[self.id]

    @cached_property
    def majority(self) -> int:
        return len(self.config.members) // 2 + 1

    def slot_cell(self, slot: int) -> str:
        return f"slot/{slot % self.params.log_slots}"

    def write_here(self, address: str, value: bytes) -> None:
        """Into the memory next door: first in, first out, and certain, so nothing is to answer."""
        self.send(self.memory, WriteCell(UNANSWERED, address, value))

    # --- following -------------------------------------------------------------------------------

    def replay(self) -> None:
        """Execute what the leader has written next door, as far as it says that it is chosen.

        An entry counts if the leader who says so has written it: a leader writes one value into a
        slot, and knows what is chosen there. An older entry may be for a value that lost; the
        leader replaces it before it says anything about it (leader.py).
        """
        if self.phase == LEADING:
            return
        said: Commit = read(self.peek(self.memory, COMMITTED), Commit, Commit())
        best = said.proposal, said.committed
        found: list[Entry] = []
        slot = self.committed + 1
        while True:
            entry = read(self.peek(self.memory, self.slot_cell(slot)), Entry, NO_ENTRY)
            if entry.slot != slot:
                break
            found.append(entry)
            best = max(best, (entry.proposal, entry.committed))
            slot += 1
        for entry in found:
            if entry.proposal != best[0] or entry.slot > best[1]:
                break
            self.execute_slot(entry.value)
        self.publish()

    def execute_slot(self, value: Value, clients: tuple[str, ...] = ()) -> None:
        """Execute the batch of the next slot; answer `clients` if this replica proposed it."""
        self.log = self.log.append(value)
        self.in_flight_bytes -= self.execute_batch(value, clients)
        self.end_batch(value)

    def publish(self) -> None:
        """Say in the memory next door what is executed, so that the leader may use cells again."""
        head = Head(self.committed, self.floor)
        if head != self.published:
            self.published = head
            self.write_here(HEAD, encode(head))

    # --- snapshots -------------------------------------------------------------------------------

    def save_snapshot(self, snapshot: Snapshot) -> None:
        """Memory is all there is, so a snapshot is as safe at once as it will ever be."""
        self.snapshot_is_durable(snapshot.index)

    def executed_mark(self) -> Mark | None:
        return self.committed, ""

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return self.phase != LEADING and mark[0] > self.committed

    def take_over(self, snapshot: Snapshot) -> None:
        self.committed = self.floor = snapshot.mark[0]
        self.log = Log((), Base(self.committed, snapshot.mark))
        self.replay()

    def cut_log(self, snapshot: Snapshot) -> None:
        """Keep some of what the snapshot covers, for those that lag a little."""
        last = min(snapshot.mark[0], self.committed)
        covered = (self.log[slot] for slot in range(last, self.log.base.index, -1))
        upto = last - self.entries_to_keep(self.params.lag_max, covered)
        if upto > self.log.base.index:
            self.log = self.log.compact(upto, (upto, ""))
            self.observe("log_cut", upto)

    @invariant
    def the_log_ends_with_what_is_executed(self) -> bool:
        return self.log.last_index == self.committed

    @invariant
    def logs_stay_under_their_limit(self) -> bool:
        return len(self.log) <= self.params.snapshot_every + self.params.lag_max
