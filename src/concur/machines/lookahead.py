"""`Lookahead`: compute the outcomes of commands in slices, before a replica executes them.

A pure machine's outcome depends only on the state and the command, so it can be computed at any
time. The replica then executes the command in an ordinary step, in which `Batch.run` finds the
outcome here. The states in between exist only inside a generator, where nothing can read them. An
outcome that was computed for another state or command is never used.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from concur._internal.steps import SLICE_S, Steps, advance, finish
from concur.machines.base import Machine, run_steps

Outcome = tuple[Any, bytes]
"""What `Machine.run` returns."""

SLICES_MAX = 6000
"""Slices, a minute's worth, after which work no longer pauses. If it never ends, the replica then
falls silent and is replaced.
"""


class Lookahead:
    """The unfinished work of one replica: a log entry, and a read. `clock` returns seconds."""

    def __init__(self, machine: Machine[Any, Any], clock: Callable[[], float]) -> None:
        self._machine, self._clock = machine, clock
        self._until_s = 0.0
        self._entry: tuple[Any, list[bytes], Steps[Any]] | None = None
        self._read: tuple[object, Steps[Outcome]] | None = None
        self._known: deque[tuple[Any, bytes, Outcome]] = deque()
        self.paused_read: object = None
        """The read that has used up a slice. It gets no other until the replica resets this."""

    def begin_slice(self) -> None:
        self._until_s = self._clock() + SLICE_S

    def prepare_entry(self, state: Any, bodies: list[bytes]) -> bool:
        """Go on running `bodies` in order from `state`. Return whether their outcomes are known."""
        entry = self._entry
        if entry is None or entry[0] is not state or entry[1] != bodies:
            entry = self._entry = state, bodies, self._sliced(self._run_all(state, bodies))
        if (known := advance(entry[2])) is not None:
            self._entry, self._known = None, known
        return known is not None

    def prepare_read(self, state: Any, body: bytes, read: object) -> bool:
        """Like `prepare_entry`, for the request `read`, which the replica may answer now.

        The result is that in the `state` of the first call, as if the reply had been sent then and
        was delayed. Writes therefore neither wait for a long read nor make it start again.
        """
        if self._read is None or self._read[0] is not read:
            self._read = read, self._sliced(run_steps(self._machine, state, body))
        if (outcome := advance(self._read[1])) is None:
            self.paused_read = read
            return False
        self._read, self._known = None, deque([(state, body, (state, outcome[1]))])
        return True

    def abandon_read(self) -> None:
        """Free the old state that an unfinished read holds."""
        self._read = None

    def take(self, state: Any, body: bytes) -> Outcome | None:
        """Return the outcome of `body` in `state`, if it is the next that has been prepared."""
        known = self._known
        if known and known[0][0] is state and known[0][1] == body:
            return known.popleft()[2]
        known.clear()
        return None

    def _run_all(self, state: Any, bodies: list[bytes]) -> Steps[Any]:
        known: deque[tuple[Any, bytes, Outcome]] = deque()
        for body in bodies:
            outcome = yield from run_steps(self._machine, state, body)
            known.append((state, body, outcome))
            state = outcome[0]
        return known

    def _sliced(self, steps: Steps[Any]) -> Steps[Any]:
        """Run `steps`, and pause only where a slice ends."""
        try:
            for _ in range(SLICES_MAX):
                next(steps)
                while self._clock() < self._until_s:
                    next(steps)
                yield
        except StopIteration as end:
            return end.value
        return finish(steps)
