"""The time by which keys expire: this node's clock, unless most voters' clocks contradict it.

Any gateway may put its time into the log, where it deletes the keys of all clients. So the nodes
tell each other the time, and one whose clock is wrong uses the latest time that a majority has
reached. A node that has just started submits nothing until it has compared its clock.

Without a majority the time may be *disputed*. Keys then expire by the earliest clock, since that
loses nothing, and no new expiry can be set, since it would pass at once if that clock is wrong.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from concur.effects import Definite
from concur.messages import Count, decode, encode
from concur.parts.parameters import LogProtocol
from concur.serve.batch_pacer import Done
from concur.serve.direct import DISPUTED, Standing
from concur.serve.service import Service
from concur.serve.submission import Submit
from concur.serve.system.environment import env

if TYPE_CHECKING:
    from concur.serve.server import Server

SEND_S = 1.0
ERROR_MS_MAX = 2000
"""How far a clock may be from the nodes' time, which includes the delay of a message."""
DISPUTE_MS = 60_000
"""Clocks that differ by less only make a TTL that much shorter or longer."""
SETTLE_S = 1.5
"""How long a starting node waits for a majority that agrees, once it has reached a voter. Peers
redial every second, and those of earlier releases never tell the time.
"""


class Clock(Service):
    """One group's view of its nodes' clocks."""

    route = "/clock"

    def __init__(self, server: "Server") -> None:
        super().__init__(server)
        self.settled = asyncio.Event()
        """Set once this process has compared its clock with as many others as it can."""
        # Of each node's clock from this host's uptime, so an offset outlasts its link.
        self._offsets_ms: dict[str, int] = {}
        self._agreed_ms: int | None = None
        self.disputed = False

    def standing(self) -> Standing:
        """Return how far `now_ms` can be trusted."""
        return "unknown" if not self.settled.is_set() else "disputed" if self.disputed else "agreed"

    def now_ms(self) -> int:
        """Return the Unix time in milliseconds."""
        now_ms = env.wall_ns() // 1_000_000
        if self._agreed_ms is None:
            return now_ms
        agreed_ms = env.uptime_ns() // 1_000_000 + self._agreed_ms
        return now_ms if abs(now_ms - agreed_ms) <= ERROR_MS_MAX else agreed_ms

    def guard(self, submit: Submit, has_time: Callable[[bytes], bool]) -> Submit:
        """Return a `submit` that waits until `settled`, and rejects batches with a wrong time."""

        async def hold(batch: bytes, done: Done, error_ms: int) -> None:
            with suppress(TimeoutError):
                deadline_s = getattr(self.server.protocol, "deadline_s", LogProtocol.deadline_s)
                async with asyncio.timeout(deadline_s):
                    await self.settled.wait()
            if not self.settled.is_set():
                done(Definite("this node has not reached a voter since it started"))
            elif abs(self._error_ms() - error_ms) > ERROR_MS_MAX // 2 and has_time(batch):
                done(Definite("this node's clock differs from its peers'"))
            else:
                guarded(batch, done)

        def guarded(batch: bytes, done: Done) -> None:
            if not self.settled.is_set():
                self.server.spawn(hold(batch, done, self._error_ms()))
            elif self.disputed and has_time(batch):
                self.server.host.loop.call_soon(done, Definite(DISPUTED))
            else:
                submit(batch, done)

        return guarded

    def start(self) -> None:
        self.server.spawn(self._run())

    def link_up(self, peer: str) -> None:
        server = self.server
        if peer in server.nodes and server.transport.reaches(peer):
            route, now_ms = server.config.group + self.route, max(env.wall_ns() // 1_000_000, 0)
            server.transport.send(route, server.config.node, peer, "", encode(now_ms))
            server.transport.flush()
            if not self.settled.is_set() and peer in self._voters():
                server.host.loop.call_later(SETTLE_S, self.settled.set)

    def receive(self, source: str, data: bytes) -> None:
        if source in self.server.nodes:
            self._offsets_ms[source] = decode(data, Count) - env.uptime_ns() // 1_000_000
            self._update()

    def warnings(self) -> list[str]:
        if self.disputed or not (error_ms := self._error_ms()):
            return []
        node, side = self.server.config.node, "ahead of" if error_ms > 0 else "behind"
        return [f"the clock of {node} is over {abs(error_ms) // 1000} s {side} its peers'"]

    def alarms(self) -> list[str]:
        return [DISPUTED] if self.disputed else []

    def _error_ms(self) -> int:
        """Return how far this host's clock is ahead of the time in use; 0 if it is that time."""
        error_ms = env.wall_ns() // 1_000_000 - self.now_ms()
        return error_ms if abs(error_ms) > ERROR_MS_MAX // 2 else 0

    async def _run(self) -> None:
        while True:
            self._update()
            await asyncio.sleep(SEND_S)
            for peer in self.server.nodes:
                self.link_up(peer)

    def _voters(self) -> tuple[str, ...]:
        server = self.server
        slot = server.host.slots.get(server.config.node)
        return (slot and slot.node.began and server.members) or server.topology.members

    def _update(self) -> None:
        voters = self._voters()
        own = {self.server.config.node: (env.wall_ns() - env.uptime_ns()) // 1_000_000}
        known = sorted(ms for node, ms in (self._offsets_ms | own).items() if node in voters)
        majority = len(voters) // 2 + 1
        agreed_ms = min(known[-majority:], default=0)
        self._agreed_ms = agreed_ms if self._offsets_ms.keys() & voters else None
        # One wrong clock decides the time only if it is the earliest, and no other is near it.
        self.disputed = 1 < len(known) <= majority and known[1] - known[0] > DISPUTE_MS
        if sum(abs(each - agreed_ms) <= ERROR_MS_MAX for each in known) >= majority:
            self.settled.set()
