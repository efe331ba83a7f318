"""The model checker's observer for protocols: it records client histories and checks properties.

| property | meaning | checked in |
| --- | --- | --- |
| `linearizability`, `X consistency` | the history fits `Tags.consistency` | `Checker.broken` |
| `agreement` | at most one value is decided for each log slot | `concur.properties` |
| `at_most_one_leader_per_ballot` | a ballot is also called a term or view | `concur.properties` |
| `leader_completeness` | later leaders start with all committed entries | `leaders` |
| `validity` | a client has invoked each decided command | `Checker.after` |
| `at_most_once` | no machine executes a command twice | `counting`, `NodeSlot.check` |
| `every_operation_ends_exactly_once` | and only after its invocation | `StepContext.emit` |
| `no_step_raises` | no handler raises an exception | `NodeSlot.step` |
| the name of a node invariant | the invariant holds after each step | `NodeSlot.check` |
| others | folds over decisions and observations | `Scenario.properties` |

Agreement and leader uniqueness are checked if the protocol claims them (docs/contract.md, rules 22
to 24). Integrity follows from agreement and validity.

A history has no timestamps. For each operation it records the outcome, and how many operations of
each client had completed at its invocation. That is exactly the real-time order to which
linearizability refers. Runs that clients cannot distinguish thus have equal histories, and each
distinct history is checked once.
"""

from collections.abc import Sequence
from typing import Any

import msgspec

from concur.effects import Complete, Decide, Definite, Invoke, Observe, Ok
from concur.histories import History, Verdict
from concur.histories.declared import check_declared
from concur.machines import Machine
from concur.properties import Broken, LeaderUniqueness, Property
from concur.sessions import opening
from concur.status import LEADER, RECOVERED
from concur.values import Set
from concur.verify.engine.behaviour import Observer
from concur.verify.engine.interning import TooMany
from concur.verify.nodes.host import LOST
from concur.verify.nodes.leaders import LEADER_COMPLETENESS, Committed, Inherited, Succession
from concur.verify.nodes.step import Fact, Wrong

CHECK_S_MAX = 60.0
"""The time limit for checking one history. With so few operations, it is never approached."""

OPENING = opening("", 0).session
"""The session prefix of commands that open sessions, which are in no client's script."""

OK, FAIL, INFO = "ok", "fail", "info"

Ends = tuple[int, ...]
"""The number of completed operations of each client."""


class Ended(msgspec.Struct, frozen=True, array_like=True):
    """A completed operation. `result` is encoded; `type` is "info" if the outcome is unknown.

    `preceding` counts the operations that had completed when this one was invoked.
    """

    seen: Ends
    type: str
    result: bytes = b""


class Client(msgspec.Struct, frozen=True, array_like=True):
    """A client's completed operations, and the `preceding` counts of its `pending` one, if any."""

    ended: tuple[Ended, ...] = ()
    asked: Ends | None = None


class Judged(msgspec.Struct, frozen=True, array_like=True):
    """The state of the observer.

    It stops changing after a `violation`, or once the run is `out_of_scope` because too many
    replicas are in `state_lost`.
    """

    clients: tuple[Client, ...]
    folds: tuple[Any, ...]
    forgotten: Set[str] = Set()
    wrong: Wrong | None = None
    over: bool = False
    succession: Succession = Succession()


class Judge(Observer):
    """Checks the consistency of client histories, validity and the protocol's properties.

    `scripts` maps each client id to its commands. `state_loss_max` is the number of replicas that
    may be without their promised state at the same time. A run that exceeds it is outside the
    protocol's fault model and is not checked further.
    """

    def __init__(
        self,
        scripts: "dict[str, tuple[Any, ...]]",
        machine: Machine[Any, Any],
        properties: Sequence[Property],
        forget_max: int,
        consistency: str = "linearizable",
    ) -> None:
        self.scripts = scripts
        self.machine = machine
        self.properties = tuple(properties)
        self.forget_max = forget_max
        self.consistency = consistency
        self._clients = {id: at for at, id in enumerate(scripts)}
        self._bodies = [[machine.encode(c) for c in script] for script in scripts.values()]

    def heard(self, observed: Observe) -> bool:
        """Return whether a property needs this observation. Fewer events mean fewer states."""
        if observed.name in (LEADER, RECOVERED):
            return True
        return any(
            Observe in known.watches and type(known) is not LeaderUniqueness
            for known in self.properties
        )

    def initial(self) -> Judged:
        clients = tuple(Client() for _ in self.scripts)
        return Judged(clients, tuple(known.initial() for known in self.properties))

    def after(self, value: Judged, place: int, event: Fact | Wrong) -> Judged:
        if value.wrong is not None or value.over:
            return value
        if isinstance(event, Wrong):
            return self._wrong(value, event.property, event.why)
        what = event.what
        if isinstance(what, Invoke):
            return self._asked(value, self._clients[event.node])
        if isinstance(what, Complete):
            return self._ended(value, self._clients[event.node], what)
        if isinstance(what, Inherited | Committed):
            try:
                return msgspec.structs.replace(value, succession=value.succession.after(what))
            except Broken as broken:
                return self._wrong(value, LEADER_COMPLETENESS, str(broken))
        if isinstance(what, Observe):
            if what == LOST:
                forgotten = value.forgotten.add(event.node)
                over = len(forgotten) > self.forget_max
                return msgspec.structs.replace(value, forgotten=forgotten, over=over)
            if what.name == RECOVERED:
                forgotten = value.forgotten.discard(event.node)
                value = msgspec.structs.replace(value, forgotten=forgotten)
        elif not self._valid(value, what):
            why = f"{event.node} decided {what.command}, which nobody asked for"
            return self._wrong(value, "validity", why)
        return self._folded(value, event.node, what)

    def broken(self, value: Judged) -> tuple[str, str] | None:
        if value.wrong is not None:
            return value.wrong.property, value.wrong.why
        if value.over:
            return None
        verdict = self.verdict(value.clients)
        if verdict.valid is True:
            return None
        if verdict.valid is not False:
            raise TooMany(f"the {self.guarantee} check of a history is undecided: {verdict.reason}")
        return self.guarantee, verdict.reason

    @property
    def guarantee(self) -> str:
        """The name under which an inconsistent history is reported."""
        linearizable = self.consistency == "linearizable"
        return "linearizability" if linearizable else f"{self.consistency} consistency"

    def verdict(self, clients: tuple[Client, ...]) -> Verdict:
        """Check the clients' history against the protocol's consistency model."""
        history = self.history(clients)
        return check_declared(history, self.machine, self.consistency, CHECK_S_MAX, timed=False)

    # --- folds ------------------------------------------------------------------------------------

    def _wrong(self, value: Judged, property: str, why: str) -> Judged:
        return msgspec.structs.replace(value, wrong=Wrong(property, why))

    def _folded(self, value: Judged, node: str, what: Decide | Observe) -> Judged:
        folds = list(value.folds)
        for at, known in enumerate(self.properties):
            if type(what) in known.watches:
                try:
                    folds[at] = known.after(folds[at], node, what)
                except Broken as broken:
                    return self._wrong(value, known.name, str(broken))
        return msgspec.structs.replace(value, folds=tuple(folds))

    def _valid(self, value: Judged, what: Decide) -> bool:
        command = what.command
        if not command.session or command.session.startswith(OPENING):
            return True  # an internal command of the protocol, which the machine does not execute
        return any(
            command.body in bodies[: len(client.ended) + (client.asked is not None)]
            for bodies, client in zip(self._bodies, value.clients, strict=True)
        )

    # --- the history ------------------------------------------------------------------------------

    def _asked(self, value: Judged, at: int) -> Judged:
        seen = tuple(len(client.ended) for client in value.clients)
        return self._with(value, at, Client(value.clients[at].ended, seen))

    def _ended(self, value: Judged, at: int, complete: Complete) -> Judged:
        client, outcome = value.clients[at], complete.outcome
        assert client.asked is not None
        if isinstance(outcome, Ok):
            ended = Ended(client.asked, OK, outcome.result)
        else:
            ended = Ended(client.asked, FAIL if isinstance(outcome, Definite) else INFO)
        return self._with(value, at, Client((*client.ended, ended)))

    def _with(self, value: Judged, at: int, client: Client) -> Judged:
        clients = (*value.clients[:at], client, *value.clients[at + 1 :])
        return msgspec.structs.replace(value, clients=clients)

    def history(self, clients: tuple[Client, ...]) -> History:
        """Build a `History` with the same real-time order.

        Each client is one process. After an operation with an unknown outcome, it continues as a
        new process.
        """
        history = History(self.machine.name)
        scripts = tuple(self.scripts.values())
        process = list(range(len(clients)))
        fresh = len(clients)
        ended = [0] * len(clients)
        open: list[int | None] = [None] * len(clients)
        time = 0
        while True:
            moved = False
            for at, client in enumerate(clients):
                begun = ended[at]
                last = client.ended[begun] if begun < len(client.ended) else None
                seen = client.asked if last is None else last.seen
                if seen is None:
                    continue
                command = scripts[at][begun]
                number = open[at]
                if number is None:
                    if any(ended[o] < s for o, s in enumerate(seen) if o != at):
                        continue
                    time += 1
                    f, key, value = self.machine.event(command)
                    open[at] = history.invoke(process[at], f, key, value, time)
                    moved = True
                elif last is not None and self._may_end(clients, open, ended, at):
                    time += 1
                    self._complete(history, number, command, last, time)
                    if last.type == INFO:
                        process[at], fresh = fresh, fresh + 1
                    ended[at], open[at] = begun + 1, None
                    moved = True
            if not moved:
                return history

    def _may_end(
        self, clients: tuple[Client, ...], open: list[int | None], ended: list[int], at: int
    ) -> bool:
        """Return whether all invocations that precede client `at`'s next completion are added."""
        for other, client in enumerate(clients):
            following = ended[other] + (open[other] is not None)
            if following < len(client.ended):
                seen: Ends | None = client.ended[following].seen
            else:
                seen = client.asked if following == len(client.ended) else None
            if seen is not None and other != at and seen[at] <= ended[at]:
                return False
        return True

    def _complete(
        self, history: History, number: int, command: Any, last: Ended, time: int
    ) -> None:
        if last.type == OK:
            result = self.machine.decode_result(last.result)
            kind, value, error = self.machine.completion(command, result)
            history.complete(number, kind, value, time, error)  # type: ignore[arg-type]
        else:
            history.complete(number, last.type, None, time, last.type)  # type: ignore[arg-type]
