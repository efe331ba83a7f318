"""The stores under the queues: Concur's Raft, and a Redis primary with a replica."""

from pathlib import Path
from typing import Any

import redis

from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.peers import Redis
from benchmarks.cluster.harness.processes import Process, wait_for
from benchmarks.cluster.harness.system import HOST, START_S_MAX, send_raw
from concur.serve.load.drive import Address
from concur.serve.local import free_ports


class RaftCluster(ConcurSystem):
    """Three Raft nodes. Clients of a killed node wait until it is restarted."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, "raft")

    def start(self) -> None:
        super().start()
        indexes = range(self.replicas)  # a worker of RQ exits if its node is not yet listening
        wait_for("all nodes", lambda: all(map(self.serves_read, indexes)), START_S_MAX, self.nodes)

    def fail_over(self) -> int:
        """Kill the leader and restart it once another leads. Return its script retries."""
        leader = self.wait_for_leader()
        retries = script_retries(self.endpoints[leader])
        self.nodes[leader].kill()
        self.wait_for_leader()
        self.restart(leader)
        wait_for("the restart", lambda: self.serves_read(leader), START_S_MAX, self.nodes)
        return retries


class RedisPair(Redis):
    """A primary and a replica that both sync every write. The primary's port is the endpoint."""

    name = "redis"
    about = "a redis-server primary and an asynchronous replica, both with appendfsync always"
    replicas = 2
    primary = 0

    def prepare(self) -> None:
        self.port, self.replica_port = free_ports(2)
        self.endpoints = [(HOST, self.port)]

    def spawn(self, index: int) -> Process:
        folder = self.folder / f"r{index}"
        folder.mkdir(exist_ok=True)
        command = [
            "redis-server", "--bind", HOST, "--save", "", "--dir", str(folder),
            "--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0",
        ]  # fmt: skip
        if index == self.primary:
            command += ["--port", str(self.port)]
        else:
            command += ["--port", str(self.replica_port), "--replicaof", HOST, str(self.port)]
        return Process(f"redis {index}", command, folder / "log")

    def leader(self) -> int | None:
        """Return the primary once the replica has acknowledged a write."""
        replies = send_raw(self.endpoints[0], b"SET - -\r\nWAIT 1 500\r\nQUIT\r\n")
        return self.primary if replies.startswith(b"+OK\r\n:1\r\n") else None

    def fail_over(self) -> int:
        """Kill the primary, give its role and port to the replica, and restart it as a replica."""
        killed, self.primary = self.primary, 1 - self.primary
        self.nodes[killed].kill()
        promote = b"REPLICAOF NO ONE\r\nCONFIG SET port %d\r\nQUIT\r\n" % self.port

        def promoted() -> bool:  # a child of the primary may hold the port for a moment
            return send_raw((HOST, self.replica_port), promote) == b"+OK\r\n" * 3 or bool(
                send_raw(self.endpoints[0], b"QUIT\r\n")
            )

        wait_for("the promotion", promoted, START_S_MAX, [self.nodes[self.primary]])
        self.restart(killed)
        self.wait_for_leader()
        return 0


Store = RaftCluster | RedisPair
STORES: dict[str, type[Store]] = {"raft": RaftCluster, "redis": RedisPair}


def script_retries(address: Address) -> int:
    """Return how often a node has evaluated a script again after a conflict."""
    with redis.Redis(*address) as client:
        info: Any = client.info()
    return int(info.get("total_script_retries", 0))


def keys_that_mention(address: Address, names: list[str]) -> dict[str, list[str]]:
    """Return, for each job name, the keys whose name or contents include it."""
    reads = {
        b"string": "GET", b"hash": "HGETALL", b"list": "LRANGE 0 -1", b"set": "SMEMBERS",
        b"zset": "ZRANGE 0 -1", b"stream": "XRANGE - +", b"none": "EXISTS",
    }  # fmt: skip
    found: dict[str, list[str]] = {name: [] for name in names}
    client: Any = redis.Redis(*address)
    with client:
        for key in set(client.scan_iter(count=1000)) if names else ():
            command, *arguments = reads[client.type(key)].split()
            text = repr((key, client.execute_command(command, key, *arguments)))
            for name in names:
                if name in text:
                    found[name].append(key.decode())
    return found
