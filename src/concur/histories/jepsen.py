"""Jepsen's lightweight checkers for sets, queues, counters, unique ids, banks and long forks.

They check weaker properties than linearizability, take O(n log n) however concurrent the history
is, and count the anomalies that they find. Each takes a History and returns a `Tally`, which is a
Verdict with counts.

| checker | operations | property |
| --- | --- | --- |
| `set_` | add, read | The last read contains every added element, and no others. |
| `set_full` | add, read | Every element, once it is known, eventually stays in all reads. |
| `queue_` | enqueue, dequeue | Every dequeued value comes from an earlier enqueue. |
| `total_queue` | enqueue, dequeue, drain | Exactly the enqueued values are dequeued. |
| `counter` | add, read | Every read lies between the certain and the possible total. |
| `unique_ids` | generate | All ids are distinct. |
| `bank` | transfer, read | Every read shows the same accounts and total, and no debt. |
| `long_fork` | transactions | Reads of the same keys see the writes in one order. |

Each key is an independent set, queue or counter. The properties are those of `jepsen.checker`; the
code is independent. Here events are ordered by time rather than by their place in the file, events
at equal times are concurrent (except within a process), and a failed operation did not take effect.
The results deliberately differ from Jepsen's in these cases:

* A failed add or enqueue is not an attempt: its value is unexpected if it is read or dequeued.
* `set_`: the last read is the last to return, and an add is lost only if it returned before that
  read was called. Jepsen takes the last read in the file, and any acknowledged add.
* `set_full`: a read that misses an element does not make it lost if it was called before a read
  that contains the element returned. The element is stable (and stale, if it was known). Jepsen
  compares the two calls: if the read that misses it was called last, the element is lost if it was
  known before, and otherwise never read.
* `set_full`: elements that were never added are unexpected and make the history invalid. Jepsen
  ignores them. Both reject a read that contains an element twice, but some versions of Jepsen fail
  to detect it.
* `total_queue`: a value that was never dequeued is lost only if the queue was seen empty after its
  enqueue and no pending dequeue can have taken it. Otherwise it is *left*. Jepsen calls it lost.
* `total_queue`: a pending drain may have taken any values. Jepsen throws an exception.
* `counter`: amounts may be negative. Jepsen rejects them.
* `bank`: unless the total is given, it is the most common one. Jepsen takes it from the test.
"""

import json
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from time import perf_counter
from typing import Any

import msgspec

from concur.histories.explain import describe, phrase
from concur.histories.history import History, Operation
from concur.histories.identity import identity
from concur.histories.linearizability.timeline import loose
from concur.histories.opaque import Opaque
from concur.histories.places import bad_event, bad_operation, cite, citing
from concur.histories.transactions.transaction import READ, Transactions
from concur.histories.verdict import Valid, Verdict

SHOWN_MAX = 8
"""The most elements or reads that an anomaly lists. The counts include all of them."""


class Tally(Verdict, frozen=True, kw_only=True):
    """A Verdict with `figures`: counts by name and, for `set_full`, latencies in nanoseconds."""

    figures: dict[str, int]

    def details(self) -> tuple[str, ...]:
        counts = ", ".join(f"{name} {value}" for name, value in self.figures.items())
        return (*self.anomaly, counts, *self.caveat)


class _Report:
    """Validates the operation names, collects anomalies, and builds the Tally."""

    def __init__(self, history: History, name: str, known: Iterable[str]) -> None:
        self.started = perf_counter()
        self.name = name
        self.operations = history.operations()
        for number, op in enumerate(self.operations):
            if op.f == "broadcast" and name.startswith("set"):  # Maelstrom's name for an add
                self.operations[number] = msgspec.structs.replace(op, f="add")
            elif op.f not in known:
                raise bad_operation(op.index, op, f"{op.f}, expected {', '.join(known)} ({name})")
        self.anomaly: list[str] = []

    def add(self, what: str, operations: Sequence[Operation], note: str = "") -> None:
        """Record an anomaly, with one operation for each occurrence. Do nothing if there is
        none.
        """
        if not operations:
            return
        self.anomaly.append(f"{what} ({len(operations)}{note}):")
        self.anomaly += ["  " + describe(op) for op in operations[:SHOWN_MAX]]
        if len(operations) > SHOWN_MAX:
            self.anomaly.append(f"  and {len(operations) - SHOWN_MAX} more")

    def tally(self, reason: str, unknown: str, figures: dict[str, int]) -> Tally:
        """Return the verdict: invalid after an anomaly, else unknown if `unknown` gives a
        reason.
        """
        valid: Valid = True
        if self.anomaly:
            valid, reason = False, self.anomaly[0].rstrip(":")
        elif unknown:
            valid, reason = "unknown", unknown
        return Tally(
            valid=valid,
            reason=reason,
            algorithm=self.name,
            operations=len(self.operations),
            steps=0,
            seconds=perf_counter() - self.started,
            anomaly=tuple(self.anomaly),
            consistency=self.name,
            figures=figures,
        ).given(Counter((op.f, op.type) for op in self.operations))

    def by_key(self) -> list[list[Operation]]:
        parts: dict[Any, list[Operation]] = {}
        for op in self.operations:
            parts.setdefault(identity(op.key), []).append(op)
        return list(parts.values())


class _Coverage:
    """Counts the acknowledged adds that no read of their set could have found missing."""

    def __init__(self) -> None:
        self.acknowledged = self.unchecked = 0
        self.final_read_failed = False

    def add(
        self, operations: list[Operation], last: Operation | None, seen: Container[Any]
    ) -> None:
        """Count one set's adds, given its `last` successful read and the elements `seen`."""
        adds = [op for op in operations if op.f == "add" and op.type == "ok"]
        late = [op for op in adds if last is None or not _ended_before(op, last)]
        unchecked = [op for op in late if identity(op.value) not in seen]
        self.acknowledged += len(adds)
        self.unchecked += len(unchecked)
        reads = (op for op in operations if op.f == "read")
        final = max(reads, key=lambda op: (op.call_ns, op.index), default=None)
        if final is not None and final.type != "ok":
            self.final_read_failed |= any(_ended_before(op, final) for op in unchecked)

    @property
    def caveat(self) -> list[str]:
        return [f"{self._summary}."] if self.unchecked else []

    @property
    def unknown(self) -> str:
        """The reason why the reads decide nothing, or ""."""
        if self.final_read_failed:
            return f"the final read did not succeed: {self._summary}"
        return self._summary if 0 < self.unchecked == self.acknowledged else ""

    @property
    def _summary(self) -> str:
        return f"{self.unchecked:,} of {self.acknowledged:,} acknowledged adds were never checked"


def _elements(read: Operation) -> tuple[Any, ...]:
    if not isinstance(read.result, tuple | list):
        raise bad_event(
            read.return_index,
            f"{read.f} returned {phrase(read.result)}, expected a list of elements",
        )
    return tuple(read.result)


@citing
def set_(history: History) -> Tally:
    """Check that the last read contains every element added before it, and no others.

    Parameters
    ----------
    history : History
        `add` and `read` operations.

    Returns
    -------
    Tally
        "unknown" if a set was never read, if its final read did not succeed, or if no acknowledged
        add was checked. The figures are `attempts`, `acknowledged`, `ok` (read, and its add did not
        fail), `lost`, `unexpected` and `recovered` (read, although its add is
        pending).

    Raises
    ------
    BadInput
        For any other operation, or a read whose result is not a list.
    """
    report = _Report(history, "set", ("add", "read"))
    figures = Counter[str]()
    never_read, coverage = False, _Coverage()
    for operations in report.by_key():
        adds = [op for op in operations if op.f == "add"]
        reads = [op for op in operations if op.f == "read" and op.type == "ok"]
        figures["attempts"] += len(adds)
        figures["acknowledged"] += sum(op.type == "ok" for op in adds)
        if not reads:
            never_read = True
            continue
        last = max(reads, key=lambda op: (op.return_ns, op.return_index))
        found = set(map(identity, _elements(last)))
        coverage.add(operations, last, found)
        possible = {identity(op.value) for op in adds if op.type != "fail"}
        certain = {identity(op.value) for op in adds if op.type == "ok"}
        figures["ok"] += len(found & possible)
        figures["recovered"] += len((found & possible) - certain)
        lost = _once(
            op
            for op in adds
            if op.type == "ok" and _ended_before(op, last) and identity(op.value) not in found
        )
        figures["lost"] += len(lost)
        report.add("added elements are missing from the last read", lost)
        unexpected = [v for v in _distinct(_elements(last)) if identity(v) not in possible]
        figures["unexpected"] += len(unexpected)
        if unexpected:
            report.add(f"the last read has {_some(unexpected)}, never added", [last])
    return report.tally(
        "the last read contains every element added before it, and no others",
        "the set was never read" if never_read else coverage.unknown,
        _complete(figures, "attempts acknowledged ok lost unexpected recovered"),
    ).with_caveat(*coverage.caveat)


@citing
def set_full(history: History, linearizable: bool = False) -> Tally:
    """Check every element of a set against all reads.

    An element is *known* once its add, or a read that contains it, has returned. It is *lost* if it
    is missing from a read that was called after it was known and after all reads that contain it
    had returned. Otherwise it is *stable* if it was read, and *never read* if not. A stable element
    is *stale* if it is missing from a read that was called after it was known.

    Parameters
    ----------
    history : History
        `add` and `read` operations.
    linearizable : bool, default False
        Whether a stale element makes the history invalid.

    Returns
    -------
    Tally
        Invalid if an element is lost, was never added, or appears twice in one read. "unknown" if
        no element is stable, or half went unread. The figures are `attempts`, `stable`, `lost`,
        `never_read`, `stale`, `unexpected`, `duplicated`, `stale_ns_p50` and `stale_ns_max`. The
        last two are taken over the stable elements, and measure the time from when an element was
        known to the call of the last read that missed it.

    Raises
    ------
    BadInput
        For any other operation, or a read whose result is not a list.
    """
    report = _Report(history, "set-full", ("add", "read"))
    figures = Counter[str]()
    delays: list[int] = []
    coverage = _Coverage()
    for operations in report.by_key():
        elements = _Elements(operations)
        reads = (op for op in operations if op.f == "read" and op.type == "ok")
        coverage.add(
            operations, max(reads, key=lambda op: op.call_ns, default=None), elements.last_seen
        )
        lost, stale = [], []
        for name, add in elements.added.items():
            outcome, delay = elements.outcome(name)
            figures[outcome] += 1
            if outcome == "lost":
                lost.append(add)
            elif outcome == "stable":
                delays.append(delay or 0)
                if delay is not None:
                    stale.append(add)
        figures["attempts"] += len(elements.added)
        figures["stale"] += len(stale)
        report.add("elements that were acknowledged or read are lost", lost)
        if linearizable:
            report.add("elements were missed by a read after they were known", stale)
        figures["unexpected"] += len(elements.unexpected)
        report.add("reads contain elements that were never added", elements.unexpected)
        figures["duplicated"] += len(elements.duplicated)
        report.add("a read contains an element twice", elements.duplicated)
    counts = _complete(figures, "attempts stable lost never_read stale unexpected duplicated")
    delays.sort()
    counts["stale_ns_p50"] = delays[len(delays) // 2] if delays else 0
    counts["stale_ns_max"] = delays[-1] if delays else 0
    # Reads run throughout this test, so one that is cut off at its end leaves little unchecked.
    coverage.final_read_failed &= 2 * coverage.unchecked >= coverage.acknowledged
    return report.tally(
        "no known element was lost",
        coverage.unknown if figures["stable"] else "no element was ever read",
        counts,
    ).with_caveat(*coverage.caveat)


Moment = tuple[int, int]  # rank, and time in nanoseconds


class _Elements:
    """For each element of one set: when it became known, and which reads contain or miss it."""

    def __init__(self, operations: Iterable[Operation]) -> None:
        self.added: dict[Any, Operation] = {}
        self.known: dict[Any, Moment] = {}
        self.last_seen: dict[Any, Moment] = {}  # the latest return of a read that contains it
        self.reads: list[tuple[Moment, set[Any]]] = []  # (call, elements), latest first
        self.unexpected: list[Operation] = []
        self.duplicated: list[Operation] = []
        reads: list[tuple[Operation, Moment, set[Any]]] = []
        for op, called, returned in _moments(operations):
            if op.f == "add":
                name = identity(op.value)
                self.added.setdefault(name, op)
                if op.type == "ok":
                    self.known[name] = min(returned, self.known.get(name, returned))
            elif op.type == "ok":
                names = list(map(identity, _elements(op)))
                held = set(names)
                self.reads.append((called, held))
                reads.append((op, returned, held))
                if len(held) < len(names):
                    self.duplicated.append(op)
        for op, returned, held in reads:
            if not self.added.keys() >= held:
                self.unexpected.append(op)
            for name in held:
                self.known[name] = min(returned, self.known.get(name, returned))
                self.last_seen[name] = max(returned, self.last_seen.get(name, returned))
        self.reads.sort(key=lambda read: read[0], reverse=True)

    def outcome(self, name: Any) -> tuple[str, int | None]:
        """Classify an element. If it is stale, also return its staleness in nanoseconds."""
        missed = next((called for called, held in self.reads if name not in held), None)
        known, seen = self.known.get(name), self.last_seen.get(name)
        if known is not None and missed is not None and missed > known:
            if seen is None or missed > seen:
                return "lost", None
            return "stable", missed[1] - known[1]
        return ("never_read" if seen is None else "stable"), None


@citing
def queue_(history: History) -> Tally:
    """Check that every dequeue can be matched with its own enqueue, called before it returned.

    FIFO order is not checked. An enqueue counts from its call onwards, unless it failed.

    Parameters
    ----------
    history : History
        `enqueue` and `dequeue` operations.

    Returns
    -------
    Tally
        The figures are `enqueues`, `dequeues`, `unexpected` and `left` (values that may have been
        enqueued and were not dequeued).

    Raises
    ------
    BadInput
        For any other operation.
    """
    report = _Report(history, "queue", ("enqueue", "dequeue"))
    figures = Counter[str]()
    wrong = []
    for operations in report.by_key():
        events: list[tuple[Moment, Operation]] = []
        for op, called, returned in _moments(operations):
            if op.f == "enqueue":
                events.append((called, op))
            elif op.type == "ok" and op.result is not None:
                events.append((returned, op))
        inside = Counter[Any]()
        for _, op in sorted(events, key=lambda event: event[0]):
            figures[op.f + "s"] += 1
            if op.f == "enqueue":
                inside[identity(op.value)] += 1
            elif inside[identity(op.result)]:
                inside[identity(op.result)] -= 1
            else:
                wrong.append(op)
        figures["left"] += inside.total()
    figures["unexpected"] = len(wrong)
    report.add("dequeued values were not in the queue", wrong)
    counts = _complete(figures, "enqueues dequeues unexpected left")
    return report.tally("every dequeued value had been enqueued", "", counts)


@citing
def total_queue(history: History, exactly_once: bool = False) -> Tally:
    """Check that every enqueued value is dequeued, and that no other value is.

    Parameters
    ----------
    history : History
        `enqueue`, `dequeue` and `drain` operations. A `drain` returns the list of values that it
        took.
    exactly_once : bool, default False
        Whether a value that is dequeued more often than it was enqueued makes the history invalid.

    Returns
    -------
    Tally
        "unknown" if values are left that may still be in the queue, or may have been taken by a
        pending dequeue. The figures are `attempts`, `acknowledged`, `ok`, `lost`, `left`,
        `unexpected`, `duplicated` and `recovered`.

    Raises
    ------
    BadInput
        For any other operation, or a drain whose result is not a list.
    """
    report = _Report(history, "total-queue", ("enqueue", "dequeue", "drain"))
    figures = Counter[str]()
    for operations in report.by_key():
        tried, acknowledged, dequeued = Counter[Any](), Counter[Any](), Counter[Any]()
        where: dict[Any, Operation] = {}
        puts: dict[Any, list[tuple[Moment, Operation]]] = {}
        seen_empty: Moment = (-1, 0)
        pending_takes = 0
        for op, called, returned in _moments(operations):
            if op.f == "enqueue":
                tried[identity(op.value)] += 1
                if op.type == "ok":
                    acknowledged[identity(op.value)] += 1
                    puts.setdefault(identity(op.value), []).append((returned, op))
                continue
            if op.type == "info":
                pending_takes = len(operations) if op.f == "drain" else pending_takes + 1
            empty = op.type == "fail"
            taken: tuple[Any, ...] = ()
            if op.type == "ok":
                taken = _elements(op) if op.f == "drain" else (op.result,)
                empty = op.f == "drain" or op.result is None
            if empty:
                seen_empty = max(seen_empty, called)
            for value in taken:
                if value is not None:
                    dequeued[identity(value)] += 1
                    where[identity(value)] = op
        missing = acknowledged - dequeued
        gone = [
            op
            for name, count in missing.items()
            for returned, op in sorted(puts[name], key=lambda put: put[0])[:count]
            if returned < seen_empty
        ]
        # A pending dequeue takes at most one value, so any further values are certainly lost.
        lost = gone if len(gone) > pending_takes else []
        note = (
            f", of which pending dequeues may have taken {pending_takes}" if pending_takes else ""
        )
        report.add("enqueued values were never dequeued", lost, note)
        unexpected = [name for name in dequeued if name not in tried]
        report.add("dequeued values were never enqueued", [where[n] for n in unexpected])
        duplicated = {n: count for n, count in (dequeued - tried).items() if n in tried}
        if exactly_once:
            report.add("values were dequeued too often", [where[n] for n in duplicated])
        figures["attempts"] += tried.total()
        figures["acknowledged"] += acknowledged.total()
        figures["ok"] += (dequeued & tried).total()
        figures["lost"] += len(lost) and len(lost) - pending_takes
        figures["left"] += missing.total() - (len(lost) and len(lost) - pending_takes)
        figures["unexpected"] += sum(dequeued[name] for name in unexpected)
        figures["duplicated"] += sum(duplicated.values())
        figures["recovered"] += ((dequeued & tried) - acknowledged).total()
    left = figures["left"]
    return report.tally(
        "every enqueued value was dequeued",
        f"{left} values were not dequeued, but may still be in the queue" if left else "",
        _complete(figures, "attempts acknowledged ok lost left unexpected duplicated recovered"),
    )


@citing
def counter(history: History, initial: int = 0) -> Tally:
    """Check that every read lies between the counter's lowest and highest possible total.

    An add certainly counts if it returned before the read was called, and may count if it was
    called before the read returned. An uncertain negative amount lowers the lower bound. This
    condition is necessary for linearizability, but not sufficient.

    Parameters
    ----------
    history : History
        `add` and `read` operations.
    initial : int, default 0
        The total before any operation.

    Returns
    -------
    Tally
        The figures are `adds`, `reads`, `errors` and `error_max` (the largest distance of a read
        from its bounds).

    Raises
    ------
    BadInput
        For any other operation, or an amount or result that is not an integer.
    """
    report = _Report(history, "counter", ("add", "read"))
    figures = Counter[str]()
    worst = 0
    for part in report.by_key():
        operations = [op for op in part if op.type == "ok" or (op.type == "info" and op.f == "add")]
        timeline = loose(operations)
        events: list[tuple[int, int, bool]] = []
        for i, op in enumerate(operations):
            number = op.value if op.f == "add" else op.result
            if type(number) is not int:
                raise bad_event(op.index, f"{op.f} of {phrase(number)}, expected an integer")
            events.append((timeline.calls[i], i, False))
            if op.return_ns is not None:
                events.append((timeline.returns[i], i, True))
        certain = initial  # the total after the adds that have returned
        open_adds = {False: 0, True: 0}  # sums of the open adds, keyed by whether they are positive
        at_call: dict[int, tuple[int, int]] = {}
        wrong = []
        for _, i, returns in sorted(events):
            op = operations[i]
            if op.f == "read" and not returns:
                at_call[i] = certain, certain
            elif op.f == "read":
                low, high = at_call.pop(i)
                low, high = low + open_adds[False], high + open_adds[True]
                figures["reads"] += 1
                if not low <= op.result <= high:
                    worst = max(worst, low - op.result, op.result - high)
                    wrong.append((op, low, high))
            elif not returns:
                open_adds[op.value > 0] += op.value
            else:
                open_adds[op.value > 0] -= op.value
                certain += op.value
                for read, (low, high) in at_call.items():  # for open reads this add stays uncertain
                    at_call[read] = low + min(op.value, 0), high + max(op.value, 0)
        figures["adds"] += sum(op.f == "add" for op in operations)
        figures["errors"] += len(wrong)
        report.add("reads are out of bounds", [op for op, _, _ in wrong])
        report.anomaly += [
            f"  {cite(op.index)} must be from {low} to {high}"
            for op, low, high in wrong[:SHOWN_MAX]
        ]
    counts = _complete(figures, "adds reads errors")
    counts["error_max"] = worst
    return report.tally("every read is within its bounds", "", counts)


@citing
def unique_ids(history: History) -> Tally:
    """Check that all generated ids are distinct.

    Parameters
    ----------
    history : History
        `generate` operations.

    Returns
    -------
    Tally
        The figures are `attempts`, `acknowledged` and `duplicated` (ids that were returned more
        than once).

    Raises
    ------
    BadInput
        For any other operation.
    """
    report = _Report(history, "unique-ids", ("generate",))
    given: dict[Any, list[Operation]] = {}
    for op in report.operations:
        if op.type == "ok":
            given.setdefault((identity(op.key), identity(op.result)), []).append(op)
    twice = [ops for ops in given.values() if len(ops) > 1]
    for ops in twice[:SHOWN_MAX]:
        report.add(f"id {phrase(ops[0].result)} was generated more than once", ops)
    figures = {
        "attempts": len(report.operations),
        "acknowledged": sum(map(len, given.values())),
        "duplicated": len(twice),
    }
    return report.tally("all ids are distinct", "", figures)


@citing
def bank(history: History, total: int | None = None, negative_balances: bool = False) -> Tally:
    """Check that every read of all accounts shows the same total, as transfers preserve it.

    Parameters
    ----------
    history : History
        `transfer` and `read` operations. A read returns the balances: a map in a file, or else a
        list of (account, balance) pairs.
    total : int, optional
        The sum of the balances. Default: the sum that most reads show.
    negative_balances : bool, default False
        Whether a balance may be negative.

    Returns
    -------
    Tally
        "unknown" if no account was read. The figures are `reads`, `total`, and the numbers of reads
        with `wrong_accounts` (not those of most reads), a `nil_balance`, a `wrong_total` or a
        `negative_balance`.

    Raises
    ------
    BadInput
        For any other operation, or a read whose result is not a map of integers.
    """
    report = _Report(history, "bank", ("transfer", "read"))
    reads = [(op, _balances(op)) for op in report.operations if op.f == "read" and op.type == "ok"]
    accounts = Counter(frozenset(balances) for _, balances in reads).most_common(1)
    if total is None:
        sums = Counter(sum(filter(None, balances.values())) for _, balances in reads)
        total = max(sums, key=sums.__getitem__, default=0)
    problems = {
        "wrong_accounts": "reads differ from the others in their accounts",
        "nil_balance": "reads have an account without a balance",
        "wrong_total": f"reads have a total other than {total}",
        "negative_balance": "reads have a negative balance",
    }
    wrong: dict[str, list[Operation]] = {name: [] for name in problems}
    for op, balances in reads:
        if balances.keys() != accounts[0][0]:
            wrong["wrong_accounts"].append(op)
        elif None in balances.values():
            wrong["nil_balance"].append(op)
        elif sum(balances.values()) != total:
            wrong["wrong_total"].append(op)
        elif not negative_balances and min(balances.values(), default=0) < 0:
            wrong["negative_balance"].append(op)
    for name, problem in problems.items():
        report.add(problem, wrong[name])
    return report.tally(
        f"every read has the total {total}",
        "" if any(balances for _, balances in reads) else "the accounts were never read",
        {"reads": len(reads), "total": total} | {name: len(ops) for name, ops in wrong.items()},
    )


def _balances(read: Operation) -> dict[str, Any]:
    pairs = read.result
    if type(pairs) is Opaque and isinstance(members := json.loads(pairs.text), dict):
        pairs = members.get("#map", list(members.items()))
    if not isinstance(pairs, tuple | list) or not all(
        isinstance(pair, tuple | list) and len(pair) == 2 and type(pair[1]) in (int, type(None))
        for pair in pairs
    ):
        raise bad_event(
            read.return_index,
            f"read returned {phrase(read.result)}, expected a map from accounts to integers",
        )
    return {repr(account): balance for account, balance in pairs}


@citing
def long_fork(history: History) -> Tally:
    """Check that no two reads of the same keys each see a write that the other misses.

    Parameters
    ----------
    history : History
        Transactions on registers, named `read`, `write` or `txn`, that write each key at most once.

    Returns
    -------
    Tally
        "unknown" if a key is written twice or nothing is read. The figures are `reads`, `forks`,
        `early_reads` (which saw no write) and `late_reads` (which saw all).

    Raises
    ------
    BadInput
        For any other operation.
    """
    report = _Report(history, "long-fork", ("read", "write", "txn"))
    writes = Counter[Any]()
    groups: dict[frozenset[Any], list[tuple[set[Any], Operation]]] = {}
    for one in Transactions(history, "rw-register").all:
        if one.op.type != "fail":
            writes.update(key for kind, key, _ in one.steps if kind != READ)
        if one.steps and all(kind == READ for kind, _, _ in one.steps):
            seen = {key for _, key, value in one.steps if value is not None}
            groups.setdefault(frozenset(key for _, key, _ in one.steps), []).append((seen, one.op))
    twice = [key for key, count in writes.items() if count > 1]
    figures = Counter[str]()
    for keys, reads in groups.items():
        reads.sort(key=lambda read: len(read[0]))
        figures["reads"] += len(reads)
        figures["early_reads"] += sum(not seen for seen, _ in reads)
        figures["late_reads"] += sum(seen == keys for seen, _ in reads)
        for (fewer, first), (more, second) in pairwise(reads if keys.isdisjoint(twice) else ()):
            if not fewer <= more:
                figures["forks"] += 1
                if figures["forks"] <= SHOWN_MAX:
                    report.add("reads each see a write that the other misses", [first, second])
    unknown = "" if groups else "nothing was read"
    return report.tally(
        "all reads see the writes in one order",
        f"keys are written more than once: {_some(twice)}" if twice else unknown,
        _complete(figures, "reads forks early_reads late_reads"),
    )


CHECKERS: dict[str, Callable[[History], Tally]] = {
    "set": set_,
    "set-full": set_full,
    "set-full-linearizable": partial(set_full, linearizable=True),
    "broadcast": set_full,
    "queue": queue_,
    "total-queue": total_queue,
    "total-queue-exactly-once": partial(total_queue, exactly_once=True),
    "counter": counter,
    "unique-ids": unique_ids,
    "bank": bank,
    "bank-negative-balances": partial(bank, negative_balances=True),
    "long-fork": long_fork,
}
"""The checkers by the names that `concur check --checker` accepts."""


# --- helpers --------------------------------------------------------------------------------------


def _moments(operations: Iterable[Operation]) -> Iterator[tuple[Operation, Moment, Moment]]:
    """Yield (operation, call, return) for each one that may have happened or saw an empty queue.

    If the order of two moments is known, the earlier one compares smaller.
    """
    kept = [op for op in operations if op.type != "fail" or _saw_empty(op)]
    timeline = loose(kept)
    for op, call, end in zip(kept, timeline.calls, timeline.returns, strict=True):
        yield op, (call, op.call_ns), (end, op.return_ns or 0)


def _saw_empty(op: Operation) -> bool:
    return op.f in ("dequeue", "drain") and op.error in ("empty", ":empty")


def _ended_before(op: Operation, other: Operation) -> bool:
    if op.process == other.process:
        return op.index < other.index
    return op.return_ns is not None and op.return_ns < other.call_ns


def _once(operations: Iterable[Operation]) -> list[Operation]:
    """Return one operation for each distinct value."""
    return list({identity(op.value): op for op in operations}.values())


def _distinct(values: Iterable[Any]) -> list[Any]:
    return list({identity(value): value for value in values}.values())


def _some(values: Sequence[Any]) -> str:
    shown = ", ".join(map(phrase, values[:SHOWN_MAX]))
    return shown + (f" and {len(values) - SHOWN_MAX} more" if len(values) > SHOWN_MAX else "")


def _complete(figures: Counter[str], names: str) -> dict[str, int]:
    return {name: figures[name] for name in names.split()}
