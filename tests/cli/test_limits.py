"""`concur admin limits` prints and changes the limits of the coordination store."""

import asyncio

import pytest

from concur.errors import CommandRefused
from concur.machines.coordination import Put
from concur.serve.client import AsyncClient
from tests.cli.helpers import concur, concur_json, refused
from tests.serve.memory import GENEROUS_S
from tests.serve.ops.endpoints import ask, bearer
from tests.serve.servers import nodes

pytestmark = pytest.mark.long


def test_limits_change_one_by_one_and_outlast_a_restart(tmp_path):
    limits = "admin", "limits", "--dir", str(tmp_path / "cluster")

    async def main():
        async with nodes(tmp_path, machine="coordination") as cluster:
            await cluster.leader()
            done = await asyncio.to_thread(concur, *limits)
            assert "600 s, up to 600,000 revisions or 640 MiB, and the store 2,048 M" in done.stdout
            await asyncio.to_thread(concur_json, *limits, "--store-mib", "1")
            async with await AsyncClient.connect(tmp_path / "cluster") as client:
                with pytest.raises(CommandRefused, match="database space exceeded"):
                    await client.propose(Put(b"large", bytes(1 << 20)))
        async with nodes(tmp_path, machine="coordination") as cluster:
            await cluster.leader()
            changes = "--history-revisions", "7", "--history-mib", "2"
            (row,) = (await asyncio.to_thread(concur_json, *limits, *changes))["nodes"]
            assert row["history_revisions"] == 7
            assert (row["history_bytes"], row["store_bytes"]) == (2 << 20, 1 << 20)

            address = cluster.servers["r1"].addresses["admin"]
            token = (tmp_path / "cluster/r1/storage/admin-token").read_text().strip()
            assert (await ask(address, "POST /limits"))[0] == 401
            for query in ("keys=1", *(f"store_bytes={n}" for n in ("", 0, -1, "1e9", 1 << 63))):
                assert (await ask(address, f"POST /limits?{query}", bearer(token)))[0] == 400

    asyncio.run(asyncio.wait_for(main(), GENEROUS_S))


def test_a_limit_of_zero_and_a_machine_without_a_store_are_rejected(tmp_path):
    limits = "admin", "limits", "--dir", str(tmp_path / "cluster")
    assert "--store-mib: 0, expected" in refused(*limits, "--store-mib", "0")

    async def main():
        async with nodes(tmp_path, replicas=1):
            assert "the machine is kv, expected" in await asyncio.to_thread(refused, *limits)

    asyncio.run(asyncio.wait_for(main(), GENEROUS_S))
