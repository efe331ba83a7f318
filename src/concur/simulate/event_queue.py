"""What is to happen, by periods: sorted only when its period begins.

A heap of all that is under way would compare each item with several others when it enters and with
twice as many when it leaves. Sorting the few items of a short period costs half a comparison each
of these, and appending to a list none at all. In C it is the other way round: `concur.compiled`.
"""

from bisect import insort
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any

Item = tuple[int, int, Callable[[Any], None], Any]
"""(time, order among what happens at that time, action, its argument)"""

PERIOD_NS_LOG2 = 16
"""Periods of 66 us: some 30 items where a LAN is busy."""


class Agenda:
    """A priority queue of items. `time` and `argument` are of the one that was taken last."""

    def __init__(self) -> None:
        self.time = 0
        self.argument: Any = None
        self._period = -1  # the one under way, and what happens in it, in order
        self._now: list[Item] = []
        self._taken = 0
        self._later: dict[int, list[Item]] = {}
        self._periods: list[int] = []  # a heap

    def add(self, time: int, order: int, action: Callable[[Any], None], argument: Any) -> None:
        item, period = (time, order, action, argument), time >> PERIOD_NS_LOG2
        if period in self._later:
            self._later[period].append(item)
        elif period > self._period:
            self._later[period] = [item]
            heappush(self._periods, period)
        else:
            insort(self._now, item, self._taken)

    def take(self) -> Callable[[Any], None]:
        """The action of the first item. Raises IndexError if there is none."""
        if self._taken == len(self._now):
            self._period = heappop(self._periods)
            self._now, self._taken = sorted(self._later.pop(self._period)), 0
        self.time, _, action, self.argument = self._now[self._taken]
        self._taken += 1
        return action
