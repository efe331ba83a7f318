"""Clients stamp commands with their clocks, and see for themselves when one is committed.

A command goes to the whole quorum of the view at once. If all of them state the same index and
checksum, it is committed, after one round trip in which no replica has spoken to another; the
primary's statement has the result.

**Statements do not age.** A backup that corrects itself states another place (backup.py), and an
older statement may arrive after a newer one. Both are kept: what counts is whether everybody has
ever stated what the primary did. (The published client never replaces a first success, J4.)

**Each command has one time, and one try by it.** If the primary refuses it, or somebody stays
silent, it is asked for in the way of Viewstamped Replication, of the primary alone, and whichever
answer comes first counts. Were it sent with another time, two guesses would stand for one command,
and a statement about the one could be taken for the other.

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

PATIENCE = 4
"""How many times longer than usual a client waits for a quorum to agree."""
WARY = 16
"""After a quorum that stayed silent, so many commands do without one."""
ANSWERS_MAX = 64
"""Statements about one command that are kept; a quorum that needs more is no quicker way."""


class Statement(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A replica has the command there, and this checksum up to it, said its memory `born`."""

    replica: str
    index: int
    checksum: bytes
    born: int
    corrected: bool


class Try(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A command that was sent to the quorum of `view`, at `since` by uptime; its time was that of
    the clock and `ahead` more."""

    view: int
    time: int
    ahead: int
    since: int
    statements: tuple[Statement, ...] = ()
    result: bytes | None = None
    reborn: Map[str, int] = Map()
    given_up: bool = False


class JITClient(Client["JITPaxos"]):
    """The shared client, with another way to have commands executed."""

    view: int = 0
    tries: Map[int, Try] = Map()  # by operation
    ahead_ns: int = 0  # what refusals have taught: our clock is behind by this
    usual_ns: int = 0  # what a command takes when all agree; 0 before any did
    wary: int = 0

    # --- asking ----------------------------------------------------------------------------------

    def _send(self, operation: Operation, to: str = "", timeouts: int = 0, hops: int = 0) -> None:
        by_time = operation.attempts == 0 and operation.op >= 0 and not operation.read
        if by_time and self.wary:
            self.wary -= 1
        elif by_time and self.machine.pure:  # the primary executes before it is sure
            self.send_by_time(operation)
            return
        super()._send(operation, to, timeouts, hops)

    def send_by_time(self, operation: Operation) -> None:
        quorum = self.params.quorum(self.view, self.config.members)
        sent = msgspec.structs.replace(operation, last_chosen=quorum[0], to=quorum[0], attempts=1)
        others = tuple([sent if o.op == sent.op else o for o in self.operations])
        self.operations = others if sent in others else (*others, sent)
        time = self.now + self.ahead_ns + self.hold_ns()
        self.tries = self.tries.put(operation.op, Try(self.view, time, self.ahead_ns, self.uptime))
        command = Command(operation.session, operation.seq, operation.body)
        self.broadcast(quorum, ClientRequest(self.view, time, command))
        usual = self.usual_ns * PATIENCE or seconds(self.params.patience_s)
        self._wait(operation, min(usual, seconds(self.params.retry_s)))

    def hold_ns(self) -> int:
        """How far in the future the time of a command is to be."""
        return 0

    def retry(self, op: int) -> None:
        """No agreement in time: the primary knows what to do."""
        known = self.tries.get(op)
        operation = next((o for o in self.operations if o.op == op), None)
        late = operation is None or self.uptime >= operation.until_ns
        if operation is None or known is None or known.given_up or late:
            super().retry(op)
            return
        heard = {statement.replica for statement in known.statements}
        if len(heard) < self.params.agreeing(len(self.config.members)):
            self.wary = WARY
        self.ask_primary(operation, known)

    def ask_primary(self, operation: Operation, known: Try) -> None:
        self.tries = self.tries.put(operation.op, msgspec.structs.replace(known, given_up=True))
        primary = self.params.quorum(self.view, self.config.members)[0]
        super()._send(operation, to=primary)

    # --- answers ---------------------------------------------------------------------------------

    @on(ClientReply)
    def compare(self, source: str, m: ClientReply) -> None:
        operation = self._find(m.session, m.seq)
        known = None if operation is None else self.tries.get(operation.op)
        if m.view > self.view and source in self.config.members:
            self.view = m.view
        if operation is None or known is None:
            return
        quorum = self.params.quorum(known.view, self.config.members)
        if source not in quorum:
            return
        if not m.succeeded:
            if m.clock:
                self.learn_time(known, m.clock)
            if (source == quorum[0] or m.view != known.view) and not known.given_up:
                self.ask_primary(operation, known)
        elif m.view == known.view:
            self.count(operation, known, quorum, source, m)

    def count(
        self, operation: Operation, known: Try, quorum: tuple[str, ...], source: str, m: ClientReply
    ) -> None:
        """Commit if enough of the quorum have stated what its primary did."""
        statement = Statement(source, m.index, m.checksum, m.born, m.corrected)
        statements = (*known.statements, statement)[-ANSWERS_MAX:]
        known = msgspec.structs.replace(known, statements=statements)
        if source == quorum[0]:
            known = msgspec.structs.replace(known, result=m.result, reborn=m.reborn)
        self.tries = self.tries.put(operation.op, known)
        first = next((s for s in reversed(statements) if s.replica == quorum[0]), None)
        if first is None:
            return
        same = [
            s
            for s in statements
            if (s.index, s.checksum) == (first.index, first.checksum)
            and s.born >= known.reborn.get(s.replica, 0)
        ]
        enough = self.params.agreeing(len(self.config.members))
        if len({s.replica for s in same}) >= enough:
            self.observe("agreed")
            if len({s.replica for s in same if not s.corrected}) < enough:
                self.observe("agreed_after_repair")  # which took more than one round trip
            took = self.uptime - known.since
            self.usual_ns = took if not self.usual_ns else (7 * self.usual_ns + took) // 8
            self.wary = 0
            self.handle_reply(source, Reply(m.session, m.seq, known.result))
            self.leader = quorum[0]

    def learn_time(self, known: Try, clock: int) -> None:
        """Late by less than the way takes says nothing: that may be the way. Nor does the time
        for which this command was held up on it."""
        behind = clock - known.time
        held_up = max(self.uptime - known.since - self.usual_ns, 0)
        if behind < 0:
            self.ahead_ns = known.ahead + behind
        elif behind - held_up > self.usual_ns:
            self.ahead_ns = known.ahead + behind - held_up

    def _finish(self, operation: Operation, outcome: Outcome) -> None:
        if operation.op in self.tries:
            self.tries = self.tries.remove(operation.op)
        super()._finish(operation, outcome)
