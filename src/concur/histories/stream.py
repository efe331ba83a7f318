"""Check linearizability while a history is being read, without holding all of it in memory.

At a *quiescent point*, no operation on an object is open, and the object's past matters only
through the states in which it can have ended. The checker buffers each object's operations (a
*piece*) until such a point, computes the possible end states (`linearizability.end_states`), and
discards the piece. We call this compaction. Each object is compacted at its own points, which
locality permits (Herlihy and Wing, "Linearizability: a correctness condition for concurrent
objects", TOPLAS 12(3), 1990, theorem 1).

An operation without an outcome may take effect at any later time, so it stays with its object until
every order has used it. If such operations allow too many possibilities, the checker approximates:
`ends` is a superset of the possible states, and `sure_ends` is a subset. The history is invalid if
`ends` becomes empty, valid if every object has `sure_ends` left, and otherwise undecided.

**Cost.** Time is linear in the length of the history times the number of configurations, which is
small while few operations overlap. An object that exceeds the budget is undecided. An object is not
compacted if it is never quiescent once its piece is full, or if it has too many possible states,
like a queue with many concurrent producers. One operation that never completes, not even with
`info`, is enough to prevent compaction. Such an object stays in memory and goes to `check`, with
all its algorithms, at the end. Apart from that, memory holds BUFFERED_MAX operations, those without
an outcome, and the end states of each object that is not in its initial state.

**Edge cases.**

* Events with equal times are concurrent, so a piece ends only if the next call is strictly later
  than every return.
* Events may arrive slightly out of order, so LATE_MAX of them are held back and sorted. A later
  event is an input error even if the history is invalid without it, so reading continues after a
  violation.
* If two processes both return and call again in the same instant, locality fails
  (`linearizability.timeline`). Then `ends` follows the loose order, in which a violation is a real
  one. `sure_ends` follows the strict order, which is common to all objects, so the history is valid
  if every object has such a state.
* An operation that touches all objects, such as a scan, merges them. If one of them has already
  been compacted, the history is undecided.
"""

from collections.abc import Callable, Iterable, Iterator
from time import perf_counter
from typing import Any, NamedTuple

import msgspec

from concur.errors import BadInput
from concur.histories.check import STEPS_MAX, check
from concur.histories.explain import phrase
from concur.histories.formats.reading import history_of
from concur.histories.history import Event, History, Operation
from concur.histories.identity import identity
from concur.histories.linearizability.admission import Admitted, admitted_events, dropped
from concur.histories.linearizability.end_states import (
    OutOfBudget,
    States,
    TooMany,
    Walk,
    Wrong,
)
from concur.histories.linearizability.specification import Specification
from concur.histories.linearizability.timeline import NEVER, Timeline, loose
from concur.histories.models import model
from concur.histories.verdict import Valid, Verdict

PIECE_MIN = 256
"""The fewest operations of an object that are compacted at once, to amortise the fixed cost."""
LATE_MAX = 4096
"""By how many events an event may be late. Threads that log their operations are never quite in
time order. More disorder is an input error.
"""
KEPT_MAX = 1_000_000
"""With this many operations buffered in total, every quiescent object is compacted."""
CONFIGS_MAX = 512
"""A piece is not compacted if it has more configurations than this, on the way or at its end."""
LONG_AGO = -(1 << 63)
"""The earliest possible time."""
EASY_S = 0.0001
EASY_STEPS = 20
"""Added to the budgets for each operation read. A history with little concurrency needs less."""


def check_stream(
    events: Iterable[Event],
    machine: Specification | str,
    budget_s: float = 10.0,
    steps_max: int = STEPS_MAX,
    piece_min: int = PIECE_MIN,
    progress: Callable[[int], None] | None = None,
) -> Verdict:
    """Check linearizability like `check`, from a stream of events that need not fit in memory.

    Parameters
    ----------
    events : iterable of Event
        The events, nearly in time order. Each process must run one operation at a time, which the
        file readers ensure.
    machine : Specification or str
        The sequential specification, or its name in `concur.histories.models`.
    budget_s : float, default 10.0
        The time limit of the search in seconds, excluding reading. It grows slightly with each
        operation read.
    steps_max : int, default 5,000,000
        The step limit of the search, which grows likewise.
    piece_min : int, default 256
        The fewest operations of one object to buffer before they are checked and discarded.
    progress : callable, optional
        Called periodically with the number of operations read.

    Returns
    -------
    Verdict

    Raises
    ------
    BadInput
        If the machine does not define an operation, or the events are too far out of time order.

    Examples
    --------
    >>> with open_history("history.jsonl.gz") as (source, events):  # doctest: +SKIP
    ...     print(check_stream(events, "kv"))
    """
    started = perf_counter()
    if isinstance(machine, str):
        machine = model(machine)
    if getattr(machine, "admit_history", None) is not None:  # this model needs the whole history
        return check(history_of(events), machine, budget_s, steps_max)
    stream = _Stream(machine, budget_s, steps_max, piece_min)
    for index, event in _by_time(admitted_events(events, machine)):
        if stream.too_late:
            break
        if stream.wrong is not None:
            continue  # read on: the violation stands only if no earlier event arrives late
        stream.take(event, index)
        if progress is not None and stream.count % 4096 == 0:
            progress(stream.count)
    valid, reason, anomaly = stream.finish()
    return Verdict(
        valid=valid,
        reason=reason,
        algorithm="+".join(sorted(stream.algorithms)) or "none",
        operations=stream.count,
        steps=stream.steps,
        seconds=perf_counter() - started,
        anomaly=tuple(anomaly),
    )


def _by_time(events: Iterable[Event]) -> Iterator[tuple[int, Event]]:
    """Yield (index, event) in time order. Raises BadInput if an event arrives too late.

    The sort is stable, so it preserves the order within an instant and within a process.
    """
    held: list[tuple[int, Event]] = []
    latest = LONG_AGO
    for numbered in enumerate(events):
        held.append(numbered)
        if numbered[1].time < latest:
            raise BadInput(
                f"history, event {numbered[0]}: at {numbered[1].time}, expected a time of "
                f"at least {latest}, since what came before has been checked; sort events by time"
            )
        if len(held) == 2 * LATE_MAX:
            held.sort(key=_time)
            yield from held[:LATE_MAX]
            latest = held[LATE_MAX - 1][1].time
            del held[:LATE_MAX]
    held.sort(key=_time)
    yield from held


def _time(numbered: tuple[int, Event]) -> int:
    return numbered[1].time


class _Kept:
    """An operation in a piece.

    `called` (`returned`) is True if its process returned and called again in the instant of the
    operation's call (return).
    """

    __slots__ = ("called", "command", "op", "returned")

    def __init__(self, op: Operation, command: Any, called: bool) -> None:
        self.op = op
        self.command = command
        self.called = called
        self.returned = False


Ends = tuple[tuple[Any, frozenset[int]], ...]
"""An object's possible states, each with the event indices of the pending operations that were used
to reach it and cannot be used again.
"""


class _Open(NamedTuple):
    """An operation that has been invoked and has not completed."""

    thing: "_Object"
    event: Event
    number: int
    command: Any
    chained: bool


class _Stream:
    def __init__(
        self, machine: Specification, budget_s: float, steps_max: int, piece_min: int
    ) -> None:
        self.machine = machine
        self.own_keys = getattr(machine, "keyed", False)
        self.budget_s = budget_s
        self.steps_max = steps_max
        self.piece_min = piece_min
        self.algorithms: set[str] = set()
        self.count = 0
        self.steps = 0
        self.first: Ends = ((machine.initial(), frozenset()),)
        self.open: dict[int, _Open] = {}
        self.objects: dict[Any, _Object] = {}
        self.alone = True  # there has never been more than one object
        self.wrong: tuple[_Object, list[str]] | None = None
        self.joined = False  # an operation touches all objects, so they are treated as one
        self.keyed = self.unkeyed = False  # whether commands with a key, and without one, were seen
        self.kept = 0
        self.sweep_at = KEPT_MAX
        self.seconds = 0.0
        self.too_late = ""  # the reason, if the whole history is undecided
        self.instant = LONG_AGO
        self.returned: dict[int, _Kept | None] = {}  # by process, in this instant
        self.chained: set[int] = set()  # processes that returned and called again in this instant
        self.entangled = False

    def take(self, event: Event, index: int) -> None:
        """Process event number `index`. Events arrive in time order."""
        process = event.process
        if event.time > self.instant:
            self.instant = event.time
            self.returned.clear()
            self.chained.clear()
        if event.type == "invoke":
            self.count += 1
            chained = self.chain(process)
            try:
                command = self.machine.command(event.f, event.key, event.value)
            except BadInput as error:
                raise BadInput(f"history, event {index}: {error}") from None
            thing = self.object(event, command)
            if thing.open == 0 and len(thing.piece) >= thing.full and event.time > thing.quiet:
                self.guard(thing, thing.cut)
            if self.kept >= self.sweep_at:
                self.sweep(event.time)
            thing.open += 1
            self.open[process] = _Open(thing, event, index, command, chained)
            return
        begun = self.open.pop(process)
        begun.thing.open -= 1
        if event.type == "info":
            self.pending(begun)
            return
        begun.thing.quiet = event.time
        kept = None
        if not dropped(event):
            kept = _Kept(_operation(begun, event, index), begun.command, begun.chained)
            begun.thing.piece.append(kept)
            self.kept += 1
        self.returned[process] = kept

    def chain(self, process: int) -> bool:
        """Return whether `process` returned in this instant; set `entangled` if two such call."""
        if process not in self.returned:
            return False
        kept = self.returned[process]
        if kept is not None:
            kept.returned = True
        self.chained.add(process)
        self.entangled = self.entangled or len(self.chained) > 1
        return True

    def object(self, event: Event, command: Any) -> "_Object":
        """Return the object that an operation addresses, partitioning by key as `check` does."""
        machine = self.machine
        key = None
        if not self.joined:
            key = machine.key(command)
            if key is not None:
                self.keyed = True
            else:
                self.unkeyed = True
                key = None if self.own_keys else event.key
            mixed = self.keyed and self.unkeyed
            if mixed or (not self.keyed and machine.event(command)[1] is not None):
                self.join()
                key = None
        name = identity(key)
        thing = self.objects.get(name)
        if thing is None:
            self.alone = not self.objects and self.alone
            thing = self.objects[name] = _Object(self, key)
        return thing

    def sweep(self, now: int) -> None:
        """Compact every quiescent object, and drop those that are back in their initial state."""
        for name, thing in list(self.objects.items()):
            quiet = thing.open == 0 and thing.quiet < now
            if quiet and len(thing.piece) > thing.tried and self.wrong is None:
                self.guard(thing, thing.cut)
                if thing.untouched():
                    del self.objects[name]
        self.sweep_at = max(KEPT_MAX, 2 * self.kept)

    def join(self) -> None:
        self.joined = True
        things = list(self.objects.values())
        if any(thing.was_cut for thing in things):
            self.too_late = "undecided: an operation touches all objects; check the file at once"
        whole = _Object(self, None)
        for thing in things:
            whole.absorb(thing)
        self.open = {p: found._replace(thing=whole) for p, found in self.open.items()}
        self.objects = {None: whole}

    def pending(self, begun: _Open) -> None:
        """Keep an operation without an outcome. It may take effect later, but is no longer open."""
        if not self.machine.read_only(begun.command):
            op = _operation(begun, None, None)
            begun.thing.lost.append(_Kept(op, begun.command, begun.chained))

    def seconds_left(self) -> float:
        return self.budget_s + EASY_S * self.count - self.seconds

    def steps_left(self) -> int:
        return self.steps_max + EASY_STEPS * self.count - self.steps

    def spender(self, deadline: float) -> Callable[[], None]:
        """Return the function that a walk calls at each step, which raises OutOfBudget."""

        def spend() -> None:
            self.steps += 1
            if self.steps_left() < 0:
                raise OutOfBudget("steps")
            if self.steps % 128 == 0 and perf_counter() > deadline:
                raise OutOfBudget("time")

        return spend

    def guard(self, thing: "_Object", work: Callable[[], None]) -> None:
        if thing.undecided:
            thing.forget()
            return
        try:
            work()
        except Wrong as wrong:
            self.wrong = thing, wrong.lines
        except OutOfBudget as out:
            thing.undecided = (
                f"undecided: the search{_of(thing)} ran out of {out} within its budget"
            )
            thing.forget()

    def finish(self) -> tuple[Valid, str, list[str]]:
        if self.wrong is None:
            for begun in self.open.values():
                self.pending(begun)
            for thing in sorted(self.objects.values(), key=lambda found: len(found.piece)):
                self.guard(thing, thing.end)
                if self.wrong is not None:
                    break
        if self.too_late:
            return "unknown", self.too_late, []
        if self.wrong is not None:
            thing, lines = self.wrong
            return False, f"no order of the operations{_of(thing)} explains every outcome", lines
        for thing in self.objects.values():
            if thing.undecided:
                return "unknown", thing.undecided, []
        for thing in self.objects.values():
            if not (thing.sure or (thing.exact and self.alone)):
                if thing.exact:
                    return "unknown", "undecided: several processes go on at equal times", []
                many = f"{_of(thing)} that may have taken effect, and too many ways in which"
                return "unknown", f"undecided: too many operations{many}", []
        return True, "an order of all operations, within real time, explains every outcome", []


class _Object:
    """One object: its current piece, and the states in which its earlier pieces can have ended."""

    __slots__ = (
        "ends",
        "exact",
        "full",
        "key",
        "lost",
        "open",
        "piece",
        "quiet",
        "stream",
        "sure",
        "tried",
        "undecided",
        "was_cut",
    )

    def __init__(self, stream: _Stream, key: Any) -> None:
        self.stream = stream
        self.key = key
        self.open = 0
        self.quiet = LONG_AGO  # the time of the latest return
        self.piece: list[_Kept] = []  # operations with an outcome
        self.lost: list[_Kept] = []  # operations without one, which survive compaction
        self.full = stream.piece_min  # the piece's length at which compaction is tried next
        self.tried = 0  # its length at the last attempt, if that failed
        self.undecided = ""
        self.was_cut = False  # and the object has not returned to its initial state
        self.ends = self.sure = stream.first
        self.exact = True  # `ends` is not an over-approximation

    def untouched(self) -> bool:
        return not (self.was_cut or self.piece or self.lost or self.undecided)

    def absorb(self, other: "_Object") -> None:
        self.open += other.open
        self.quiet = max(self.quiet, other.quiet)
        self.piece += other.piece
        self.lost += other.lost

    def forget(self) -> None:
        self.stream.kept -= len(self.piece)
        self.piece = []
        self.was_cut = True
        self.full, self.tried = self.stream.piece_min + len(self.lost), 0

    def cut(self) -> None:
        """Replace the piece by its possible end states, unless there are too many."""
        try:
            self.advance(CONFIGS_MAX)
        except TooMany:
            self.tried = len(self.piece)
            self.full = 2 * self.tried
            return
        spent = frozenset.intersection(*(used for _, used in self.ends + self.sure))
        if spent:  # used in every order; the other pending operations may still be used
            same = self.sure is self.ends
            self.lost = [one for one in self.lost if one.op.index not in spent]
            self.ends = tuple((state, used - spent) for state, used in self.ends)
            self.sure = self.ends if same else tuple((s, used - spent) for s, used in self.sure)
        self.forget()
        if self.ends is self.sure and not self.lost and len(self.ends) == 1:
            name = self.stream.machine.snapshot
            if name(self.ends[0][0]) == name(self.stream.first[0][0]):
                self.ends = self.sure = self.stream.first
                self.was_cut = False

    def end(self) -> None:
        """Decide the last piece. An object that was never compacted goes to `check` as a whole."""
        if self.was_cut:
            self.advance()
            return
        kept = sorted(self.piece + self.lost, key=lambda one: one.op.index)
        operations = [one.op for one in kept]
        if self.stream.entangled and self.check(_strict_history(kept)).valid is True:
            return
        verdict = self.check(Admitted.of(operations))
        if verdict.valid is False:
            raise Wrong(list(verdict.anomaly))
        if verdict.valid == "unknown":
            self.undecided = verdict.reason
        elif self.stream.entangled:
            self.sure = ()

    def check(self, history: History) -> Verdict:
        """Run `check` within the remaining budgets."""
        stream = self.stream
        verdict = check(
            history,
            stream.machine,
            max(0.0, stream.seconds_left()),
            max(0, stream.steps_left()),
        )
        stream.steps += verdict.steps
        stream.seconds += verdict.seconds
        stream.algorithms.update(verdict.algorithm.split("+"))
        return verdict

    def advance(self, configs_max: int | None = None) -> None:
        """Advance `ends` and `sure_ends` across the piece, both or neither.

        Raises Wrong, OutOfBudget or TooMany.
        """
        stream = self.stream
        stream.algorithms.add("frontier")
        started = perf_counter()
        kept = sorted(self.piece + self.lost, key=lambda one: one.op.index)
        order = loose([one.op for one in kept])
        try:
            pairs = [(one.op, one.command) for one in kept]
            spend = stream.spender(started + stream.seconds_left())
            states = States(stream.machine)
            walk = Walk(states, pairs, order, spend, configs_max, "up")
            ends = _after(walk, self.ends)
            strict = stream.entangled and any(one.called or one.returned for one in kept)
            if walk.exact and not strict and self.sure is self.ends:
                sure = ends
            else:
                order = _strict(kept) if strict else order
                sure = _surely(Walk(states, pairs, order, spend, configs_max, "down"), self.sure)
            self.ends, self.sure, self.exact = ends, sure, self.exact and walk.exact
        finally:
            stream.seconds += perf_counter() - started


def _after(walk: Walk, ends: Ends) -> Ends:
    starts = [(walk.states.name(state), frozenset[int](), used) for state, used in ends]
    return tuple((walk.states[name], used) for name, _, used in walk.ends(starts))


def _surely(walk: Walk, ends: Ends) -> Ends:
    """Return the end states of the walk; none if there is no valid order."""
    try:
        return _after(walk, ends) if ends else ()
    except Wrong:
        return ()


def _strict(kept: list[_Kept]) -> Timeline:
    """Rank one object's events as `timeline.strict` would rank them among all objects.

    Within an instant, calls come first, then the events of processes that return and call again,
    then returns.
    """
    events: list[tuple[int, int, int, int]] = []
    for position, one in enumerate(kept):
        op = one.op
        events.append((op.call_ns, 1 if one.called else 0, op.index, 2 * position))
        if op.return_ns is not None:
            assert op.return_index is not None
            middle = 1 if one.returned else 2
            events.append((op.return_ns, middle, op.return_index, 2 * position + 1))
    calls, returns = [0] * len(kept), [NEVER] * len(kept)
    for rank, (_, _, _, code) in enumerate(sorted(events)):
        (returns if code & 1 else calls)[code >> 1] = rank
    return Timeline(calls, returns, {}, False)


def _strict_history(kept: list[_Kept]) -> History:
    """Return a history of these operations whose times are their strict ranks, all distinct."""
    ranks = _strict(kept)
    operations = []
    for one, call, end in zip(kept, ranks.calls, ranks.returns, strict=True):
        ends = None if end == NEVER else end
        moved = {"call_ns": call, "index": call, "return_ns": ends, "return_index": ends}
        operations.append(msgspec.structs.replace(one.op, **moved))
    return Admitted.of(operations)


def _operation(begun: _Open, event: Event | None, index: int | None) -> Operation:
    """Build an operation. `event` is its completion, or None if it has no outcome."""
    asked = begun.event
    kind = "info" if event is None else event.type
    assert kind != "invoke"
    return Operation(
        process=asked.process,
        f=asked.f,
        key=asked.key,
        value=asked.value,
        type=kind,
        result=None if event is None else event.value,
        error=None if event is None else event.error,
        call_ns=asked.time,
        return_ns=None if event is None else event.time,
        index=begun.number,
        return_index=index,
    )


def _of(thing: _Object) -> str:
    return "" if thing.key is None else f" on {phrase(thing.key)}"
