"""A clock that nobody sets, and that goes on while the machine sleeps.

A lease that was good for a second when the lid was closed is not good when it opens: others have
led since. On Linux `time.monotonic` stands still meanwhile; elsewhere CLOCK_MONOTONIC does not.
"""

import time

_CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def uptime_ns() -> int:
    """Nanoseconds since some moment before this process began."""
    return time.clock_gettime_ns(_CLOCK)
