"""The cycle collector of a node, in pauses that are too short for an election.

Left to itself it looks at all that was made since some time, or at all there is: for a quarter of a
second and more with half a million keys, none of which is part of a cycle. So it runs by the clock,
and looks only at what is new. A cycle that is let go later in its life waits for the collection of
everything, once a day; so what there is much of, such as connections, must end without one.
"""

import asyncio
import gc
import logging
import time
from typing import NoReturn

log = logging.getLogger("concur.serve")

YOUNG_S = 0.05
ALL_S = 24 * 3600.0


async def sweep() -> NoReturn:
    """Collect in the place of the interpreter, until this is cancelled."""
    gc.disable()
    try:
        while True:
            until_s = time.monotonic() + ALL_S
            while time.monotonic() < until_s:
                await asyncio.sleep(YOUNG_S)
                gc.collect(0)
            began_s = time.monotonic()
            found = gc.collect()
            took_s = time.monotonic() - began_s
            log.info("the daily collection of garbage took %.2f s: %d objects", took_s, found)
    finally:
        gc.enable()
