"""Run long work in slices, between which the event loop serves the protocol."""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterator

SLICE_S = 0.005


class Slicer:
    """Advances iterators in turn, for about `SLICE_S` in each iteration of the event loop.

    An exception of one goes to `on_error`.
    """

    def __init__(self, on_error: Callable[[Exception], None]) -> None:
        self._loop, self._on_error = asyncio.get_running_loop(), on_error
        self._jobs: deque[Iterator[None]] = deque()
        self._handle: asyncio.Handle | None = None

    def run(self, job: Iterator[None]) -> None:
        """Start `job` after the current callback, and so between two turns of the host."""
        self._jobs.append(job)
        self._handle = self._handle or self._loop.call_soon(self._slice)

    def stop(self) -> None:
        self._jobs.clear()

    def _slice(self) -> None:
        until_s = time.monotonic() + SLICE_S
        while self._jobs and time.monotonic() < until_s:
            job = self._jobs.popleft()
            try:
                next(job)
                self._jobs.append(job)
            except StopIteration:
                pass
            except Exception as error:
                self._on_error(error)
        self._handle = self._loop.call_soon(self._slice) if self._jobs else None
