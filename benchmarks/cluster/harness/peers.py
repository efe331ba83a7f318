"""The peer servers: etcd, ZooKeeper, and a single Redis server as an unreplicated upper bound."""

import json
import shutil
from pathlib import Path

from benchmarks.cluster.harness.etcd_wire import EtcdWire
from benchmarks.cluster.harness.processes import NotInstalled, Process
from benchmarks.cluster.harness.system import HOST, System, http_get, send_raw
from benchmarks.cluster.harness.zookeeper_wire import ZooKeeperWire
from concur.serve.load.resp import RespWire
from concur.serve.local import free_ports


class Etcd(System):
    """Debian's etcd-server with its default timeouts. Every member syncs every put."""

    name = "etcd"
    about = "etcd, default settings (larger database quota); a put is KV.Put, a read KV.Range"
    wire = EtcdWire

    def require(self) -> None:
        if shutil.which("etcd") is None:
            raise NotInstalled("etcd not found; install Debian's etcd-server")

    def prepare(self) -> None:
        ports = free_ports(2 * self.replicas)
        self.endpoints = [(HOST, port) for port in ports[: self.replicas]]
        self.peers = [f"http://{HOST}:{port}" for port in ports[self.replicas :]]

    def spawn(self, index: int) -> Process:
        host, port = self.endpoints[index]
        client, peer = f"http://{host}:{port}", self.peers[index]
        cluster = ",".join(f"n{i}={url}" for i, url in enumerate(self.peers))
        command = [
            *self.launcher(index),
            "etcd", "--name", f"n{index}", "--data-dir", str(self.folder / f"n{index}"),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--initial-cluster", cluster, "--initial-cluster-state", "new",
            "--quota-backend-bytes", str(8 << 30), "--logger", "zap", "--log-level", "error",
        ]  # fmt: skip
        return Process(f"etcd {index}", command, self.folder / f"n{index}.log")

    def leader(self) -> int | None:
        for index, (_, port) in enumerate(self.endpoints):
            body = http_get(port, "/v3/maintenance/status", "{}")
            if body is not None:
                status = json.loads(body)
                if status.get("leader") == status["header"]["member_id"]:
                    return index
        return None


class ZooKeeper(System):
    """Debian's ZooKeeper with the timeouts of its sample configuration and forceSync (default)."""

    name = "zookeeper"
    about = "ZooKeeper, -Xmx1000m as in its start script; a put is setData, a read sync and getData"
    wire = ZooKeeperWire
    jar = Path("/usr/share/java/zookeeper.jar")

    def require(self) -> None:
        if not self.jar.exists():
            raise NotInstalled(f"{self.jar} not found; install Debian's zookeeper")
        if shutil.which("java") is None:
            raise NotInstalled("java not found; install a Java runtime")

    def prepare(self) -> None:
        ports = free_ports(3 * self.replicas)
        self.endpoints = [(HOST, port) for port in ports[: self.replicas]]
        members = [
            f"server.{i + 1}={HOST}:{ports[self.replicas + i]}:{ports[2 * self.replicas + i]}"
            for i in range(self.replicas)
        ]
        for index, (_, port) in enumerate(self.endpoints):
            folder = self.folder / f"n{index}"
            (folder / "data").mkdir(parents=True)
            (folder / "data" / "myid").write_text(f"{index + 1}\n")
            (folder / "log4j.properties").write_text(
                "log4j.rootLogger=WARN, CONSOLE\n"
                "log4j.appender.CONSOLE=org.apache.log4j.ConsoleAppender\n"
                "log4j.appender.CONSOLE.layout=org.apache.log4j.SimpleLayout\n"
            )
            lines = [
                "tickTime=2000", "initLimit=10", "syncLimit=5", f"dataDir={folder / 'data'}",
                f"clientPortAddress={HOST}", f"clientPort={port}", "maxClientCnxns=0",
                "admin.enableServer=false", *members,
            ]  # fmt: skip
            (folder / "zoo.cfg").write_text("\n".join(lines) + "\n")

    def spawn(self, index: int) -> Process:
        folder = self.folder / f"n{index}"
        command = [
            "java", "-Xmx1000m", "-cp", f"{folder}:{self.jar}",
            "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(folder / "zoo.cfg"),
        ]  # fmt: skip
        return Process(f"zookeeper {index}", command, folder / "log")

    def leader(self) -> int | None:
        for index, endpoint in enumerate(self.endpoints):
            if b"Mode: leader" in send_raw(endpoint, b"srvr"):
                return index
        return None


class Redis(System):
    """One redis-server that syncs before it replies. It has no replica to fail over to."""

    name = "redis"
    about = "one redis-server with appendfsync always: not replicated"
    wire = RespWire
    replicas = 1

    def require(self) -> None:
        if shutil.which("redis-server") is None:
            raise NotInstalled("redis-server not found; install Debian's redis-server")

    def prepare(self) -> None:
        self.endpoints = [(HOST, free_ports(1)[0])]

    def spawn(self, index: int) -> Process:
        command = [
            "redis-server", "--bind", HOST, "--port", str(self.endpoints[0][1]), "--save", "",
            "--dir", str(self.folder), "--appendonly", "yes", "--appendfsync", "always",
        ]  # fmt: skip
        return Process("redis", command, self.folder / "log")

    def leader(self) -> int | None:
        return 0 if send_raw(self.endpoints[0], b"PING\r\nQUIT\r\n").startswith(b"+PONG") else None
