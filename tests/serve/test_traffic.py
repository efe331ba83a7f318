"""Node processes with a memory limit survive their clients' traffic, and serve a small client."""

import asyncio
import sys
import time
from collections import Counter
from contextlib import suppress

import pytest
import redis

from tests.serve.etcd.wire import Failed
from tests.serve.traffic import CLIENTS, HOST, fill, limited_nodes, small_client, strain

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it needs Linux's RLIMIT_DATA")

DEADLINE_S = 120


async def until_filled(node):
    async with asyncio.timeout(DEADLINE_S):
        while node.process.poll() is None:
            with suppress(OSError, Failed):
                return await fill(node)
            await asyncio.sleep(0.2)
    pytest.fail(node.log.read_text())


@pytest.mark.parametrize(
    ("count", "clients", "seconds"),
    [(1, 2 * len(CLIENTS), 0), *[pytest.param(n, 80, 120, marks=pytest.mark.long) for n in (1, 3)]],
)
def test_no_node_exits_and_a_small_client_is_served_throughout(tmp_path, count, clients, seconds):
    completed, seed = Counter(), 1

    async def main(nodes):
        for node in nodes:
            await until_filled(node)
        until_s = time.monotonic() + seconds
        load = asyncio.gather(*[
            strain(nodes, number, seed, lambda: time.monotonic() < until_s, completed)
            for number in range(clients)
        ])  # fmt: skip
        async with asyncio.timeout(seconds + DEADLINE_S):
            _, *served = await asyncio.gather(load, *[small_client(n, load.done) for n in nodes])
        return served

    with limited_nodes(tmp_path, count, 512 << 20) as nodes:
        served = asyncio.run(main(nodes))
        assert [node.process.poll() for node in nodes] == [None] * count
    logs = "".join(node.log.read_text() for node in nodes)
    print(f"completed: {dict(completed)}; closed: {logs.count(': it held ')}")
    print(f"small rounds: {sum(map(len, served))}; longest: {max(map(max, served)):.2f} s")
    assert "MemoryError" not in logs
    assert "Traceback" not in logs
    assert completed.total() > clients // 2


@pytest.mark.parametrize("count", [40_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_default_redis_py_completes_a_pipeline_with_each_command_once(tmp_path, count):
    padding = b"x" * (20_000_000 // count)  # together more than the sockets can hold
    with limited_nodes(tmp_path, 1, 4 << 30) as (node,):
        asyncio.run(until_filled(node))
        with redis.Redis(HOST, node.redis) as client:
            pipeline = client.pipeline(transaction=False)
            for _ in range(count // 2):
                pipeline.incr("n").echo(padding * 2)
            assert pipeline.execute()[::2] == list(range(1, count // 2 + 1))
            assert client.get("n") == b"%d" % (count // 2)
