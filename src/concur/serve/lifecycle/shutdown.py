"""Hand a node's work over before it stops."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from concur.parts.membership import TransferLeadership

if TYPE_CHECKING:
    from concur.serve.server import Server

POLL_S = 0.01
DRAIN_S_MAX = 1.0
"""Limit for each phase of a graceful shutdown: draining clients, and transferring leadership."""


async def drain(server: "Server") -> None:
    """Send one group's pending replies to its clients, then transfer its leadership."""
    for phase in (_finish_clients, _transfer_leadership):
        with suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_S_MAX):
                await phase(server)


async def _finish_clients(server: "Server") -> None:
    if gateway := server.redis or server.etcd:
        await gateway.finish()


async def _transfer_leadership(server: "Server") -> None:
    """Transfer leadership to a reachable member, if this node is the leader."""

    def reaches(id: str) -> bool:
        return any(link.id == id and link.state == "up" for link in server.transport.links)

    if server.leader != server.config.node or not server.handles(TransferLeadership):
        return
    if successor := next(filter(reaches, server.members), ""):
        done = server.hand_over(successor)
        while not done.done() and reaches(successor):  # it may be stopping too
            await asyncio.sleep(POLL_S)
