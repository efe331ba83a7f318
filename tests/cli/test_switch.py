"""`concur admin switch` and the chain in `concur status`, on the stored cluster of a release."""

import tarfile
from pathlib import Path

import pytest
import redis

from tests.cli.clusters import up
from tests.cli.helpers import concur, concur_json, refused

pytestmark = pytest.mark.xdist_group("processes")
STORED = Path(__file__).parents[1] / "compat" / "data" / "cluster-virtual-log.tar.gz"


def test_a_stored_virtual_log_opens_and_switches(tmp_path):
    """It has k0 to k599 in the snapshot of its segment, more in the loglet's, the rest in a log."""
    with tarfile.open(STORED) as archive:
        archive.extractall(tmp_path, filter="data")
    where = "--dir", str(tmp_path / "data")
    with up("virtual-log", *where, "--port", "0") as cluster:
        shown = concur("status", *where).stdout
        assert ", active, from position " in shown
        assert "multi-paxos:batch_max=8 on r1, r2, r3 (an operator ordered it)" in shown

        assert "'paxos' cannot be a loglet" in refused("admin", "switch", "paxos", *where)
        assert "zab.reads" in refused("admin", "switch", "zab", "-p", "reads=lease", *where)
        assert "expected NAME=VALUE" in refused("admin", "switch", "zab", "-p", "reads", *where)

        done = concur("admin", "switch", "raft", "-p", "reads=log", "--leader", "r3", *where)
        assert done.stdout == "r1: the cluster runs raft:reads=log\n"
        last = concur_json("status", *where)["nodes"][2]["chain"][-1]
        assert (last["number"], last["loglet"], last["leader"]) == (6, "raft:reads=log", "r3")
        with redis.Redis("127.0.0.1", cluster.port) as client:
            values = client.mget([f"k{i}" for i in range(1000)])
        assert values == [b"v%d" % i for i in range(1000)]
