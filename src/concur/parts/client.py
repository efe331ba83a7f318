"""The client that protocols with a leader share: a node of its own, which never gives up silently.

For each `Invoke` it emits `Complete` exactly once:

* `Ok(result)` when a replica has answered.
* `Definite` only if the command was never sent: too many are outstanding, or no session could be
  opened before the deadline. Once a command has been sent, even a replica's `Overloaded` proves
  nothing: the network may have doubled the request, and the second copy may be admitted later. It
  only makes the client wait. A read has no effect, so for a read `Overloaded` is an answer.
* `Indefinite` after `deadline_s`, or when its session expired, so that nobody can tell whether the
  command was executed.

Commands run in a session (`concur.sessions`), which is opened through the log when the first
one comes, so a command may be sent any number of times, to any replica. Read-only commands bypass
the log where the protocol has a read path. All state is volatile: a client that restarts is a new
client, with names that no earlier incarnation used.
"""

from typing import TypeVar

import msgspec

from concur.base import Circumstances
from concur.effects import Definite, Indefinite, Invoke, Ok, Outcome, Timer
from concur.errors import BadInput
from concur.messages import Command, Message, SessionName, decode
from concur.node import Node, invariant, on, seconds
from concur.parts.parameters import LogProtocol
from concur.sessions import IN_FLIGHT_MAX, opening

C = TypeVar("C", bound=LogProtocol)

HOPS_MAX = 3
"""Redirections that are followed at once; the next one waits, so that hints cannot form a loop."""

BACK_OFF_MAX = 4
"""How many times `retry_s` a client waits between two attempts, at the most."""

RATE_MAX = 8 * (HOPS_MAX + 1)
"""Transmissions of one command for each `retry_s` up to its deadline: as many as there is time for
during an election. So the deadline comes first, unless clocks stand still."""

OVERLOADED = "overloaded"
DEADLINE_PASSED = "deadline passed"
"""The errors of requests that a limit ended begin with these words; drivers count them."""

_OPENING = -1  # the operation by which the client itself opens a session


class Request(Message, frozen=True):
    """Execute `command`. Answered by Reply, NotLeader or Overloaded with its session and seq.

    `again` says that it may have been sent before, so that only then a leader needs to look.
    """

    command: Command
    again: bool = False


class Read(Message, frozen=True):
    """Answer the read-only `body` from a state that reflects everything completed before now."""

    session: SessionName
    seq: int
    body: bytes


class Reply(Message, frozen=True):
    """The result; None if the session has expired, so that nobody knows."""

    session: str
    seq: int
    result: bytes | None


class NotLeader(Message, frozen=True):
    """Ask `leader` instead; "" if it is not known."""

    session: str
    seq: int
    leader: str


class Overloaded(Message, frozen=True):
    """A queue is full: ask again later."""

    session: str
    seq: int


class Operation(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An `Invoke` that has not completed. `seq` is 0 while it waits for a session.

    `turn` is whom it asked last of its own accord, `to` where hints led from there. `silent` counts
    the attempts that got no answer at all, `hops` the redirections in a row.
    """

    op: int
    body: bytes
    read: bool
    until_ns: int
    session: str = ""
    seq: int = 0
    turn: str = ""
    to: str = ""
    attempts: int = 0
    silent: int = 0
    hops: int = 0


def told_apart(world: Circumstances) -> tuple[str, ...]:
    """The replicas that clients do not treat alike (`Protocol.interchangeable`): the one that they
    ask first; or all, if they may lose patience and ask each in turn."""
    if not world.asking:
        return ()
    if any(world.rings("retry", client) for client, _ in world.asking):
        return world.config.universe
    return world.config.members[:1]


class Client(Node[C]):
    """Sends commands to the replica that it believes to lead, and to the others in turn."""

    session: str = ""
    last_seq: int = 0
    last_read: int = 0
    leader: str = ""
    operations: tuple[Operation, ...] = ()

    @property
    def replicas(self) -> tuple[str, ...]:
        """Whom to ask, in turn. Members may have changed since the start, so spares come last."""
        members = self.config.members
        return (*members, *(r for r in self.config.universe if r not in members))

    def reads_bypass_log(self) -> bool:
        """Whether read-only commands go as `Read`. Protocols override it."""
        return True

    def address(self, to: str) -> str:
        """Where a request goes that is meant for `to`, "" being whoever leads."""
        return to or self.leader or self.config.members[0]

    # --- asked by the application ----------------------------------------------------------------

    @on(Invoke)
    def invoke(self, op: int, body: bytes) -> None:
        read = self.reads_bypass_log() and self._read_only(body)
        operations = self.operations
        if operations and self.is_full():
            self.complete(op, Definite(f"{OVERLOADED}: {IN_FLIGHT_MAX} commands outstanding"))
            return
        until_ns = self.uptime + seconds(self.params.deadline_s)
        if read:
            self.last_read += 1
            reader = f"{self.id}-{self.incarnation}"
            self._send(Operation(op, body, True, until_ns, reader, self.last_read))
        elif self.session:
            self.last_seq += 1
            self._send(Operation(op, body, False, until_ns, self.session, self.last_seq))
        else:
            self.operations = (*operations, Operation(op, body, False, until_ns))
            self.set_timer(("retry", op), seconds(self.params.deadline_s))
            self._open_session()

    def _read_only(self, body: bytes) -> bool:
        try:
            return bool(self.machine.read_only(self.machine.recall(body)))
        except BadInput:
            return False  # the machine's own answer to it is an error, given through the log

    def is_full(self) -> bool:
        """Return whether another command would be rejected now.

        A session remembers IN_FLIGHT_MAX results, counted back from the newest seq. So a seq may
        be used only while every command still outstanding stays inside that window.
        """
        oldest = self.last_seq + 1 - IN_FLIGHT_MAX
        asked = [o for o in self.operations if o.op != _OPENING]
        return len(asked) >= IN_FLIGHT_MAX or any(
            not o.read and o.session == self.session and 0 < o.seq <= oldest for o in asked
        )

    def _open_session(self) -> None:
        if all(o.op != _OPENING for o in self.operations):
            until = self.uptime + seconds(self.params.deadline_s)
            # The incarnation in the name: a late answer to an earlier life opens nothing here.
            self.last_seq += 1
            command = opening(f"{self.id}-{self.incarnation}", self.last_seq)
            self._send(Operation(_OPENING, b"", False, until, command.session, command.seq))

    # --- sending ---------------------------------------------------------------------------------

    def _send(self, operation: Operation, to: str = "", silent: int = 0, hops: int = 0) -> None:
        """Transmit, and wait: longer once all replicas kept silent, never past the deadline."""
        to = self.address(to)
        turn = operation.turn if hops else to
        attempts = operation.attempts + 1
        op, body, session, seq = operation.op, operation.body, operation.session, operation.seq
        if operation.read:
            self.send(to, Read(session, seq, body))
        else:
            self.send(to, Request(Command(session, seq, body), attempts > 1))
        sent = Operation(
            op, body, operation.read, operation.until_ns, session, seq,
            turn, to, attempts, silent, hops,
        )  # fmt: skip
        others = self.operations
        if others:  # it takes its own place again, if it has one
            others = tuple([sent if o.op == op else o for o in others])
        self.operations = others if sent in others else (*others, sent)
        wait = seconds(self.params.retry_s)
        if silent:
            wait_s = self.params.retry_s * min(1 << silent // len(self.replicas), BACK_OFF_MAX)
            wait = self.jitter(wait_s * 0.75, wait_s)
        self._wait(operation, wait)

    def _wait(self, operation: Operation, wait_ns: int) -> None:
        left = operation.until_ns - self.uptime
        self.set_timer(("retry", operation.op), wait_ns if wait_ns <= left else max(left, 0))

    @on(Timer("retry"))
    def retry(self, op: int) -> None:
        """No answer in time: ask another replica, each in turn, until the deadline."""
        operation = next((o for o in self.operations if o.op == op), None)
        if operation is None:
            return
        late = self.uptime >= operation.until_ns
        if operation.seq == 0 and op != _OPENING:
            # Never sent, because no session could be opened: it cannot have happened.
            error = f"{DEADLINE_PASSED} before a session could be opened"
            self._finish(operation, Definite(error))
            return
        if late or operation.attempts * self.params.retry_s > RATE_MAX * self.params.deadline_s:
            if op == _OPENING:
                self._remove(operation)
                if any(o.seq == 0 for o in self.operations):
                    self._open_session()
                return
            seen = f"no answer to {operation.attempts} requests"
            self._finish(operation, Indefinite(f"{DEADLINE_PASSED}: {seen}"))
            return
        # Not the one behind `to`: an old hint would lead back to one that is gone, for ever.
        replicas = self.replicas
        asked = replicas.index(operation.turn) if operation.turn in replicas else -1
        other = replicas[(asked + 1) % len(replicas)]
        if self.leader == operation.to:
            self.leader = other
        self._send(operation, to=other, silent=operation.silent + 1)

    # --- answers ---------------------------------------------------------------------------------

    @on(Reply)
    def take_answer(self, source: str, m: Reply) -> None:
        operation = self._find(m.session, m.seq)
        if operation is None:
            return  # late or doubled
        self.leader = source
        if operation.op == _OPENING:
            self._session_opened(operation, m.result)
        elif m.result is not None:
            self._finish(operation, Ok(m.result))
        else:
            if m.session == self.session:
                self.session = ""
            self._finish(operation, Indefinite("the session expired"))

    def _session_opened(self, operation: Operation, result: bytes | None) -> None:
        try:
            name = decode(result or b"", str)
        except BadInput:
            return
        self.cancel_timer(("retry", _OPENING))
        self._remove(operation)
        self.session = name
        for waiting in self.operations:
            if waiting.seq == 0:
                self.last_seq += 1
                self._send(msgspec.structs.replace(waiting, session=name, seq=self.last_seq))

    @on(NotLeader)
    def follow_hint(self, source: str, m: NotLeader) -> None:
        operation = self._find(m.session, m.seq)
        if operation is None or operation.to != source:
            return
        if m.leader in self.replicas and m.leader != source and operation.hops < HOPS_MAX:
            self.leader = m.leader
            self._send(operation, to=m.leader, hops=operation.hops + 1)
        else:  # an election, probably: it takes a fraction of what a lost message would cost us
            self._wait(operation, self.jitter(self.params.retry_s / 8, self.params.retry_s / 4))

    @on(Overloaded)
    def hold_back(self, source: str, m: Overloaded) -> None:
        operation = self._find(m.session, m.seq)
        if operation is None or operation.to != source:
            return
        if operation.read:
            self._finish(operation, Definite(f"{OVERLOADED}: the replica refused the read"))
        else:
            self._wait(operation, self.jitter(self.params.retry_s / 2, self.params.retry_s))

    # --- bookkeeping -----------------------------------------------------------------------------

    def _find(self, session: str, seq: int) -> Operation | None:
        for operation in self.operations:
            if operation.seq == seq and operation.session == session:
                return operation
        return None

    def _remove(self, operation: Operation) -> None:
        at = self.operations.index(operation)
        self.operations = self.operations[:at] + self.operations[at + 1 :]

    def _finish(self, operation: Operation, outcome: Outcome) -> None:
        self.cancel_timer(("retry", operation.op))
        self._remove(operation)
        self.complete(operation.op, outcome)

    @invariant
    def outstanding_commands_stay_under_their_limit(self) -> bool:
        return len(self.operations) <= IN_FLIGHT_MAX + 1  # and the opening of a session
