"""Executing what is committed: batch after batch, and not all in one step, if it is much.

A replica that restarts learns from one message that a long log is committed. If it executed all of
that at once it would say nothing for seconds, and others would look for another leader. So a step
executes about SLICE_BYTES of commands, and a timer goes on with the rest.

What is committed and not executed yet counts as not yet heard of: `committed` says what is executed
here, and messages, reads, clients, snapshots and changes of members go by it. Protocols have to
cope with news that come late anyway, so nothing else changes.
"""

from typing import TypeVar

from concur.effects import Timer
from concur.messages import Command
from concur.node import on
from concur.parts.client import Reply
from concur.parts.parameters import BatchedProtocol
from concur.parts.reads import QuorumReads
from concur.parts.transfer import Snapshots

B = TypeVar("B", bound=BatchedProtocol)

SLICE_BYTES = 32 << 10
"""Bytes of commands after which a step ends. A gateway's batch of small ones may have three times
as many, which take 50 ms: less than the shortest election timeout in use."""


class Execution(Snapshots[B], QuorumReads[B]):
    """A replica that executes a log of batches, which it may have taken in itself, and takes
    snapshots of what came of it."""

    committed: int = 0  # what is known to be committed, and executed

    def execute_batch(self, batch: tuple[Command, ...], clients: tuple[str, ...] = ()) -> None:
        """Execute what follows `committed`, and count it there. Answer `clients`, one for each
        command, if it was this replica that they asked, since it leads."""
        self.committed += 1
        answered = 0
        for command in batch:
            result = self.execute(command)
            self.decide(self.executed, command)
            if clients:
                self.send(clients[answered], Reply(command.session, command.seq, result))
                self.under_way_bytes -= command.weight
                answered += 1

    def end_batch(self, batch: tuple[Command, ...]) -> int:
        """Take a snapshot, if it is time, when all that `batch` leads to is done. -> its bytes."""
        size = 0
        for command in batch:
            size += command.weight
        if self.is_time(self.committed, self.executed - len(batch), size):
            mark = self.executed_mark()
            if mark is not None:
                self.take_snapshot(mark)
        return size


class Slices(Execution[B]):
    """Does so a slice at a time. A protocol overrides `execute_next` and `has_executed`."""

    behind: int = 0  # what else is committed, up to here, if a timer is to go on with it; else 0

    @property
    def reached(self) -> int:
        """Up to here this replica has what is committed, executed or not."""
        behind, committed = self.behind, self.committed
        return behind if behind > committed else committed

    def execute_next(self) -> int:
        """Execute the entry after `committed`, as above. Returns its bytes."""
        raise NotImplementedError

    def has_executed(self) -> None:
        """More is executed than when the last message came: serve who waited for it."""
        raise NotImplementedError

    def execute_to(self, last: int, later: bool = False) -> None:
        """Entries up to `last` are committed. With `later` this step executes none of them."""
        if self.behind:
            self.behind = max(self.behind, last)
            return
        left = 0 if later else SLICE_BYTES
        while self.committed < last and left > 0:
            left -= self.execute_next()
        if self.committed < last:
            self.behind = max(self.behind, last)
            self.set_timer("execute", 0)

    @on(Timer("execute"))
    def go_on(self) -> None:
        last, self.behind = self.behind, 0
        self.execute_to(last)
        self.has_executed()
