"""Detect the end of an outage by sending puts until one is acknowledged.

Every `INTERVAL_S`, a new connection to each surviving node sends one put. A pending put does not
delay the next, so the result includes no client timeout or retry delay.
"""

import asyncio
import time
from collections.abc import Callable
from itertools import count

from benchmarks.cluster.harness.processes import ClusterError
from concur.errors import ConcurError
from concur.serve.load.drive import Address, Load, RequestSource
from concur.serve.load.wire import Answer, Wire

INTERVAL_S = 0.01
GAP_S_MAX = 30.0
_numbers = count()


class _Probe(RequestSource):
    """A request source that sends a single put."""

    def __init__(self, found: "asyncio.Future[float]") -> None:
        self.found = found
        self.sent = False

    def next_request(self, wire: Wire, now_ns: int) -> bytes | None:
        if self.sent:
            return None
        self.sent = True
        return wire.put(b"probe", b"%d" % next(_numbers))

    def on_reply(self, answer: Answer, started_ns: int, now_ns: int) -> None:
        if answer is True and not self.found.done():
            self.found.set_result(time.monotonic())

    def lost(self, why: str, now_ns: int) -> None:
        pass


async def first_ack(name: str, wire: Callable[[], Wire], endpoints: list[Address]) -> float:
    """Send puts from now on, and return the monotonic time of the first acknowledgement.

    Raises `ClusterError` if no put is acknowledged within `GAP_S_MAX`.
    """
    found: asyncio.Future[float] = asyncio.get_running_loop().create_future()
    probes: set[asyncio.Task[None]] = set()

    async def probe(endpoint: Address) -> None:
        load = Load([endpoint], wire, [_Probe(found)], timeout_s=GAP_S_MAX)
        try:
            await load.connect()
            load.begin()
            await load.run_for(GAP_S_MAX)
        except ConcurError:
            pass  # a later probe may succeed
        finally:
            await load.close()

    deadline = time.monotonic() + GAP_S_MAX
    try:
        while not found.done():
            if time.monotonic() > deadline:
                raise ClusterError(f"{name}: no put was acknowledged within {GAP_S_MAX:g} s")
            for endpoint in endpoints:
                task = asyncio.create_task(probe(endpoint))
                probes.add(task)
                task.add_done_callback(probes.discard)
            await asyncio.wait([found], timeout=INTERVAL_S)
        return found.result()
    finally:
        for task in list(probes):
            task.cancel()
        await asyncio.gather(*probes, return_exceptions=True)
