"""Limit a checker's work by wall-clock time and by steps, which are machine-independent."""

from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter

CLOCK_STEPS = 256
"""The number of steps between two readings of the wall clock."""


class OutOfBudget(Exception):
    """The budget is exhausted. The message names the resource."""


class Undecided(Exception):
    """The checker cannot reach a verdict. The message gives the reason."""


class NotApplicable(Exception):
    """The model is not defined for this history. The message gives the reason."""


class Budget:
    """Counts steps. `spend` raises OutOfBudget after `steps_max` steps or `seconds` seconds."""

    __slots__ = ("_look", "deadline", "started", "steps", "steps_max")

    def __init__(self, seconds: float, steps_max: int) -> None:
        self.started = perf_counter()
        self.deadline = self.started + seconds
        self.steps = 0
        self.steps_max = steps_max
        self._look = CLOCK_STEPS

    def spend(self, steps: int = 1) -> None:
        self.steps += steps
        if self.steps > self.steps_max:
            raise OutOfBudget("steps")
        if self.steps >= self._look:
            self._look = self.steps + CLOCK_STEPS
            if perf_counter() > self.deadline:
                raise OutOfBudget("seconds")

    def share(self, parts: int) -> "Budget":
        """Return a budget with 1/`parts` of what is left. The caller must add its steps back."""
        return Budget(self.seconds_left / parts, self.steps_left // parts)

    @contextmanager
    def sharing(self, parts: int) -> Iterator["Budget"]:
        """Give the block a `share`, and charge its steps to this budget."""
        share = self.share(parts)
        try:
            yield share
        finally:
            self.steps += share.steps

    @property
    def seconds_left(self) -> float:
        return max(0.0, self.deadline - perf_counter())

    @property
    def seconds_spent(self) -> float:
        return perf_counter() - self.started

    @property
    def steps_left(self) -> int:
        return max(0, self.steps_max - self.steps)
