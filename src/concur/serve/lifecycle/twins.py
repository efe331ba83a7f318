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

if TYPE_CHECKING:
    from concur.serve.server import Server

ASK_S = 5.0


async def look_for_twins(server: "Server", seed: Seed) -> None:
    """Stop `server` if an earlier cluster from its backup runs on a node that it leaves out."""
    config, own = server.config, seed.cluster_id
    while nodes := left_out(seed.backup, config, server.nodes):
        for name, address in nodes.items():
            with suppress(NoAnswer):
                report = await ask(address, Question(), server.transport.client_tls)
                id = report.book.id  # it begins with the time of founding
                if report.cluster == config.cluster and seed_of(id) == seed_of(own) and id < own:
                    server.halt(WrongCluster(
                        f"{name} at {address} runs another cluster from the same backup, and the "
                        f"two share no later writes. To enter that one, {Remedy.REJOIN}. "
                        f"Otherwise, {Remedy.STOP_STRAY}"
                    ))  # fmt: skip
                    return
        await asyncio.sleep(ASK_S)
