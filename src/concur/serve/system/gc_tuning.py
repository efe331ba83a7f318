"""Schedule Python's cyclic garbage collector so that its pauses cannot trigger an election.

By default the collector periodically scans the older generations or the whole heap. With a large
key space, which contains no cycles, that pause can exceed the election timeout. A node therefore
disables automatic collection and collects only the youngest generation, on a timer. A cycle that
becomes garbage later in its life waits for the daily full collection, so numerous objects such as
connections must not leave cycles behind.
"""

import asyncio
import gc
import logging
import time
from typing import NoReturn

log = logging.getLogger("concur.serve")

YOUNG_INTERVAL_S = 0.05
FULL_INTERVAL_S = 24 * 3600.0


async def collect_periodically() -> NoReturn:
    """Run garbage collections in place of the interpreter's automatic ones, until cancelled."""
    gc.disable()
    try:
        while True:
            until_s = time.monotonic() + FULL_INTERVAL_S
            while time.monotonic() < until_s:
                await asyncio.sleep(YOUNG_INTERVAL_S)
                gc.collect(0)
            began_s = time.monotonic()
            found = gc.collect()
            took_s = time.monotonic() - began_s
            log.info("daily garbage collection took %.2f s and found %d objects", took_s, found)
    finally:
        gc.enable()
