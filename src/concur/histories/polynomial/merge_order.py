"""Build a linearization of a stack or priority queue from the moments chosen for each value.

The deciders process the values one at a time. For each operation they choose a moment at which none
of the values *not yet processed* is critical (see `lifetimes`). These moments need not be
consistent with each other: a value processed later may have its insertion before such a moment and
its removal after it, although nothing forces that.

Algorithm (from Lee and Mathur's proofs of their lemmas on linearizability-preserving values,
restated with moments): an operation that is already placed *separates* the later values. None of
them is critical at its moment, so each can go entirely before or entirely after it. A value goes
into the gap just before the first placed operation whose moment is not earlier than the value's
last call. Its own moments are clamped to that gap. They stay within their operations' intervals,
and no value that enters the same gap later is critical at the ends of the gap. So no operation of
an earlier value lies between a value's operations, and later values nest in the gaps.

Cost: O(n log n), plus a memory move for each insertion into the sorted list of moments.
"""

from bisect import bisect_left, insort
from collections import deque
from collections.abc import Iterable, Sequence
from typing import NamedTuple


class Layer(NamedTuple):
    """The operations of one value.

    `present_until` is the moment of their last call. `operations` holds (moment, position) for each
    separating operation, in the required order. `insert`, if given, is placed before them but does
    not separate, because other values may be critical at its moment.
    """

    present_until: int
    operations: Sequence[tuple[int, int]]
    insert: tuple[int, int] | None = None


def merge_layers(layers: Iterable[Layer], end: int) -> list[int]:
    """Return the linearization: the positions of all operations placed before `end`."""
    slots: dict[int, deque[int]] = {end: deque()}
    separating: set[int] = set()
    moments: list[int] = []  # `separating`, sorted
    for present_until, operations, insert in layers:
        at = bisect_left(moments, present_until)
        after = moments[at - 1] if at else -1
        before = moments[at] if at < len(moments) else end
        last = []
        for separates, operation in enumerate((insert, *operations)):
            if operation is None:
                continue
            moment = min(max(operation[0], after), before)
            if moment == before:
                last.append(operation[1])
                continue
            if moment not in slots:
                slots[moment] = deque()
            if separates and moment not in separating:
                separating.add(moment)
                insort(moments, moment)
            slots[moment].append(operation[1])
        slots[before].extendleft(reversed(last))
    del slots[end]
    return [p for moment in sorted(slots) for p in slots[moment] if p >= 0]
