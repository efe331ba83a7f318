"""Check bounded staleness: reads may be stale by at most a given time, delta.

Definition (delta-atomicity in Golab, Li, Shah, "Analyzing consistency properties for fun and
profit", PODC 2011): the history becomes linearizable when every read's call is moved delta earlier.
A read thus returns a value that was current at some point between delta before its call and its
return. With delta = 0 this is linearizability. The property is local, and is defined for any
machine.

Algorithm: move the calls of the reads, and check linearizability.

Caveats: a moved read overlaps earlier operations of its own process, so each operation becomes a
separate process. Times are first refined by rank, which preserves each process's order at equal
times for the operations that are not moved. If two processes each return and call again in the same
instant (see `timeline`), both the strict and the loose approximation are checked. If they disagree,
the whole history is searched at once; in rare cases the verdict is "unknown".
"""

from collections.abc import Sequence

from msgspec.structs import replace

from concur.histories.check import linearize
from concur.histories.explain import describe
from concur.histories.history import History, Operation
from concur.histories.identity import holds_bool
from concur.histories.linearizability.admission import Admitted, dropped
from concur.histories.linearizability.relevant import command_of
from concur.histories.linearizability.search import OutOfBudget as SearchOutOfBudget
from concur.histories.linearizability.search import Search
from concur.histories.linearizability.specification import Specification
from concur.histories.linearizability.timeline import NEVER, Timeline, loose, strict
from concur.histories.verdict import Verdict
from concur.histories.weaker.budget import Budget, OutOfBudget, Undecided


class Moved(Admitted):
    """A history whose operations have new times but keep their event numbers."""

    __slots__ = ("_moved",)

    def __init__(self, model: str, operations: list[Operation]) -> None:
        super().__init__(model)
        self._moved = operations

    def operations(self) -> list[Operation]:
        return self._moved

    def __len__(self) -> int:
        return len(self._moved)


def bounded_staleness(
    history: History, machine: Specification, delta_ns: int, budget: Budget
) -> list[str]:
    """Return the lines that explain a violation, or [] if no read is staler than `delta_ns`."""
    operations = [op for op in history.operations() if not dropped(op)]
    reads = [machine.read_only(command_of(machine, op)) for op in operations]
    timeline = strict(operations)
    verdict, lines = _check(operations, reads, timeline, delta_ns, machine, budget)
    if verdict.valid is False and timeline.entangled:
        timeline = loose(operations)
        verdict, lines = _check(operations, reads, timeline, delta_ns, machine, budget)
        if verdict.valid is True:
            return _whole(operations, reads, timeline, delta_ns, machine, budget)
    if verdict.valid == "unknown":
        raise Undecided(verdict.reason.removeprefix("undecided: "))
    if verdict.valid is True:
        return []
    return [f"Even if every read had begun {duration(delta_ns)} earlier:", *lines]


def _events(
    operations: Sequence[Operation], reads: Sequence[bool], timeline: Timeline, delta_ns: int
) -> list[tuple[int, int, int]]:
    """Return the sorted events as (time, 1 if a return, operation), with times refined by rank."""
    scale = 2 * len(operations) + 1
    events: list[tuple[int, int, int]] = []
    for i, op in enumerate(operations):
        call = op.call_ns * scale + timeline.calls[i]
        if reads[i] and delta_ns:
            call = (op.call_ns - delta_ns) * scale  # before every other event of that instant
        events.append((call, 0, i))
        if op.return_ns is not None:
            events.append((op.return_ns * scale + timeline.returns[i], 1, i))
    events.sort()
    return events


def _check(
    operations: Sequence[Operation],
    reads: Sequence[bool],
    timeline: Timeline,
    delta_ns: int,
    machine: Specification,
    budget: Budget,
) -> tuple[Verdict, list[str]]:
    """Check the moved operations. Return the verdict, and its anomaly with the original times."""
    calls, returns = dict[int, int](), dict[int, int]()
    for time, ends, i in _events(operations, reads, timeline, delta_ns):
        (returns if ends else calls)[i] = time
    moved = {
        i: replace(operations[i], process=i, call_ns=call, return_ns=returns.get(i))
        for i, call in calls.items()
    }
    history = Moved(machine.name, list(moved.values()))
    verdict = linearize(history, machine, budget.seconds_left, max(1, budget.steps_left))
    budget.steps += verdict.steps
    if not verdict.anomaly:
        return verdict, []
    original = {describe(op): describe(operations[i]) for i, op in moved.items()}
    lines = []
    for line in verdict.anomaly:
        text = line.lstrip()
        lines.append(line.removesuffix(text) + original.get(text, text))
    return verdict, lines


def _whole(
    operations: Sequence[Operation],
    reads: Sequence[bool],
    timeline: Timeline,
    delta_ns: int,
    machine: Specification,
    budget: Budget,
) -> list[str]:
    """Search all keys at once, with the exact order at entangled instants."""
    kept = [i for i, op in enumerate(operations) if op.type != "info" or not reads[i]]
    commands = [machine.command(op.f, op.key, op.value) for op in operations]
    if any(machine.key(commands[i]) is None and operations[i].key is not None for i in kept):
        raise Undecided("several processes return and call at equal times")
    calls, returns = [0] * len(operations), [NEVER] * len(operations)
    for rank, (_, ends, i) in enumerate(_events(operations, reads, timeline, delta_ns)):
        (returns if ends else calls)[i] = rank
    before = {i: a for i, a in timeline.before.items() if not (reads[i] and delta_ns)}
    if any(a in timeline.before and a not in before for a in before.values()):
        # Within one instant, a moved read has both a predecessor and a successor in its process.
        raise Undecided("several processes return and call at equal times")
    has_bools = any(holds_bool(op.value) or holds_bool(op.result) for op in operations)
    exact = Timeline(calls, returns, before, True)
    search = Search(machine, operations, kept, commands, exact, has_bools)
    try:
        return list(search.run(max(1, budget.steps_left), budget.deadline).anomaly)
    except SearchOutOfBudget as out:
        raise OutOfBudget(str(out)) from None
    finally:
        budget.steps += search.steps


def duration(ns: int) -> str:
    """Format a duration for a model's name, in the largest unit that gives an integer."""
    for unit, size in (("s", 1_000_000_000), ("ms", 1_000_000), ("us", 1_000)):
        if ns % size == 0 and ns:
            return f"{ns // size}{unit}"
    return f"{ns}ns"
