"""The time by which keys expire: this node's clock, unless that is ahead of most nodes'.

Any gateway may put its time into the log, where it deletes the keys of all clients. So the nodes
tell each other the time, and one whose clock has run ahead uses theirs.
"""

import asyncio
from typing import TYPE_CHECKING

from concur.messages import Count, decode, encode
from concur.serve.service import Service
from concur.serve.system.environment import env

if TYPE_CHECKING:
    from concur.serve.server import Server

SEND_S = 1.0
AHEAD_MS_MAX = 2000
"""How far a clock may be ahead of the nodes' median, which includes the delay of a message."""


class Clock(Service):
    """One group's view of its nodes' clocks."""

    route = "/clock"

    def __init__(self, server: "Server") -> None:
        super().__init__(server)
        self._offsets_ms: dict[str, int] = {}  # of each node's clock from this host's uptime
        self._offset_ms_max: int | None = None

    def now_ms(self) -> int:
        """Return the Unix time in milliseconds."""
        now_ms, most_ms = env.wall_ns() // 1_000_000, self._offset_ms_max
        return now_ms if most_ms is None else min(now_ms, env.uptime_ns() // 1_000_000 + most_ms)

    def start(self) -> None:
        self.server.spawn(self._run())

    def link_up(self, peer: str) -> None:
        server = self.server
        if peer in server.nodes and server.transport.reaches(peer):
            route, now_ms = server.config.group + self.route, max(env.wall_ns() // 1_000_000, 0)
            server.transport.send(route, server.config.node, peer, "", encode(now_ms))
            server.transport.flush()

    def receive(self, source: str, data: bytes) -> None:
        if source in self.server.nodes:
            self._offsets_ms[source] = decode(data, Count) - env.uptime_ns() // 1_000_000
            self._update()

    def warnings(self) -> list[str]:
        ahead_s = (env.wall_ns() // 1_000_000 - self.now_ms()) // 1000
        warning = f"the clock of {self.server.config.node} is over {ahead_s} s ahead of its peers'"
        return [warning] if ahead_s > 0 else []

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(SEND_S)
            self._update()
            for peer in self.server.nodes:
                self.link_up(peer)

    def _update(self) -> None:
        server = self.server
        linked = filter(server.transport.reaches, server.nodes.keys() & self._offsets_ms.keys())
        own_ms = (env.wall_ns() - env.uptime_ns()) // 1_000_000
        offsets_ms = sorted([own_ms, *(self._offsets_ms[peer] for peer in linked)])
        middle = len(server.nodes) // 2  # it takes a majority to overrule a clock
        known = 0 < middle < len(offsets_ms)
        self._offset_ms_max = offsets_ms[middle] + AHEAD_MS_MAX if known else None
