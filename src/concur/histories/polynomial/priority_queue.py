"""Decide linearizability of a priority queue with unique values, in O(n log n).

As for the other collections, the problem is NP-complete if equal values may be inserted (Gibbons
and Korach 1997; Gibbons, Bruno and Phillips 2002).

Algorithm (Lee and Mathur, OOPSLA 2025, arXiv 2410.04581, the section on priority queues):
delete-min and find-min can return a value only while no smaller value is present. So each such
operation needs a moment in its interval at which no smaller value is critical (see `lifetimes`).
This is also sufficient. Take the values from largest to smallest. At each of a value's moments,
every smaller value can go entirely before or entirely after, so the smaller values split into
independent groups between these moments (see `merge_order`). An insertion only has to lie in its
value's group: it takes effect at its call, or at the start of the group if that is later.

Implementation: process the values from smallest to largest, and mark the moments at which they are
critical in a union-find forest that returns the next free moment. Empty results come last, because
they need a moment at which no value at all is critical.

Cost: sorting, plus amortised O(log n) per find. Each moment is marked once.
"""

from collections.abc import Iterator, Sequence
from functools import partial

from concur.histories.models.base import frozen, rank
from concur.histories.polynomial.base import Decision, Subhistory
from concur.histories.polynomial.gather import lifetimes
from concur.histories.polynomial.lifetimes import NO_POSITION, Blocked, Lifetime, Lifetimes, Moments
from concur.histories.polynomial.lost import Earliest, suppose_all_taken, take_in_time, unblock
from concur.histories.polynomial.merge_order import Layer, merge_layers

INSERTS = ("insert", "enqueue")
REMOVALS = ("delete-min", "dequeue")
PEEKS = ("find-min", "peek")


def decide_priority_queue(part: Subhistory) -> Decision | None:
    """Decide one priority queue.

    Return None if an observed value was inserted twice, or if the outcome depends on which values
    pending removals took.
    """
    history = lifetimes(part, INSERTS, REMOVALS, PEEKS)
    if not isinstance(history, Lifetimes):
        return history
    values = sorted(history.all, key=lambda lifetime: rank(frozen(lifetime.value)))
    if history.pending and isinstance(_moments(history, values), Blocked):
        take_in_time(history, _deadlines(history, values))
    while True:
        found = _moments(history, values)
        if not isinstance(found, Blocked):
            return Decision(order=partial(_order, history, values, found))
        if not unblock(history, found.others, [(found.first, found.last)]):
            break
    if history.pending:
        suppose_all_taken(history)
        found = _moments(history, values)
        if not isinstance(found, Blocked):
            return None
    return history.explain(found)


def _deadlines(history: Lifetimes, values: Sequence[Lifetime]) -> Iterator[tuple[int, int]]:
    """Yield (deadline, number) for each value that no completed removal returned.

    Such a value must be gone before any operation returns that was called after the value was
    present and that saw a larger value or an empty queue.
    """
    gone = Earliest(history)
    for lifetime in reversed(values):
        if lifetime.removed_by == NO_POSITION:
            yield gone.after(lifetime.present_from), lifetime.number
        for access in lifetime.accesses:
            gone.add(*history.interval(lifetime, access))


def _moments(history: Lifetimes, values: Sequence[Lifetime]) -> dict[int, int] | Blocked:
    """Return a moment for each removal and peek, or the most urgent one that has none."""
    free = Moments(history.end)
    moments: dict[int, int] = {}
    blocked: tuple[int, int, int, int] | None = None  # last, first, position, value number
    for number, lifetime in enumerate(values):
        for access in lifetime.accesses:
            first, last = history.interval(lifetime, access)
            moments[access] = moment = free.free(first)
            if moment > last and (blocked is None or last < blocked[0]):
                blocked = last, first, access, number
        free.cover(lifetime)
    if blocked is not None:
        last, first, access, number = blocked
        return Blocked(access, first, last, values[number], values[:number])
    found = history.moments_of_empty(free)
    return found if isinstance(found, Blocked) else moments | found


def _order(history: Lifetimes, values: Sequence[Lifetime], moments: dict[int, int]) -> list[int]:
    def layers() -> Iterator[Layer]:
        yield Layer(0, [(moments[p], p) for p in history.empty])
        for lifetime in reversed(values):
            seen = sorted((moments[p], p) for p in lifetime.accesses if p != lifetime.removed_by)
            if lifetime.removed_by != NO_POSITION:  # the removal follows all peeks
                latest = max(moments[p] for p in lifetime.accesses)
                seen.append((latest, lifetime.removed_by))
            yield Layer(lifetime.present_until, seen, (lifetime.called, lifetime.insert))

    return merge_layers(layers(), history.end)
