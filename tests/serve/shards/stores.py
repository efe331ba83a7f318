"""Sharded stores whose real nodes share one event loop."""

from contextlib import asynccontextmanager

from concur import TwoPhaseCommit
from concur.serve import local
from concur.serve.client import AsyncClient
from tests.serve.named import Named
from tests.serve.sites import playing_on

play = playing_on("asyncio")
FAST = {"retry_s": 0.1, "raft__election_timeout_s": (0.05, 0.1), "raft__heartbeat_s": 0.02}
KEYS = tuple(f"k{number}" for number in range(12))


def named(folder, shards=2, replicas=1, parameters=(), **settings):
    names = local.node_names(TwoPhaseCommit(shards=shards), replicas)
    parameters = FAST | {"shards": shards} | dict(parameters)
    return Named(
        folder, names, "two-phase-commit", machine="transactions", parameters=parameters, **settings
    )


async def connect(cluster, **how):
    return await AsyncClient.connect(list(cluster.nodes.values()), **how)


@asynccontextmanager
async def store(folder, **settings):
    async with named(folder, **settings) as cluster:
        await cluster.start()
        async with await connect(cluster) as client:
            yield cluster, client


async def fill(transaction, value=10):
    for key in KEYS:
        transaction.put(key, value)


async def contents(client):
    return {key: value async for key, value in (await client.snapshot()).items()}
