"""Clients that record a history while the members change."""

import asyncio

from concur.histories.record import Recorder
from concur.machines.kv import Get, Put
from concur.serve.client import AsyncClient


async def work(client: AsyncClient, recorder: Recorder, number: int, enough: asyncio.Event) -> None:
    """Put and get until `enough`; nothing may fail, only take its time."""
    count = 0
    with recorder.client():
        while not enough.is_set():
            key, count = f"k{count % 3}", count + 1
            value = f"{number}.{count}"
            with recorder.operation("put", key=key, value=value) as op:
                await client.propose(Put(key, value))
                op.ok(value)
            with recorder.operation("get", key=key) as op:
                op.ok(await client.read(Get(key)))
