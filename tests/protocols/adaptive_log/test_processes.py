"""Real processes behind the delays of `concur up --network`, whose voters follow the clients."""

import asyncio
import re
import time
from itertools import count

import pytest
import redis.asyncio as redis
from msgspec.structs import replace

from concur.cli.cluster.up import _delays, _placed
from concur.histories import History, check
from concur.machines import KeyValue
from concur.machines.kv import Get, Put
from concur.protocols.adaptive_log import AdaptiveLog
from concur.serve import local
from concur.serve.client import AsyncClient
from concur.serve.local.delays import client_name
from concur.serve.server import Server
from tests.cli.helpers import concur

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("processes")]

REGIONS = "virginia", "ohio", "oregon", "tokyo", "seoul", "singapore"
KV = KeyValue()


def on_cluster(root, machine, scenario):
    protocol = AdaptiveLog(survive="region", arms=("raft",), epoch_s=1.0, deadline_s=30.0)
    protocol = protocol.located({f"r{at}": region for at, region in enumerate(REGIONS, 1)})
    nodes = local.make(root, protocol, 3, machine, 0, 3, [], False, False)

    async def run():
        network = _placed("aws-15", False, ",".join(REGIONS), None, len(REGIONS))
        cluster = local.Cluster(nodes, print, _delays(nodes[0], network, print))
        try:
            await cluster.start()
            await cluster.ready()
            await asyncio.wait_for(scenario(nodes), 180)
        finally:
            await cluster.stop()

    asyncio.run(run())


async def command(root, *words):
    done = await asyncio.to_thread(concur, *words, "--dir", str(root))
    assert done.exit_code == 0 or words == ("status",), done.output  # a node may be switching
    return done.stdout


def test_the_voters_follow_the_clients_and_no_request_fails(tmp_path):
    root, history, numbers = tmp_path / "data", History(KV.name), count(1)

    async def work(client, process, stop):
        while not stop.is_set():
            number = next(numbers)
            order = Get(f"k{number % 5}") if number % 2 else Put(f"k{number % 5}", number)
            op = history.invoke(process, *KV.event(order), time.monotonic_ns())
            result = await (client.read if number % 2 else client.propose)(order)
            history.complete(op, *KV.completion(order, result)[:2], time.monotonic_ns())

    async def load_until(region, shown):
        stop = asyncio.Event()
        client = await AsyncClient.connect(root, name=client_name(region))
        async with client, asyncio.TaskGroup() as group:
            for process in range(4):
                group.create_task(work(client, process, stop))
            while not re.search(shown, await command(root, "status")):
                await asyncio.sleep(1)
            stop.set()

    async def scenario(nodes):
        gain = r"; gain predicted \d+%, measured \d+%"
        await load_until("tokyo", rf"chose segment \d+: raft on .*r4, r5.* led by r4{gain}")
        await load_until("virginia", rf"chose segment \d+: raft on r1, r2.* led by r1{gain}")
        await command(root, "admin", "switch", "zab")
        assert "concur admin switch auto releases it" in await command(root, "status")
        assert "the learner chooses again" in await command(root, "admin", "switch", "auto")
        assert "releases it" not in await command(root, "status")

    on_cluster(root, "kv", scenario)
    assert check(history).valid is True


def test_a_node_that_loses_its_vote_tells_subscribers_and_keeps_serving_pops(tmp_path):
    root = tmp_path / "data"

    async def scenario(nodes):
        old, new = (redis.Redis.from_url(f"redis://{nodes[i].listen.redis}") for i in (2, 0))
        async with old, new, old.pubsub() as subscriber:
            await subscriber.subscribe("news")
            await subscriber.get_message(timeout=None)
            pop = asyncio.create_task(old.blpop(["jobs"]))
            await command(root, "admin", "members", "r1,r2,r4")
            for words, why in (
                (("remove", "r4"), "would not meet survive=region; first replace it"),
                (("add", "r7", "127.0.0.1:1"), "needs the region of r7"),
                (("switch", "atuo"), "native-loglet, craq, auto"),
            ):
                done = await asyncio.to_thread(concur, "admin", *words, "--dir", str(root))
                assert done.exit_code
                assert why in " ".join(done.output.split())
            for _ in range(8):
                length = await old.rpush("long", *range(9000))
            assert length == 72_000
            await new.rpush("jobs", "one")
            assert tuple(await pop) == (b"jobs", b"one")
            with pytest.raises(redis.RedisError, match=r"no voter|closed|reset"):
                await subscriber.get_message(timeout=None)

    on_cluster(root, "redis", scenario)


def test_a_voter_is_replaced_by_a_new_node_in_its_region(tmp_path):
    root, regions = tmp_path / "data", ("r1=a", "r2=b", "r3=c", "r4=c")
    protocol = AdaptiveLog(survive="region", arms=("raft",), regions=regions)
    nodes = local.make(root, protocol, 3, "kv", 0, 0, [], False, False)
    address = f"127.0.0.1:{local.free_ports(1)[0]}"
    new = replace(
        nodes[0], node="r4", nodes={"r4": address}, base=str(tmp_path / "r4"), members=None,
        join=(nodes[0].nodes["r1"],), bootstrap=False, listen=type(nodes[0].listen)(),
    )  # fmt: skip

    async def run():
        cluster, server = local.Cluster(nodes, print), Server(new)
        try:
            await cluster.start()
            await cluster.ready()
            assert "added as a spare" in await command(root, "admin", "add", "r4", address)
            await server.start()
            while server.status()["joining"]:
                await asyncio.sleep(0.1)
            await command(root, "admin", "members", "r1,r2,r4")
            assert "r3 is removed" in await command(root, "admin", "remove", "r3")
        finally:
            await server.stop()
            await cluster.stop()

    asyncio.run(asyncio.wait_for(run(), 180))
