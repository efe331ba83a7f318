"""Files and cluster storage written by a release keep opening. Never regenerate `data/`."""

import re
import socket
import tarfile
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis

from tests.cli.helpers import concur
from tests.cli.test_up import up

DATA = Path(__file__).with_name("data")


def test_a_certificate_still_proves_its_history():
    certificate = ("--verify-certificate", str(DATA / "certificate.json"))
    done = concur("check", str(DATA / "history.jsonl"), "--model", "kv", *certificate)
    assert done.exit_code == 0, done.output


def test_a_trace_is_still_drawn(tmp_path):
    concur("replay", str(DATA / "raft.trace"), "--diagram", str(tmp_path / "run.svg"))
    assert "AppendEntries" in (tmp_path / "run.svg").read_text()


def test_a_counterexample_is_still_replayed():
    done = concur("replay", str(DATA / "counterexample.json"))
    assert done.exit_code == 0, done.output
    assert "BROKEN agreement" in done.stdout


def free_ports(count):
    with ExitStack() as stack:
        held = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [listener.getsockname()[1] for listener in held]


def set_keys(file, values):
    text = file.read_text()
    for key, value in values.items():
        text = re.sub(rf"(?m)^{key} = .*$", f"{key} = {value}", text)
    file.write_text(text)


@pytest.mark.xdist_group("processes")
@pytest.mark.parametrize("protocol", ["raft", "multi-paxos"])
def test_cluster_storage_opens_whole(protocol, tmp_path):
    """The stored nodes hold k0 to k699 in a snapshot, and k700 to k999 in the journal."""
    with tarfile.open(DATA / f"cluster-{protocol}.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    directory, nodes, ports = tmp_path / "data", ("r1", "r2", "r3"), free_ports(9)
    gateways, admins, peers = ports[:3], ports[3:6], dict(zip(nodes, ports[6:], strict=True))
    for node, gateway, admin in zip(nodes, gateways, admins, strict=True):
        listeners = {**peers, "redis": gateway, "admin": admin}
        addresses = {key: f'"127.0.0.1:{port}"' for key, port in listeners.items()}
        set_keys(directory / node / "node.toml", addresses)
    set_keys(directory / "cluster.toml", {"ports": gateways})

    with up(protocol, "--dir", str(directory)):
        for port in gateways:
            with redis.Redis("127.0.0.1", port) as client:
                values = client.mget([f"k{i}" for i in range(1000)])
            assert values == [b"v%d" % i for i in range(1000)]
