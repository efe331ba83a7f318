"""Divergence detection with real processes, each under its own hash seed, at the real interval."""

import json
import os
import subprocess

import pytest

from concur.machines import redis as m
from concur.protocols.raft import Raft
from concur.serve.client import Client
from concur.serve.local import make
from tests.cli.helpers import concur
from tests.machines.redis_helpers import EVERY_KIND
from tests.polling import until
from tests.processes import CONCUR
from tests.serve.replica.tampering import tamper

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("processes")]


def test_a_changed_snapshot_is_reported_within_a_minute_and_the_node_recovers(tmp_path):
    root, running = tmp_path / "cluster", {}
    make(root, Raft(snapshot_every=5), 3, "redis", 0)

    def start(name):
        command = [*CONCUR, "serve", "--config", str(root / name / "node.toml")]
        environment = os.environ | {"PYTHONHASHSEED": name[1:]}
        running[name] = subprocess.Popen(command, env=environment)

    def status(*flags):
        return concur("status", "--dir", str(root), *flags)

    def agreed():
        nodes = json.loads(status("--json").stdout)["nodes"]
        return all(node.get("comparison", {}).get("agreed_at_s") for node in nodes)

    try:
        for name in ("r1", "r2", "r3"):
            start(name)
        until(lambda: status().exit_code == 0)
        with Client(root) as client:
            for command in (m.Set(b"k", b"needle-0"), *EVERY_KIND):
                client.propose(command)
        until(agreed)
        running["r3"].terminate()
        running["r3"].wait()
        tamper(root / "r3" / "storage")
        start("r3")
        assert running["r3"].wait(60) == 1
        until(lambda: "states differ: r1 and r3; r2 and r3" in status().output)

        start("r3")
        until(lambda: agreed() and status().exit_code == 0)
        kept = (path for path in (root / "r3" / "storage").rglob("*") if path.is_file())
        assert any(b"needle-1" in path.read_bytes() for path in kept)
    finally:
        for process in running.values():
            process.kill()
            process.wait()
