"""`concur up` serves redis-cli, and stays linearizable while its replicas get `kill -9`."""

import contextlib
import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.cli.test_process import CONCUR
from tests.cli.test_up import GENEROUS_S, Up, command, pids, up
from tests.processes import hear_ctrl_c
from tests.scale import scaled
from tests.serve.test_redis_clients import tool

pytestmark = pytest.mark.xdist_group("processes")

PROTOCOLS = ("zab", *(pytest.param(name, marks=pytest.mark.long) for name in ("epaxos", "craq")))
REPLICAS = ("r1", "r2", "r3")
ROUNDS = scaled(2, 20)


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + GENEROUS_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):  # the node is not listening yet
            if condition():
                return
        time.sleep(0.05)
    pytest.fail(f"{what}: not within {GENEROUS_S} s")


def redis_port(directory: Path, replica: str) -> int:
    config = (directory / replica / "node.toml").read_text()
    return int(re.findall(r'redis = "127.0.0.1:(\d+)"', config)[0])


def kill_and_await_restart(cluster: Up, directory: Path, replica: str, key: str) -> None:
    """Kill a replica, and return once its next process has acknowledged a write of `key`."""
    [pid] = [pid for pid in pids(directory) if f"/{replica}/node.toml".encode() in command(pid)]
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: pid not in pids(directory), f"{replica} exits")
    port = redis_port(directory, replica)
    wait_until(
        lambda: cluster.ask("SET", key, "kept", port=port) == b"+OK\r\n", f"{replica} serves"
    )
    assert cluster.ask("GET", key, port=port) == b"$4\r\nkept\r\n"


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_it_serves_redis_cli_and_stays_linearizable_under_kill_9(protocol, tmp_path):
    directory = tmp_path / "data"
    redis_cli = tool("redis-cli")
    with up(protocol, "--dir", str(directory)) as cluster:
        cli = [redis_cli, "-p", str(cluster.port)]
        assert subprocess.check_output([*cli, "SET", "a", "1"], timeout=GENEROUS_S) == b"OK\n"
        targets = [f"redis://127.0.0.1:{redis_port(directory, r)}" for r in REPLICAS]
        load = ["--connections", "6", "--keys", "20", "--seconds", "3600", "--warmup", "0"]
        bench = subprocess.Popen(
            [*CONCUR, "bench", *targets, *load, "--check", "--json"],
            stdout=subprocess.PIPE, preexec_fn=hear_ctrl_c,
        )  # fmt: skip
        try:
            wait_until(lambda: cluster.ask("DBSIZE") == b":21\r\n", "the load writes every key")
            keys = [f"round-{number}" for number in range(ROUNDS)]
            for number, key in enumerate(keys):
                kill_and_await_restart(cluster, directory, REPLICAS[number % len(REPLICAS)], key)
            bench.send_signal(signal.SIGINT)  # it then checks the history so far
            [row] = json.loads(bench.communicate(timeout=2 * GENEROUS_S)[0])["rows"]
        finally:
            bench.kill()
            bench.wait()
        assert (row["valid"], row["consistency"]) == (True, "linearizable"), row["reason"]
        assert row["operations_checked"] >= 20
        assert row["lost_connections"] >= 1
        kept = subprocess.check_output([*cli, "MGET", *keys], timeout=GENEROUS_S)
        assert kept == b"kept\n" * ROUNDS
        print(protocol, {name: row[name] for name in ("operations_checked", "lost_connections")})
