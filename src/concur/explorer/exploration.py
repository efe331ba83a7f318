"""`Exploration`: a run that can be scripted, saved, and shown in a page."""

from collections.abc import Callable, Sequence
from html import escape
from pathlib import Path
from typing import Any, Literal, Self

import msgspec

from concur._internal.inputs import OUTPUT_BYTES_MAX, decode_text, read_bytes
from concur._internal.output import write_whole
from concur._internal.paths import FilePath, path_text
from concur._internal.text import plain
from concur.base import REPLICAS_MAX, Protocol, import_name
from concur.errors import BadInput, between, whole
from concur.explorer import files, page
from concur.explorer.observer import Action, Kind
from concur.explorer.runs import (
    FileRun,
    LiveRun,
    Run,
    Setup,
    TraceChanged,
    TracedRun,
)
from concur.explorer.timeline import Flight, Frame
from concur.explorer.windows import WINDOW, Abridged, Json, window
from concur.node import SECOND
from concur.protocols import as_protocol
from concur.simulate import networks, trace
from concur.workloads import default_machine

Given = Protocol | type[Protocol] | str
PAGE_WINDOWS_MAX = 20
"""The windows that a page without a server holds."""
POLL_NS = SECOND // 5000


class Exploration:
    """One protocol in the simulator, or two side by side, with commands and faults by hand.

    A notebook shows it as a player. The same arguments and actions give the same run.

    Parameters
    ----------
    *protocols : Protocol, class or str
        One or two protocols, such as "raft" or "raft:reads=lease".
    replicas : int, default 5
        The number of replicas.
    network : str or Network, default "lan"
        A preset's name, a file or a `Network`. Each region has a client; a lone one has two.
    machine : str, optional
        The name of the state machine. Default: "kv", or one that the protocol serves.
    seed : int, default 0
        Determines every random draw.

    Attributes
    ----------
    notice : str
        Says so if an opened file's run has changed since it was saved; otherwise empty.

    Raises
    ------
    BadInput
        If an argument is invalid.

    Examples
    --------
    >>> run = Exploration("raft", replicas=3)
    >>> run.wait(2)
    >>> run.act("send", "c1", text="put x 1")
    >>> run.act("crash", "r3")
    >>> run.wait(5)
    >>> run.results(), run.violations()
    ([('c1', 'put x 1', 'ok None')], {})
    """

    def __init__(
        self,
        *protocols: Given,
        replicas: int = 5,
        network: FilePath | networks.Network = "lan",
        machine: str | None = None,
        seed: int = 0,
    ) -> None:
        if not 1 <= len(protocols) <= files.SIDES_MAX:
            raise BadInput(f"{len(protocols)} protocols, expected one, or two side by side")
        whole("replicas", replicas, 1, REPLICAS_MAX)
        whole("seed", seed, 0, 2**63 - 1)
        chosen, where = tuple(map(as_protocol, protocols)), networks.network(network)
        for each in chosen:
            if lacking := where.lacks(each.environment_needs()):
                need = lacking[0].replace("_", " ")
                raise BadInput(f"{each.label} needs a {need}, and {where.name} has none")
        machines = tuple(machine or default_machine(each) for each in chosen)
        setup = Setup(
            protocols=chosen, machines=machines, replicas=replicas, network=where, seed=seed
        )
        self._begin(LiveRun(setup), 0)
        self._advance(self._live(), 0)

    def _begin(self, run: Run, cursor: int, notice: str = "") -> Self:
        self._run, self._cursor, self.notice = run, cursor, notice
        self._title = ""
        self._notes: list[tuple[int, str]] = []
        # The frames, time and actions of the script so far. A page looks ahead, or goes back.
        self._end = self._end_ns = self._end_actions = 0
        if isinstance(run, LiveRun):
            self._stop_at(cursor)
        return self

    def _stop_at(self, index: int) -> None:
        self._end, self._end_ns = index + 1, self._frame(index).time_ns
        self._end_actions = self._actions_until(index)

    # --- opening ----------------------------------------------------------------------------------

    @classmethod
    def open(
        cls,
        path: FilePath,
        *,
        protocols: Sequence[Given] = (),
        step: int | Literal["violation"] | None = None,
    ) -> Self:
        """Open a saved exploration, a trace or a counterexample.

        Parameters
        ----------
        path : str or Path
            The file.
        protocols : sequence of Protocol, class or str, optional
            Its protocols that are not built in, because a file never causes an import.
        step : int or "violation", optional
            The step of a trace, or the event of a counterexample, at which the page opens. By
            default an exploration opens where it was saved, and a counterexample at its violation.

        Raises
        ------
        BadInput
            If the file is none of these, is damaged, or has no such step.
        """
        path = path_text(path)
        given = [as_protocol(each) for each in protocols]
        if files.is_exploration(path):
            where = f"exploration {path}"
            text = decode_text(read_bytes(path, where, OUTPUT_BYTES_MAX), where)
            self = cls._loads(text, where, given)
        elif len(given) > 1:
            raise BadInput(f"{path} has one protocol, expected at most one --protocol")
        else:
            self = cls._open_recorded(Path(path), *given)
        if step == "violation":
            self._cursor = self._checked(lambda run: run.locate_violation())
        elif step is not None:
            self._cursor = self._checked(lambda run: run.locate(step))
        self._frame(self._cursor)
        return self

    @classmethod
    def _open_recorded(cls, path: Path, given: Protocol | None = None) -> Self:
        from concur.explorer.counterexamples import read_run  # the model checker is slow to import
        from concur.verify.counterexamples.files import is_counterexample

        if is_counterexample(path):
            run = read_run(path, given)
            return cls.__new__(cls)._begin(run, run.timeline.count - 1)
        header, self = trace.read_header(path), cls.__new__(cls)
        for _ in trace.lines(path):
            pass  # reject a damaged trace before anything runs
        try:
            trace.simulation_of(header, given).protocol.validate(header.replicas)
            trace.workload_of(header)
        except BadInput as error:
            if given is None and ":" in header.protocol:
                raise
            return self._begin(FileRun(path, header), 0, _from_file(f"It cannot be run: {error}"))
        return self._begin(TracedRun(header, given, path), 0)

    @classmethod
    def loads(cls, text: str, *, protocols: Sequence[Given] = ()) -> Self:
        """Open the `text` of a saved exploration, as `open` does. Raises BadInput."""
        return cls._loads(text, "exploration", [as_protocol(each) for each in protocols])

    @classmethod
    def _loads(cls, text: str, where: str, given: Sequence[Protocol]) -> Self:
        run, saved = files.loads(text, where, given)
        run.reach(saved.frame, saved.frame + 1)
        self = cls.__new__(cls)._begin(run, min(saved.frame, run.timeline.count - 1))
        if self._cursor != saved.frame or self._frame(self._cursor).digest != saved.digest:
            self.notice = (
                f"The run differs from the one that concur {plain(saved.concur)[:20]} saved."
            )
        if failed := [each for each in run.applied if isinstance(each, str)]:
            self.notice = f"{self.notice} An action cannot be repeated: {plain(failed[0])}.".strip()
        return self

    def _checked(self, use: Callable[[Run], Any]) -> Any:
        """Return `use(run)`. A trace whose run turns out to differ is then read from its file."""
        try:
            return use(self._run)
        except TraceChanged as changed:
            run = self._run
            assert isinstance(run, TracedRun)
            assert run.path is not None
            self._run = FileRun(run.path, run.header)
            self.notice = _from_file(f"Its run has changed from step {changed} on")
            return use(self._run)

    def _frame(self, index: int) -> Frame:
        self._checked(lambda run: run.reach(index, index + 1))
        timeline = self._run.timeline
        if not 0 <= index < timeline.count:
            raise BadInput(f"frame {index}: the run has {timeline.count}")
        return timeline.frames[index - timeline.first]

    # --- scripting --------------------------------------------------------------------------------

    def _live(self) -> LiveRun:
        """Return the run, stopped at the end of the script."""
        run = self._run
        if not isinstance(run, LiveRun):
            raise BadInput("only a run that began from protocols can be scripted")
        if (run.now_ns, len(run.actions)) != (self._end_ns, self._end_actions):
            run = self._run = run.with_actions(run.actions[: self._end_actions])
            self._advance(run, self._end_ns)
        return run

    def _advance(self, run: LiveRun, time_ns: int) -> None:
        run.wait_until(time_ns)
        self._end, self._end_ns, run.timeline.done = run.timeline.count, run.now_ns, False
        self._end_actions = len(run.applied)

    def _actions_until(self, index: int) -> int:
        """Return how many actions have been tried up to the frame `index`."""
        firsts = [
            at
            for at, f in enumerate(self._run.applied)
            if isinstance(f, Frame) and f.index <= index
        ]
        return firsts[-1] + 1 if firsts else 0

    def wait(self, seconds: float, until: Callable[[], object] | None = None) -> None:
        """Advance the virtual time.

        Parameters
        ----------
        seconds : float
            For how long.
        until : callable, optional
            Stop as soon as this returns a true value. It is called every 0.2 ms of virtual time.

        Raises
        ------
        BadInput
            If `until` is still false after `seconds`.
        """
        between("seconds", seconds, 0.0, 10.0**6)
        run = self._live()
        end_ns = run.now_ns + round(seconds * SECOND)
        while run.now_ns < end_ns and not (until and until()):
            self._advance(run, min(run.now_ns + POLL_NS, end_ns) if until else end_ns)
        if until and not until():
            raise BadInput(f"the condition is still false after {seconds:g} s")

    def act(self, kind: Kind, node: str = "", peer: str = "", **details: Any) -> None:
        """Send a command or inject a fault now.

        | kind | what happens |
        | --- | --- |
        | "send" | the client `node` sends the command `text`, such as "put x 1" |
        | "crash", "wipe", "restart" | the host of `node` crashes, loses its disk, or restarts |
        | "pause", "shift" | it stops for `ms`, or its clock jumps by `ms` |
        | "fire" | its timer `text` fires early |
        | "cut", "cut-one-way" | later messages between `node` and `peer`, or to `peer`, are lost |
        | "heal" | those links are restored; all of them if there is no `node` |
        | "drop", "hold", "release" | concerns the message with the number `message` |

        Parameters
        ----------
        kind : str
            See the table.
        node, peer : str, optional
            Node ids. For links, either may be a list with commas, and no `peer` means all others.
        **details
            `text`, `ms` and `message`, and `side` (0 or 1) to act on only one of two protocols.

        Raises
        ------
        BadInput
            If the action is not possible now. The run is then unchanged.
        """
        run = self._live()
        given = {"kind": kind, "node": node, "peer": peer, **details, "at_ns": run.now_ns}
        try:
            action = msgspec.convert(given, Action)
        except msgspec.ValidationError as error:
            raise BadInput(f"action {kind!r}: {error}") from None
        run.actions = [*run.actions[: len(run.applied)], action]
        self._advance(run, run.now_ns)
        if isinstance(problem := run.applied[-1], str):
            run.actions, run.applied = run.actions[:-1], run.applied[:-1]
            self._end_actions -= 1
            raise BadInput(problem)

    def explain(self, text: str, title: str = "") -> None:
        """Attach a few sentences to the latest frame. A `title` becomes that of the page."""
        self._notes.append((self._live().timeline.count - 1, text))
        self._title = title or self._title

    def node(self, id: str, side: int = 0) -> Any:
        """Return the running node `id` of the protocol `side`, or None while it is down."""
        return self._live().observers[side].world.places[id].node

    def in_flight(self, side: int = 0) -> list[Flight]:
        """Return the messages in flight, each with its `number`, `source`, `to` and `message`."""
        return self._live().observers[side].recording.in_flight()

    def _last(self) -> int:
        """Run to the end of the script, or of a trace, and return the index of that frame."""
        end = self._end or 1 << 60
        self._checked(lambda run: run.reach(end - 1, end))
        return min(end, self._run.timeline.count) - 1

    def results(self, side: int = 0) -> list[tuple[str, str, str]]:
        """Return (client, command, outcome) for each operation so far; "" if it has not ended.

        Raises BadInput for a trace that is too long to be kept whole.
        """
        last, recording = self._last(), self._run.timeline.recordings[side]
        if self._run.timeline.first and not recording.keeps_operations:
            raise BadInput("the trace is too long to list its operations")
        renderer = Abridged(recording.machine)
        return [
            (op.client, renderer.body(op.body), renderer.outcome(op.outcome) if ended else "")
            for op in recording.operations
            if 0 <= op.began.index <= last
            for ended in [op.ended is not None and op.ended.index <= last]
        ]

    def failed_actions(self) -> list[str]:
        """Return why each action so far could not be repeated, as after a change of protocol."""
        self._last()
        return [each for each in self._run.applied if isinstance(each, str)]

    def violations(self, side: int | None = None) -> dict[str, str]:
        """Return the reason for each property that is violated so far, by default on any side.

        A trace is first run to its end.
        """
        last = self._last()
        return {
            each.name: Abridged(recording.machine).reason(each.reason)
            for at, recording in enumerate(self._run.timeline.recordings)
            for each in recording.findings
            if side in (None, at) and each.verdict == "violated"
            if each.frame is not None and 0 <= each.frame.index <= last
        }

    # --- output -----------------------------------------------------------------------------------

    def save(self, path: FilePath) -> None:
        """Write the run so far to `path`, for `open` and `concur replay`. Raises BadInput."""
        write_whole(
            "exploration", path_text(path), files.dumps(self._run, self._frame(self._last()))
        )

    def html(self) -> str:
        """Return a self-contained page that plays the run, or 4,000 frames of a longer one."""
        first = max(self._cursor // WINDOW - PAGE_WINDOWS_MAX * 3 // 4, 0)
        end = self._end or None
        windows: list[Json] = []
        for number in range(first, first + PAGE_WINDOWS_MAX):
            windows.append(self._window(number, end))
            if windows[-1]["done"] and windows[-1]["count"] <= (number + 1) * WINDOW:
                break
        return page.html(self._describe() | {"windows": windows})

    def _repr_html_(self) -> str:
        return (
            f'<iframe srcdoc="{escape(self.html())}" sandbox="allow-scripts" '
            'title="Concur explorer" style="width: 100%; height: 860px; border: 0"></iframe>'
        )

    # --- for the server ---------------------------------------------------------------------------

    def _window(self, number: int, end: int | None = None) -> Json:
        found: Json = self._checked(lambda run: window(run, number, end))
        return found | {"notice": self.notice}

    def _describe(self) -> Json:
        """Return what the page needs besides windows."""
        self._frame(self._cursor)
        run, recordings = self._run, self._run.timeline.recordings
        names = " and ".join(dict.fromkeys(each.title for each in recordings))
        where = f" on {run.setup.network.label}" if isinstance(run, LiveRun) else ""
        return {
            "title": self._title or f"{names}{where}", "cursor": self._cursor, "size": WINDOW,
            "notes": self._notes, "fixed": run.why_fixed, "timed": run.is_timed,
            "sends": isinstance(run, LiveRun),
            "sides": [{"title": title, "nodes": list(each.places.values())}
                      for title, each in zip(self.titles, recordings, strict=True)],
        }  # fmt: skip

    @property
    def titles(self) -> list[str]:
        """The name of each protocol, with the parameters that tell two of a kind apart."""
        titles = [each.title for each in self._run.timeline.recordings]
        if len(set(titles)) == len(titles):
            return titles
        assert isinstance(self._run, LiveRun)
        one, other = (each.get_params(deep=False) for each in self._run.setup.protocols)
        differing = [name for name in one if one[name] != other.get(name)]
        return [
            " ".join([titles[0], *(f"{name}={values.get(name)}" for name in differing)])
            + ("" if differing else f" ({side})")
            for side, values in (("left", one), ("right", other))
        ]

    def _branch(self, index: int, action: Action) -> Self:
        """Return the run that is this one up to the frame `index`, followed by `action`."""
        action = msgspec.structs.replace(action, at_ns=self._frame(index).time_ns)
        run = self._run.with_actions([*self._run.actions[: self._actions_until(index)], action])
        run.perform()
        frame = run.applied[-1] if len(run.applied) == len(run.actions) else "the run has ended"
        if isinstance(frame, str):
            raise BadInput(frame)
        branch = type(self).__new__(type(self))._begin(run, frame.index)
        branch._title, branch._notes = self._title, [n for n in self._notes if n[0] <= index]
        return branch

    def _export(self, index: int, as_test: bool) -> str:
        """Return the text of a file, or of a pytest test, that ends at the frame `index`."""
        text = files.dumps(self._run, self._frame(index))
        if not as_test:
            return text
        run = self._run
        if isinstance(run, LiveRun):
            self._stop_at(index)
        chosen = (
            run.setup.protocols if isinstance(run, LiveRun) else [getattr(run, "protocol", None)]
        )
        own = [name for each in chosen if each and ":" in (name := import_name(each))]
        sides = range(len(run.timeline.recordings)) if isinstance(run, LiveRun) else ()
        return files.as_test(text, own, [self.results(side) for side in sides])


def _from_file(why: str) -> str:
    return f"{why}, so the trace is shown from its file, without the state of nodes."
