"""Collect the contents of a space-time diagram from the lines of a trace, without running it.

This serves traces whose run has changed. A trace holds steps only, so the diagram is less exact
than that of a replay: an arrow goes from the step that sends a message to the step that handles an
equal one, a message that no step handles counts as lost, and faults are drawn as scheduled.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import msgspec

from concur._internal.inputs import parse_json
from concur.diagrams.recorder import NEVER, Arrow, DiagramRecorder
from concur.effects import Complete, Decide, Invoke, Observe, Start, Timer
from concur.errors import BadInput
from concur.faults.timeline import FaultSpan, describe_fault
from concur.machines import machine
from concur.simulate.trace import Header, lines
from concur.stepping.render import Renderer

SLACK_NS = 10_000_000
"""Allowance for disk syncs and queues between the steps that send and handle a message."""


class Step(msgspec.Struct, frozen=True):
    """A line of a trace: the step's number, time in ns, node, event and effects."""

    i: int
    t: Annotated[int, msgspec.Meta(ge=0, lt=NEVER)]
    n: str
    e: list[Any]
    out: list[list[Any]]


def read_steps(path: Path) -> Iterator[Step]:
    """Yield the steps of a trace. Raises BadInput if it is damaged."""
    for number, line in enumerate(lines(path), 1):
        yield parse_step(path, number, line)


def parse_step(path: Path, number: int, line: bytes) -> Step:
    """Return the step that a line holds. Raises BadInput."""
    step: Step = parse_json(line, f"trace {path}, step {number}", Step, expected="a step")
    return step


class TraceFileRecorder(DiagramRecorder):
    """Collects a diagram's contents from a trace file instead of from a running simulation."""

    def read(self, path: Path, header: Header, stop_at: int | None = None) -> None:
        """Collect the steps up to `stop_at`. Raises BadInput for a damaged file or unknown node."""
        self._read_nodes(path)
        # A trace must not import a user's machine; what `kv` cannot decode is shown as bytes.
        self._renderer = Renderer(machine("kv" if ":" in header.machine else header.machine))
        longest_ns = max((ns for row in header.network.one_way_ns for ns in row), default=0)
        self._delay_max_ns = 2 * longest_ns + SLACK_NS
        self._pending: dict[tuple[str, int, str], list[Arrow]] = {}
        self._last_sent: dict[tuple[str, int], tuple[int, int]] = {}
        self._added: set[int] = set()
        last_ns: dict[str, int] = {}
        for step in read_steps(path):
            shown = stop_at is None or step.i <= stop_at
            if shown:
                self._advance_to(step.i, step.t)
                self.steps = step.i
            match step.e:
                case ["Deliver", str(source), str(below), [str(), *_] as message]:
                    self._deliver(step, source, _address(step.n, below), message)
                case ["Start", *_]:  # the crash came at some time after the node's previous step
                    self._end_leadership(step.n, last_ns.get(step.n, 0))
            last_ns[step.n] = step.t
            if shown:
                try:
                    self._read_event(step)
                    for effect in step.out:
                        self._read_effect(step, effect)
                except msgspec.ValidationError as error:
                    where = f"trace {path}, step {step.i}"
                    raise BadInput(f"{where}: {error}, expected a step") from None
        self._close(last_ns)
        self._read_faults(header)

    def _read_nodes(self, path: Path) -> None:
        """Find the nodes. A trace has no roles: clients are those invoked, or named like c1."""
        invoked: dict[str, bool] = {}
        for step in read_steps(path):
            invoked[step.n] = invoked.get(step.n, False) or step.e[:1] == ["Invoke"]
        requesters = [id for id in invoked if invoked[id] or re.fullmatch(r"[co]\d+", id)]
        clients = tuple(id for id in requesters if not re.fullmatch(r"o\d+", id))
        self._select(tuple(invoked), requesters, clients)

    def _read_event(self, step: Step) -> None:
        match step.e:
            case ["Timer", str(below), str() | [_, *_] as name]:
                self._on_event(step.n, Timer(_tuples(name), below), step.t)
            case ["Start", str(kind), int(incarnation), *_]:
                self._on_event(step.n, Start(kind, incarnation), step.t)
            case ["Invoke", *_]:
                self._on_event(step.n, msgspec.convert(step.e, Invoke), step.t)

    def _read_effect(self, step: Step, effect: list[Any]) -> None:
        match effect:
            case ["Send", str(to), str(below), [str(), *_] as message]:
                self._send(step, _address(step.n, below), [to], message)
            case ["Multicast", group, str(below), [str(), *_] as message]:
                # The members of a role are not recorded: their arrows are added on delivery.
                source = _address(step.n, below)
                keywords = [] if isinstance(group, str) else msgspec.convert(group, list[str])
                self._send(step, source, [to for to in keywords if to != source], message)
            case ["Observe", str(name), list(values)]:
                if name in ("campaign", "gave_up"):
                    self._end_leadership(step.n, step.t)
                self._on_effect(step.n, Observe(name, _tuples(values)), step.t)
            case ["Decide" | "Complete", *_]:
                self._on_effect(step.n, msgspec.convert(effect, Decide | Complete), step.t)

    def _send(self, step: Step, source: str, targets: list[str], message: list[Any]) -> None:
        self._names.add(message[0])
        content = hash(repr(message))
        self._last_sent[source, content] = (step.t, step.i)
        for to in targets:
            arrow = self._arrow(source, to, message, step.t, step.i)
            self._pending.setdefault((source, content, to), []).append(arrow)

    def _deliver(self, step: Step, source: str, to: str, message: list[Any]) -> None:
        content = hash(repr(message))
        pending = self._pending.get((source, content, to))
        if pending:
            # Of equal messages, take the oldest that can still be in flight, or else the newest.
            recent = (i for i, a in enumerate(pending) if step.t - a.sent_ns <= self._delay_max_ns)
            arrow = pending.pop(next(recent, -1))
            if not pending:
                del self._pending[source, content, to]
        elif (source, content) in self._last_sent and step.i <= self.steps:
            # A duplicate, or a multicast to a role.
            arrow = self._arrow(source, to, message, *self._last_sent[source, content])
        else:
            return
        arrow.arrived_ns, arrow.handled_step = step.t, step.i
        inside = self.from_ns <= step.t <= min(self.to_ns, self._time)
        enters = inside and id(arrow) not in self._added
        if enters and self._is_selected(arrow) and arrow.name not in self._hide:
            self._add(self._arrows, arrow, arrow.name, step.t)

    def _arrow(self, source: str, to: str, message: list[Any], at: int, step: int) -> Arrow:
        """Return a new arrow, and add it to the diagram if it starts within the time range."""
        arrow = Arrow(message[0], source.partition("/")[0], to.partition("/")[0], at, step)
        if self._is_selected(arrow) and at <= self.to_ns:
            arrow.message = _tuples(message)
            if arrow.name in self._hide:
                self._count_hidden(arrow.name, at)
            elif self.from_ns <= at:
                self._added.add(id(arrow))
                self._add(self._arrows, arrow, arrow.name, at)
        return arrow

    def _is_selected(self, arrow: Arrow) -> bool:
        return arrow.source in self._nodes and arrow.target in self._nodes

    def _close(self, last_ns: dict[str, int]) -> None:
        """Mark overdue messages as lost, and end each leader's band at its last step."""
        end_ns = max(last_ns.values(), default=0)
        for arrow in self._arrows:
            if not arrow.handled_step and end_ns - arrow.sent_ns > self._delay_max_ns:
                arrow.lost = "never handled"
        for node in list(self._leading):
            self._end_leadership(node, last_ns[node])

    def _read_faults(self, header: Header) -> None:
        heal_s = header.schedule.heal_at_s
        for fault in sorted(header.schedule.faults, key=lambda fault: fault.at_s):
            if fault.at_s < heal_s:
                end_s = min(fault.at_s + fault.for_s, heal_s) if fault.for_s else heal_s
                end_s = fault.at_s if fault.momentary else end_s
                self._faults.append(
                    FaultSpan(fault.at_s, end_s, f"scheduled: {describe_fault(fault)}")
                )


def _address(node: str, path: str) -> str:
    return f"{node}/{path}" if path else node


def _tuples(value: Any) -> Any:
    return tuple(map(_tuples, value)) if isinstance(value, list) else value
