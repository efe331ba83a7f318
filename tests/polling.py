"""Wait for a condition in real time, with a deadline that only a hang should reach."""

import asyncio
import time
from contextlib import suppress

from tests.scale import scaled

DEADLINE_S = scaled(120, 600)


def until(condition, what="", *, ignoring=(), deadline_s=DEADLINE_S):
    """Return the first true result of `condition()`, or fail the test at the deadline.

    `what` describes the condition in the failure. An exception in `ignoring` counts as false.
    """
    for waited_s in _attempts(what or condition, deadline_s):
        with suppress(ignoring):
            if result := condition():
                return result
        time.sleep(0.01 + waited_s / 100)  # some conditions start a process


async def async_until(condition, what="", *, deadline_s=DEADLINE_S):
    """Like `until`, but let the event loop run between the attempts."""
    for _ in _attempts(what or condition, deadline_s):
        if result := condition():
            return result
        await asyncio.sleep(0.001)


def _attempts(what, deadline_s):
    started_s = time.monotonic()
    while (waited_s := time.monotonic() - started_s) < deadline_s:
        yield waited_s
    raise AssertionError(f"still false after {deadline_s:g} s: {what}")
