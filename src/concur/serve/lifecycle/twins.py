"""Find a second cluster that was restored from the same backup, under the same name.

Two groups of nodes whose configurations do not list each other can each found one, at different
times. They never dial each other, so each asks the old cluster's other addresses.
"""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from concur.serve.backup.seed import Seed, left_out
from concur.serve.cluster_id import seed_of
from concur.serve.description import Question, ask
from concur.serve.lifecycle.remedies import Remedy, WrongCluster
from concur.serve.net.query import NoAnswer
from concur.serve.system.environment import env

if TYPE_CHECKING:
    from concur.serve.server import Server

ASK_S = 5.0
YOUNG_S = 600
"""A cluster this young stops. An older one only alarms, since its twin may be abandoned."""


async def look_for_twins(server: "Server", seed: Seed, alarms: dict[str, str]) -> None:
    """Report any earlier cluster from this one's backup, on the nodes that this one leaves out."""
    config, own = server.config, seed.cluster_id
    while nodes := left_out(seed.backup, config, server.nodes):
        for name, address in nodes.items():
            id = ""
            with suppress(NoAnswer):
                report = await ask(address, Question(), server.transport.client_tls)
                id = report.book.id if report.cluster == config.cluster else ""
            alarms.pop(name, None)
            if seed_of(id) == seed_of(own) and id < own:  # it begins with the time of founding
                alarms[name] = (
                    f"{name} at {address} runs another cluster from the same backup, and the two "
                    f"share no later writes; {Remedy.STOP_STRAY}"
                )
                if env.wall_s() < seed.founded_ms / 1000 + YOUNG_S:
                    server.halt(WrongCluster(f"{alarms[name]}, and restart this node"))
                    return
        await asyncio.sleep(ASK_S)
    alarms.clear()
