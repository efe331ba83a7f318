"""The time by which keys expire: this node's clock, unless most voters' clocks contradict it.

Any gateway may put its time into the log, where it deletes the keys of all clients. So the nodes
tell each other the time, and one whose clock is wrong uses the latest time that a majority has
reached. Without a majority it uses the earliest that it knows, since a key that expires late loses
nothing. A node that has just started submits nothing until it has compared its clock.
"""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from concur.effects import Definite
from concur.messages import Count, decode, encode
from concur.parts.parameters import LogProtocol
from concur.serve.batch_pacer import Done
from concur.serve.service import Service
from concur.serve.submission import Submit
from concur.serve.system.environment import env

if TYPE_CHECKING:
    from concur.serve.server import Server

SEND_S = 1.0
ERROR_MS_MAX = 2000
"""How far a clock may be from the nodes' time, which includes the delay of a message."""
SETTLE_S = 1.5
"""How long a starting node waits for a majority that agrees, once it has a peer. Peers redial every
second, and those of earlier releases never tell the time.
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
        self._disputed = False

    def now_ms(self) -> int:
        """Return the Unix time in milliseconds."""
        now_ms = env.wall_ns() // 1_000_000
        if self._agreed_ms is None:
            return now_ms
        agreed_ms = env.uptime_ns() // 1_000_000 + self._agreed_ms
        return now_ms if abs(now_ms - agreed_ms) <= ERROR_MS_MAX else agreed_ms

    def once_settled(self, submit: Submit) -> Submit:
        """Return a `submit` that holds batches, which may carry the time, until `settled`."""

        async def hold(batch: bytes, done: Done, error_ms: int) -> None:
            with suppress(TimeoutError):
                deadline_s = getattr(self.server.protocol, "deadline_s", LogProtocol.deadline_s)
                async with asyncio.timeout(deadline_s):
                    await self.settled.wait()
            if not self.settled.is_set():
                done(Definite("this node has not reached any other since it started"))
            elif abs(self._error_ms() - error_ms) > ERROR_MS_MAX // 2:
                done(Definite("this node's clock is wrong; it now uses the time of its peers"))
            else:
                submit(batch, done)

        def guarded(batch: bytes, done: Done) -> None:
            if self.settled.is_set():
                submit(batch, done)
            else:
                self.server.spawn(hold(batch, done, self._error_ms()))

        return guarded

    def start(self) -> None:
        self.server.spawn(self._run())

    def link_up(self, peer: str) -> None:
        server = self.server
        if peer in server.nodes and server.transport.reaches(peer):
            route, now_ms = server.config.group + self.route, max(env.wall_ns() // 1_000_000, 0)
            server.transport.send(route, server.config.node, peer, "", encode(now_ms))
            server.transport.flush()
            if not self.settled.is_set():
                server.host.loop.call_later(SETTLE_S, self.settled.set)

    def receive(self, source: str, data: bytes) -> None:
        if source in self.server.nodes:
            self._offsets_ms[source] = decode(data, Count) - env.uptime_ns() // 1_000_000
            if self.server.config.node in self.server.host.slots:
                self._update()

    def warnings(self) -> list[str]:
        if not (error_ms := self._error_ms()):
            return []
        side = "ahead of" if error_ms > 0 else "behind"
        others = "another node's, and no majority agrees" if self._disputed else "its peers'"
        node, error_s = self.server.config.node, abs(error_ms) // 1000
        return [f"the clock of {node} is over {error_s} s {side} {others}"]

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

    def _update(self) -> None:
        server = self.server
        voters = (server.replica.began and server.members) or tuple(server.nodes)
        own = {server.config.node: (env.wall_ns() - env.uptime_ns()) // 1_000_000}
        known = [offset for node, offset in (self._offsets_ms | own).items() if node in voters]
        majority = len(voters) // 2 + 1
        agreed_ms = min(sorted(known)[-majority:], default=0)
        self._agreed_ms = agreed_ms if self._offsets_ms.keys() & voters else None
        self._disputed = sum(abs(each - agreed_ms) <= ERROR_MS_MAX for each in known) < majority
        if not self._disputed:
            self.settled.set()
