"""Python's cycle collector, resting while much is made that forms no cycles."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

YOUNG_MAX = 10_000
NEVER = 1 << 30


@contextmanager
def resting() -> Iterator[None]:
    """No collection within the block. What is frozen forms no cycles, and looking for some in a big
    heap takes a quarter of the time of a simulation, and a fifth of that of a long check."""
    collecting = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if collecting:
            gc.enable()


@contextmanager
def young_only() -> Iterator[None]:
    """Within the block only what was made since the last collection is looked at: for work that
    keeps very much, and whose cycles are short-lived."""
    before = gc.get_threshold()
    gc.set_threshold(YOUNG_MAX, NEVER, NEVER)
    try:
        yield
    finally:
        gc.set_threshold(*before)
