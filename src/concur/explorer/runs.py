"""The runs that can be explored: live simulations and traces.

A run is a function of its inputs and its actions. To go back beyond the frames that are kept, or to
act in the past, it is run again from the start.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from concur.base import Protocol
from concur.diagrams.recorded import read_steps
from concur.diagrams.recorder import intercept
from concur.effects import Effect
from concur.errors import BadInput
from concur.explorer.clients import Clients
from concur.explorer.observer import Action, Observer
from concur.explorer.timeline import Finding, Flight, Frame, Place, Recording, Timeline
from concur.faults.schedule import Schedule
from concur.machines import machine
from concur.node import SECOND
from concur.properties import Violation
from concur.simulate import trace
from concur.simulate.anarchy import Anarchy
from concur.simulate.costs import Costs
from concur.simulate.liveness import PROPERTY as LIVENESS
from concur.simulate.monitor import Monitor
from concur.simulate.networks import Network
from concur.simulate.world import World

if TYPE_CHECKING:
    from concur.simulate.simulation import Simulation

AHEAD = 20_000
"""The frames that a run which cannot be resumed records beyond those that are asked for."""
SLICE_NS, IDLE_NS = SECOND // 200, 3600 * SECOND
"""A live run advances in slices of this length, and ends after so long without an event."""

Enough = Callable[[], bool]


class Run:
    """The base of all runs. `timeline` is replaced whenever the run starts again."""

    timeline: Timeline
    actions: Sequence[Action] = ()
    why_fixed = ""
    """Why no action is possible, if none is."""
    is_timed = True
    ahead = AHEAD

    def __init__(self) -> None:
        self.applied: list[Frame | str] = []
        """For each action so far, its first frame, or why it failed."""

    def reach(self, low: int, high: int) -> None:
        """Make the timeline hold the frames from `low` up to `high`, as far as they exist."""
        if max(low, 0) < self.timeline.first:
            self._restart()
        if self.timeline.count < high and not self.timeline.done:
            self._extend(lambda: self.timeline.count >= high + self.ahead)

    def locate(self, step: int) -> int:
        """Return the index of the first frame from the step `step` on. Raises BadInput."""

        def passed(margin: int = 0) -> bool:
            return bool(self.timeline.frames) and self.timeline.frames[-1].step >= step + margin

        if not (passed() or self.timeline.done):
            self._extend(lambda: passed(self.ahead))
        frames = self.timeline.frames
        if not passed() or step < 1:
            raise BadInput(f"step {step}: expected 1 to {frames[-1].step if frames else 0}")
        return frames[bisect_left(frames, step, key=attrgetter("step"))].index

    def locate_violation(self) -> int:
        """Return the index of the frame with the first violation. Raises BadInput."""

        def found() -> list[int]:
            findings = [each for one in self.timeline.recordings for each in one.findings]
            frames = [each.frame for each in findings if each.verdict == "violated"]
            return [frame.index for frame in frames if frame and frame.index >= 0]

        if not (found() or self.timeline.done or isinstance(self, LiveRun)):
            self._extend(lambda: bool(found()))
        if not found():
            raise BadInput("the run violates nothing, expected a step to open it at")
        return min(found())

    def with_actions(self, actions: Sequence[Action]) -> "Run":
        """Return the same run with other actions. Raises BadInput if it takes none."""
        raise BadInput(self.why_fixed)

    def perform(self) -> None:
        """Run until all actions have been tried, or the run ends."""
        if len(self.applied) < len(self.actions):
            self._extend(lambda: len(self.applied) == len(self.actions))

    def _restart(self) -> None:
        """Replace the timeline with one that has no frames."""
        self.timeline = Timeline([])

    def _extend(self, enough: Enough) -> None:
        raise NotImplementedError

    def _apply(self, observers: Sequence[Observer], action: Action) -> None:
        """Apply `action` to each side that can take it, and note the outcome in `applied`."""
        frames, errors = [], [f"side {action.side}: expected 0 to {len(observers) - 1}"]
        for side, observer in enumerate(observers):
            if action.side in (None, side):
                before = len(observer.recording.frames)
                try:
                    observer.apply(action)
                    frames.append(observer.recording.frames[before])
                except BadInput as error:
                    errors.append(str(error))
        if frames and errors[1:]:
            frames[0].title += f" (not on the other side: {errors[1]})"
        self.applied.append(frames[0] if frames else errors[min(1, len(errors) - 1)])


class Setup(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs of a live run. `machines` has the name of each protocol's machine."""

    protocols: tuple[Protocol, ...]
    machines: tuple[str, ...]
    replicas: int
    network: Network
    seed: int


class LiveRun(Run):
    """Protocols in the simulator, side by side, with no commands or faults but the actions."""

    ahead = 0

    def __init__(self, setup: Setup, actions: Sequence[Action] = ()) -> None:
        super().__init__()
        self.setup, self.actions = setup, list(actions)
        self._restart()

    def with_actions(self, actions: Sequence[Action]) -> "LiveRun":
        return LiveRun(self.setup, actions)

    def _restart(self) -> None:
        setup, self.now_ns, self.applied = self.setup, 0, []
        regions = setup.network.client_regions or setup.network.whole_regions()
        self.observers = list[Observer]()
        for protocol, name in zip(setup.protocols, setup.machines, strict=True):
            protocol.require_served(name)
            world = World(
                protocol, replicas=setup.replicas, clients=max(len(regions), 2),
                network=setup.network, machine=machine(name), seed=setup.seed, costs=Costs(),
            )  # fmt: skip
            observer = world.recorder = Clients(world).observer  # type: ignore[assignment]
            self.observers.append(observer)
            follow(observer, Monitor(world))
            world.start()
        self.timeline = Timeline([observer.recording for observer in self.observers])
        self._run_to(0)

    def wait_until(self, time_ns: int) -> None:
        """Run up to `time_ns`, with the actions that are due by then."""
        while (action := self._next_action()) and action.at_ns <= time_ns:
            self._run_to(action.at_ns)
            self._apply(self.observers, action)
        self._run_to(time_ns)

    def _next_action(self) -> Action | None:
        return self.actions[len(self.applied)] if len(self.applied) < len(self.actions) else None

    def _run_to(self, time_ns: int) -> None:
        self.now_ns = max(self.now_ns, time_ns)
        for observer in self.observers:
            if not observer.world.violations:
                observer.world.run(self.now_ns)
            report(observer, observer.world.violations)
        self.timeline.collect()

    def _extend(self, enough: Enough) -> None:
        slice_ns = SLICE_NS
        while not (enough() or self.timeline.done):
            count, action = self.timeline.count, self._next_action()
            self.wait_until(min(self.now_ns + slice_ns, action.at_ns if action else 1 << 62))
            is_idle = self.timeline.count == count
            slice_ns = 2 * slice_ns if is_idle else SLICE_NS
            self.timeline.done = slice_ns > IDLE_NS and self._next_action() is None


def report(observer: Observer, violations: Sequence[Violation]) -> None:
    """Add a frame for each of `violations` that is new."""
    for each in violations:
        time_ns = max(each.time_ns, observer.recording.last.time_ns)
        node = each.node if each.node in observer.recording.places else ""
        observer.recording.find_out(time_ns, node, each.property, each.reason)


def follow(observer: Observer, monitor: Monitor, anarchy: Anarchy | None = None) -> None:
    """Report the violations of `monitor` as they occur, since they do not halt the world."""

    def on_report(*_: object) -> None:
        found = list(monitor.violations.values())
        report(observer, [anarchy.labelled(one) for one in found] if anarchy else found)

    intercept(monitor, "_report", on_report)


class TraceChanged(Exception):
    """A run no longer has the steps of its trace. The argument is the first that differs."""


class _Stop(Exception):
    pass


class TracedRun(Run):
    """The run that a trace's header describes. With `path`, its steps are compared with that."""

    def __init__(
        self,
        header: trace.Header,
        protocol: Protocol | None,
        path: Path | None = None,
        actions: Sequence[Action] = (),
    ) -> None:
        super().__init__()
        self.header, self.protocol, self.path, self.actions = header, protocol, path, actions
        self._restart()

    def with_actions(self, actions: Sequence[Action]) -> "TracedRun":
        return TracedRun(self.header, self.protocol, None if actions else self.path, actions)

    def _extend(self, enough: Enough) -> None:
        header, self.applied = self.header, []
        simulation = trace.simulation_of(header, self.protocol)
        recorder = _TraceRecorder(self, enough)
        faults = Schedule(header.schedule.faults, header.schedule.heal_at_s, header.schedule.core)
        try:
            simulation.run(
                trace.workload_of(header), faults=faults, seconds=header.seconds,
                warmup_s=header.warmup_s, recorder=recorder, preload=header.preload,
            )  # fmt: skip
        except _Stop:
            return
        observer, verdict = recorder.observer, simulation.verdict_
        # The schedule's faults end, but a user's need not.
        report(
            observer,
            [v for v in simulation.violations_ if v.property != LIVENESS or not self.actions],
        )
        recording, now_ns = observer.recording, observer.world.now
        if verdict.valid is False and verdict.consistency == "eventual" and self.actions:
            verdict = replace(
                verdict, valid="unknown", reason="a fault by hand may still be in force"
            )
        if verdict.valid is False:
            recording.find_out(now_ns, "", verdict.consistency, verdict.reason)
        else:
            frame = recording.add(now_ns, "", "the run ends", "action")
            found = "holds" if verdict.valid is True else "unknown"
            recording.findings.append(Finding(verdict.consistency, found, verdict.reason, frame))
        self.timeline.collect()
        self.timeline.done = True

    def watch(self, world: World) -> Observer:
        """Begin a new timeline for `world`, and schedule the actions."""
        observer = Observer(world)
        late = Finding(world.protocol.tags.consistency, "unknown", "checked when the run ends")
        observer.recording.findings.append(late)
        self.timeline = Timeline([observer.recording])
        for action in self.actions:
            world.at(action.at_ns + 1, lambda each: self._apply([observer], each), action)
        return observer


class _TraceRecorder(trace.Recorder):
    """Passes the steps of a simulation to an observer, and stops it when there are enough."""

    def __init__(self, run: TracedRun, enough: Enough) -> None:
        super().__init__(self._compare)
        self._run, self._enough = run, enough
        self._expected = None if run.path is None else trace.lines(run.path)

    def begin(self, simulation: "Simulation", *given: Any) -> None:
        self._simulation = simulation
        self.observer = self._run.watch(simulation.world_)

    def step(self, world: World, place: Any, event: Any, effects: list[Effect]) -> None:
        if world.steps == 1 and (monitor := self._simulation._monitor):
            follow(self.observer, monitor, self._simulation._anarchy)
        if not world.steps % 64:  # before the step, when the messages of the last have left
            self._run.timeline.collect()
            if self._enough():
                raise _Stop
        if self._expected is not None:
            super().step(world, place, event, effects)
        self.observer.step(world, place, event, effects)

    def end(self, simulation: "Simulation") -> None:
        if self._expected is not None and next(self._expected, None) is not None:
            raise TraceChanged(self.steps + 1)

    def _compare(self, line: bytes) -> None:
        assert self._expected is not None
        if line != next(self._expected, None):
            raise TraceChanged(self.steps)


class FileRun(Run):
    """The steps of a trace, read and not run. A trace holds no state of nodes."""

    why_fixed = "this trace is shown from its file, and cannot be run"

    def __init__(self, path: Path, header: trace.Header) -> None:
        super().__init__()
        self._path, self._header = path, header
        is_client: dict[str, bool] = {}
        for step in read_steps(path):
            is_client[step.n] = is_client.get(step.n, False) or step.e[:1] == ["Invoke"]
        self._places = [Place(id, "", id, "", client) for id, client in is_client.items()]
        self._restart()

    def _extend(self, enough: Enough) -> None:
        recording = Recording(self._header.protocol, self._places, machine("kv"), None)
        self.timeline = Timeline([recording])
        sent: dict[tuple[str, bytes], Frame] = {}
        for step in read_steps(self._path):
            recording.change(step.n, status="")
            lines = [msgspec.json.encode(each).decode() for each in (step.e, *step.out)]
            title = f"{step.n}: {step.e[0] if step.e else ''}"
            time_ns = max(step.t, recording.last.time_ns)
            frame = recording.add(time_ns, step.n, title, step=step.i, effects=lines)
            match step.e:
                case ["Deliver", str(source), _, [str(name), *_] as message]:
                    frame.title = f"{step.n} receives {name} from {source}"
                    if origin := sent.get((source.partition("/")[0], msgspec.json.encode(message))):
                        number = len(recording.flights) + 1
                        recording.flights.append(
                            Flight(number, source, step.n, message, origin, frame)
                        )
            for effect in step.out:
                if len(effect) == 4 and effect[0] in ("Send", "Multicast"):
                    sent[step.n, msgspec.json.encode(effect[3])] = frame
            self.timeline.collect()
            if enough():
                return
        self.timeline.done = True
