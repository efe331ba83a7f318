"""A stopped node's ports are unused, but no other node may take them."""

import asyncio
import itertools
import shutil

import pytest

from concur.processes import ports
from concur.protocols.raft import Raft
from concur.serve.local import directory
from concur.serve.local.delays import Delays
from concur.simulate.networks import network


@pytest.fixture
def stopped(tmp_path, monkeypatch):
    """Create a cluster, and offer the ports of its first node before any others."""
    configs = directory.make(tmp_path, Raft(), 3, "redis", 0)
    candidates = itertools.chain(directory.ports_of(configs[:1]), ports._candidate_ports())
    monkeypatch.setattr(ports, "_candidate_ports", lambda: candidates)
    return configs


def test_wiped_nodes_keep_their_client_ports_and_take_none_of_a_peer(stopped, tmp_path):
    for name in ("r2", "r3"):
        shutil.rmtree(tmp_path / name)
    configs = directory.make(tmp_path, Raft(), 3, "redis", 0)
    assert [each.listen.redis for each in configs] == [each.listen.redis for each in stopped]
    assert len(directory.ports_of(configs)) == 9


def test_nodes_behind_delays_take_no_port_of_a_peer(stopped):
    async def start():
        delays = Delays(network("lan"), {}, {})
        await delays.start(stopped)
        await delays.stop()
        return set(delays.behind.values())

    taken = {f"127.0.0.1:{port}" for port in directory.ports_of(stopped)}
    assert len(asyncio.run(start()) - taken) == 3
