"""Check k-atomicity: reads may be stale, but by fewer than k writes.

Definition (Aiyer, Alvisi, Bazzi, "On the availability of non-strict quorum systems", DISC 2005;
Golab, Hurwitz, Li, "On the k-atomicity-verification problem", ICDCS 2013): there is a total order
that respects real time, in which each read returns one of the k latest preceding writes. The
initial value counts as the first write. 1-atomicity is linearizability. The property is local if
real time is an interval order (see `timeline`); otherwise all keys are searched at once.

Algorithm:

* For k = 1, call `check`.
* For k = 2 with unique values, use the polynomial algorithm in `two_atomic`.
* Otherwise, a linearizable history is k-atomic, and a history with k writes strictly between a
  write and one of its reads is not. In the remaining cases, run the linearizability search, within
  the budget, against a register that keeps its last k values. No polynomial algorithm is known for
  k > 2.
"""

from typing import Any, NamedTuple

from concur.histories.check import linearize
from concur.histories.history import History
from concur.histories.identity import identity
from concur.histories.linearizability.specification import Specification
from concur.histories.linearizability.timeline import loose, strict
from concur.histories.opaque import FileHistory
from concur.histories.weaker.accesses import INITIAL, READS, Accesses
from concur.histories.weaker.budget import Budget, Undecided
from concur.histories.weaker.two_atomic import two_atomic

K_MAX = 64


def k_atomic(
    history: History, machine: Specification, accesses: Accesses, k: int, budget: Budget
) -> list[str]:
    """Return the lines that explain a violation of k-atomicity, or []."""
    verdict = linearize(history, machine, budget.seconds_left, max(1, budget.steps_left))
    budget.steps += verdict.steps
    if verdict.valid is True:
        return []
    if k == 1 and verdict.valid is False:
        return list(verdict.anomaly)
    if k == 1:
        raise Undecided(verdict.reason)
    anomaly = _certainly_too_old(accesses, k)
    if anomaly:
        return anomaly
    if k == 2 and not accesses.ambiguous:
        timeline = strict(accesses.operations)
        anomaly = two_atomic(accesses, timeline, budget)
        if not anomaly or not timeline.entangled:
            return anomaly
        anomaly = two_atomic(accesses, loose(accesses.operations), budget)
        if anomaly:
            return anomaly
    return _search(history, accesses, k, budget)


def _certainly_too_old(accesses: Accesses, k: int) -> list[str]:
    """Find a read with k writes strictly between its write and itself in real time."""
    timeline = loose(accesses.operations)
    calls, returns = timeline.calls, timeline.returns
    for positions in accesses.by_key(range(len(accesses))):
        # Among the writes that returned before a read, look for k that began after its source
        # returned. Examining only the last 4k is cheap and misses few cases.
        writes = sorted((i for i in positions if accesses.is_write[i]), key=returns.__getitem__)
        ended = [returns[i] for i in writes]
        at = 0
        reads = [i for i in positions if len(accesses.candidates[i]) == 1]
        for read in sorted(reads, key=calls.__getitem__):
            while at < len(writes) and ended[at] < calls[read]:
                at += 1
            source = accesses.candidates[read][0]
            end = -1 if source == INITIAL else returns[source]
            later = [w for w in writes[max(0, at - 4 * k) : at] if calls[w] > end]
            if len(later) >= k:
                shown = [] if source == INITIAL else [source]
                return [
                    f"{accesses.value(source)} was read when at least {k} later writes had ended:",
                    *accesses.listing(*shown, *later[-k:], read),
                ]
    return []


def _search(history: History, accesses: Accesses, k: int, budget: Budget) -> list[str]:
    """Check linearizability against registers that may return any of their last k values."""
    initial = None
    for read in accesses.reads:
        if INITIAL in accesses.candidates[read]:
            initial = accesses.operations[read].result
    machine = LastValues(k, initial)
    verdict = linearize(
        _as_queries(history), machine, budget.seconds_left, max(1, budget.steps_left)
    )
    budget.steps += verdict.steps
    if verdict.valid == "unknown":
        raise Undecided(verdict.reason.removeprefix("undecided: "))
    return list(verdict.anomaly)


def _as_queries(history: History) -> History:
    """Rewrite each read as a query "is this value among the latest?" that returns True."""
    results = {op.index: op.result for op in history.operations() if op.type == "ok"}
    queries = FileHistory("remembering register")
    handles: dict[int, int] = {}
    for event in history.events():
        reads = event.f in READS
        if event.type == "invoke":
            value = results.get(event.index) if reads else event.value
            f = "read" if reads else "write"
            handles[event.process] = queries.invoke(event.process, f, event.key, value, event.time)
        else:
            result = True if reads else None
            queries.complete(
                handles[event.process], event.type, result, event.time, event.error and "refused"
            )
    return queries


class Query(NamedTuple):
    """Query whether `value` is among the register's latest values."""

    register: Any
    value: Any


class Put(NamedTuple):
    """Make `value` the register's latest value."""

    register: Any
    value: Any


Latest = tuple[tuple[Any, tuple[Any, ...]], ...]
"""The latest values of each written register, sorted so that equal states compare equal."""


class LastValues:
    """A specification of registers that keep their last k values and answer membership queries."""

    def __init__(self, k: int, initial: Any) -> None:
        self.k = k
        self.first = identity(initial)
        self.name = f"registers of the last {k} values"

    def initial(self) -> Latest:
        return ()

    def apply(self, state: Latest, command: Query | Put, /) -> tuple[Latest, bool | None]:
        registers = dict(state)
        values = registers.get(command.register, (self.first,))
        if isinstance(command, Query):
            return state, command.value in values
        registers[command.register] = (*values, command.value)[-self.k :]
        return tuple(sorted(registers.items(), key=repr)), None

    def read_only(self, command: Query | Put, /) -> bool:
        return isinstance(command, Query)

    def key(self, command: Query | Put, /) -> Any:
        return (command.register,)

    def command(self, f: str, key: Any, value: Any, /) -> Query | Put:
        made = Query if f == "read" else Put
        return made(identity(key), identity(value))

    def event(self, command: Query | Put, /) -> tuple[str, Any, Any]:
        return "read" if isinstance(command, Query) else "write", command.register, command.value

    def completion(
        self, command: Query | Put, result: bool | None, /
    ) -> tuple[str, bool | None, str | None]:
        return "ok", result, None

    def snapshot(self, state: Latest, /) -> bytes:
        return repr(state).encode()
