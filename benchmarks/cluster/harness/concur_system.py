"""Concur as a system under test.

Runs the same processes as `concur up`, but starts them individually so that each can be pinned,
measured and killed.
"""

import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from benchmarks.cluster.harness.processes import Process
from benchmarks.cluster.harness.system import System, http_get, send_raw
from concur.protocols import protocol
from concur.serve import local
from concur.serve.config import NodeConfig
from concur.serve.load.resp import RespWire
from concur.serve.load.wire import Wire
from concur.serve.net.addresses import split_address


class ConcurSystem(System):
    """A cluster of the named protocol, with the settings of `concur up` and the `redis` machine."""

    wire: Callable[[], Wire] = RespWire
    module = "concur.cli"
    configs: list[NodeConfig]

    def __init__(self, folder: Path, name: str, **parameters: str) -> None:
        super().__init__(folder)
        self.name = "-".join([name, *parameters.values()])
        self.protocol, self.named = protocol(name)(**parameters), tuple(parameters)
        self.replicas = 1 if name == "unreplicated" else 3
        alone = ": not replicated" if self.replicas == 1 else ""
        self.about = f"concur serve, protocol {name}, with the settings of concur up{alone}"

    def require(self) -> None:
        pass

    def prepare(self) -> None:
        self.configs = local.make(
            self.folder, self.protocol, self.replicas, "redis", 0, named=self.named
        )
        self.about += f" ({self.configs[0].parameters})"
        where = [split_address(config.listen.redis, "redis") for config in self.configs]
        self.endpoints = [(host, port) for host, port in where]

    def spawn(self, index: int) -> Process:
        folder = self.folder / self.configs[index].node
        command = [
            sys.executable, "-m", self.module, "serve", "--config", str(folder / "node.toml"),
        ]  # fmt: skip
        return Process(f"{self.name} {self.configs[index].node}", command, folder / "log")

    def statuses(self) -> list[dict[str, Any]]:
        """Return the `/status` document of every node that responds."""
        ports = [split_address(config.listen.admin, "admin")[1] for config in self.configs]
        bodies = [http_get(port, "/status") for port in ports]
        return [json.loads(one) for one in bodies if one is not None]

    def layers(self) -> list[dict[str, float]]:
        return [status["cpu_s"] for status in self.statuses()]

    def counter(self, name: str) -> int:
        """Return the sum of an observation counter over the running nodes, since they started."""
        return sum(status["counters"].get(name, 0) for status in self.statuses())

    def log_lines(self, *words: str) -> list[str]:
        """Return the nodes' log lines that contain any of `words`, in time order."""
        logs = [(self.folder / config.node / "log").read_text() for config in self.configs]
        lines = [line for log in logs for line in log.splitlines()]
        return sorted(line for line in lines if any(word in line for word in words))

    def leader(self) -> int | None:
        """Return the leader that some node reports, provided that this leader serves a read."""
        names = [config.node for config in self.configs]
        for status in self.statuses():
            leader = status["leader"] if self.replicas > 1 else status["node"]
            if leader in names:
                found = names.index(leader)
                if self.serves_read(found):
                    return found
        return None

    def serves_read(self, index: int) -> bool:
        return send_raw(self.endpoints[index], b"GET -\r\nQUIT\r\n").startswith(b"$")
