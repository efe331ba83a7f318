"""PySyncObj, a Raft library in Python, as a peer. Each node is a `pysyncobj_node` process."""

import asyncio
import importlib.util
import json
import sys
import time
from collections.abc import Callable
from typing import Any

from benchmarks.cluster.harness.probe import GAP_S_MAX, INTERVAL_S
from benchmarks.cluster.harness.processes import ClusterError, NotInstalled, Process
from benchmarks.cluster.harness.system import HOST, System
from benchmarks.cluster.harness.workload import Run
from concur.serve.local import free_ports


class PySyncObj(System):
    """PySyncObj with its fastest settings, which `pysyncobj_node.py` describes."""

    name = "pysyncobj"
    setting = "best"
    about = "PySyncObj, load inside the leader's process, never synced, with its fastest settings"

    def require(self) -> None:
        if importlib.util.find_spec("pysyncobj") is None:
            raise NotInstalled("pysyncobj not found; run: pip install pysyncobj")

    def prepare(self) -> None:
        self.endpoints = [(HOST, port) for port in free_ports(self.replicas)]

    def spawn(self, index: int) -> Process:
        me, *others = [
            f"{host}:{port}" for host, port in self.endpoints[index:] + self.endpoints[:index]
        ]
        command = [sys.executable, "-m", f"{__package__}.pysyncobj_node", self.setting, me, *others]
        log = self.folder / f"n{index}.log"
        return Process(f"pysyncobj {index}", command, log, interactive=True)

    def send(self, index: int, request: dict[str, Any]) -> None:
        node = self.nodes[index]
        assert node.popen.stdin is not None
        try:
            node.popen.stdin.write(json.dumps(request).encode() + b"\n")
            node.popen.stdin.flush()
        except BrokenPipeError:
            raise ClusterError(f"{node.name} exited: {node.last_log_line()}") from None

    def receive(self, index: int) -> dict[str, Any]:
        node = self.nodes[index]
        assert node.popen.stdout is not None
        line = node.popen.stdout.readline()
        if not line:
            raise ClusterError(f"{node.name} exited: {node.last_log_line()}")
        return dict(json.loads(line))

    def leader(self) -> int | None:
        for index, node in enumerate(self.nodes):
            if node.running:
                self.send(index, {"do": "status"})
                if self.receive(index)["leads"]:
                    return index
        return None

    async def first_ack(self, without: int) -> float:
        """Issue puts inside all surviving nodes. The library queues them until there is a
        leader.
        """
        left = [index for index in range(self.replicas) if index != without]
        request = {"do": "probe", "after": time.monotonic(), "interval_s": INTERVAL_S,
                 "seconds_max": GAP_S_MAX}  # fmt: skip
        for index in left:
            self.send(index, request)
        reply = await asyncio.gather(*(asyncio.to_thread(self.receive, index) for index in left))
        moments = [found for one in reply if (found := one["served"]) is not None]
        if not moments:
            raise ClusterError(f"{self.name}: no put was acknowledged within {GAP_S_MAX:g} s")
        return float(min(moments))

    async def load(self, run: Run, mark: Callable[[], None] = lambda: None) -> dict[str, Any]:
        leader = self.wait_for_leader()
        self.send(leader, {"do": "load", "run": run})
        while True:
            reply = await asyncio.to_thread(self.receive, leader)
            if "mark" not in reply:
                return reply
            mark()


class PySyncObjDefault(PySyncObj):
    """PySyncObj with its default timeouts and its own thread, for the failover benchmark."""

    name = "pysyncobj-default"
    setting = "default"
    settle_s = 8.0  # nodes try to reconnect every five seconds
    about = "PySyncObj at its default settings, puts issued inside the surviving nodes"
