"""Clients stamp commands with their clocks, and see for themselves when one is committed.

A command goes to the whole quorum of the view at once. If all of them state the same index and
checksum, it is committed, after one round trip in which no replica has spoken to another; the
primary's ack has the result.

**Statements do not age.** A backup that corrects itself states another place (backup.py), and an
older ack may arrive after a newer one. Both are kept: what counts is whether everybody has
ever stated what the primary did. (The published client never replaces a first success, J4.)

**Each command has one time, and one try by it.** If the primary refuses it, or somebody stays
silent, it is asked for in the way of Viewstamped Replication, of the primary alone, and whichever
answer comes first counts. Were it sent with another time, two guesses would stand for one command,
and a ack about the one could be taken for the other.

**A clock that is wrong** is noticed when commands come late by more than the way takes. The refusal
says what the clock should have said, and the client adds the difference from then on (J10).
"""

from typing import TYPE_CHECKING

import msgspec

from concur.effects import Outcome
from concur.messages import Command
from concur.node import on, seconds
from concur.parts.client import Client, Operation, Reply
from concur.protocols.jit_paxos.messages import ClientReply, ClientRequest
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.jit_paxos import JITPaxos  # noqa: F401

TIMEOUT_FACTOR = 4
"""How many times longer than timeout a client waits for a quorum to agree."""
SKIP_FAST_PATH = 16
"""After a quorum that stayed silent, so many commands do without one."""
ACKS_MAX = 64
"""Statements about one command that are kept; a quorum that needs more is no quicker way."""


class Ack(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A replica has the command there, and this checksum up to it, said its memory `born`."""

    replica: str
    index: int
    checksum: bytes
    born: int
    corrected: bool


class FastAttempt(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A command that was sent to the quorum of `view`, at `since` by uptime; its time was that of
    the clock and `ahead` more."""

    view: int
    time: int
    ahead: int
    since: int
    acks: tuple[Ack, ...] = ()
    result: bytes | None = None
    reborn: Map[str, int] = Map()
    fell_back: bool = False


class JITClient(Client["JITPaxos"]):
    """The shared client, with another way to have commands executed."""

    view: int = 0
    fast_attempts: Map[int, FastAttempt] = Map()  # by operation
    clock_offset_ns: int = 0  # what refusals have taught: our clock is behind by this
    latency_ns: int = 0  # what a command takes when all agree; 0 before any did
    skip_fast_path: int = 0

    # --- asking ----------------------------------------------------------------------------------

    def _send(self, operation: Operation, to: str = "", timeouts: int = 0, hops: int = 0) -> None:
        fast = operation.attempts == 0 and operation.op >= 0 and not operation.read
        if fast and self.skip_fast_path:
            self.skip_fast_path -= 1
        elif fast and self.machine.pure:  # the primary executes before it is sure
            self.send_fast(operation)
            return
        super()._send(operation, to, timeouts, hops)

    def send_fast(self, operation: Operation) -> None:
        quorum = self.params.quorum(self.view, self.config.members)
        sent = msgspec.structs.replace(operation, last_chosen=quorum[0], to=quorum[0], attempts=1)
        others = tuple([sent if o.op == sent.op else o for o in self.operations])
        self.operations = others if sent in others else (*others, sent)
        time = self.now + self.clock_offset_ns + self.hold_ns()
        self.fast_attempts = self.fast_attempts.put(
            operation.op, FastAttempt(self.view, time, self.clock_offset_ns, self.uptime)
        )
        command = Command(operation.session, operation.seq, operation.body)
        self.broadcast(quorum, ClientRequest(self.view, time, command))
        timeout = self.latency_ns * TIMEOUT_FACTOR or seconds(self.params.patience_s)
        self._wait(operation, min(timeout, seconds(self.params.retry_s)))

    def hold_ns(self) -> int:
        """How far in the future the time of a command is to be."""
        return 0

    def retry(self, op: int) -> None:
        """No agreement in time: the primary knows what to do."""
        attempt = self.fast_attempts.get(op)
        operation = next((o for o in self.operations if o.op == op), None)
        late = operation is None or self.uptime >= operation.until_ns
        if operation is None or attempt is None or attempt.fell_back or late:
            super().retry(op)
            return
        responded = {ack.replica for ack in attempt.acks}
        if len(responded) < self.params.agreeing(len(self.config.members)):
            self.skip_fast_path = SKIP_FAST_PATH
        self.fall_back(operation, attempt)

    def fall_back(self, operation: Operation, attempt: FastAttempt) -> None:
        self.fast_attempts = self.fast_attempts.put(
            operation.op, msgspec.structs.replace(attempt, fell_back=True)
        )
        primary = self.params.quorum(self.view, self.config.members)[0]
        super()._send(operation, to=primary)

    # --- answers ---------------------------------------------------------------------------------

    @on(ClientReply)
    def handle_client_reply(self, source: str, m: ClientReply) -> None:
        operation = self._find(m.session, m.seq)
        attempt = None if operation is None else self.fast_attempts.get(operation.op)
        if m.view > self.view and source in self.config.members:
            self.view = m.view
        if operation is None or attempt is None:
            return
        quorum = self.params.quorum(attempt.view, self.config.members)
        if source not in quorum:
            return
        if not m.succeeded:
            if m.clock:
                self.adjust_clock(attempt, m.clock)
            if (source == quorum[0] or m.view != attempt.view) and not attempt.fell_back:
                self.fall_back(operation, attempt)
        elif m.view == attempt.view:
            self.record_ack(operation, attempt, quorum, source, m)

    def record_ack(
        self,
        operation: Operation,
        attempt: FastAttempt,
        quorum: tuple[str, ...],
        source: str,
        m: ClientReply,
    ) -> None:
        """Commit if enough of the quorum have stated what its primary did."""
        ack = Ack(source, m.index, m.checksum, m.born, m.corrected)
        acks = (*attempt.acks, ack)[-ACKS_MAX:]
        attempt = msgspec.structs.replace(attempt, acks=acks)
        if source == quorum[0]:
            attempt = msgspec.structs.replace(attempt, result=m.result, reborn=m.reborn)
        self.fast_attempts = self.fast_attempts.put(operation.op, attempt)
        first = next((s for s in reversed(acks) if s.replica == quorum[0]), None)
        if first is None:
            return
        same = [
            s
            for s in acks
            if (s.index, s.checksum) == (first.index, first.checksum)
            and s.born >= attempt.reborn.get(s.replica, 0)
        ]
        enough = self.params.agreeing(len(self.config.members))
        if len({s.replica for s in same}) >= enough:
            self.observe("agreed")
            if len({s.replica for s in same if not s.corrected}) < enough:
                self.observe("agreed_after_repair")  # which elapsed more than one round trip
            elapsed = self.uptime - attempt.since
            self.latency_ns = (
                elapsed if not self.latency_ns else (7 * self.latency_ns + elapsed) // 8
            )
            self.skip_fast_path = 0
            self.handle_reply(source, Reply(m.session, m.seq, attempt.result))
            self.leader = quorum[0]

    def adjust_clock(self, attempt: FastAttempt, clock: int) -> None:
        """Late by less than the way takes says nothing: that may be the way. Nor does the time
        for which this command was held up on it."""
        behind = clock - attempt.time
        delay = max(self.uptime - attempt.since - self.latency_ns, 0)
        if behind < 0:
            self.clock_offset_ns = attempt.ahead + behind
        elif behind - delay > self.latency_ns:
            self.clock_offset_ns = attempt.ahead + behind - delay

    def _finish(self, operation: Operation, outcome: Outcome) -> None:
        if operation.op in self.fast_attempts:
            self.fast_attempts = self.fast_attempts.remove(operation.op)
        super()._finish(operation, outcome)
