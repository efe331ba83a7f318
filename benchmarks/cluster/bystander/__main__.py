"""Measure a bystander's longest wait beside heavy loads, on Concur and on etcd or Redis.

    python -m benchmarks.cluster.bystander
    python -m benchmarks.cluster.bystander watches campaigns --scale 0.1

Each load runs once at the leader of three durable Raft nodes with default parameters, and then on
three etcd members, or on one Redis server that syncs each write. Another process writes, reads and
renews a lease of 5 s, each with pauses of 50 ms. On the Redis port, it renews with SET and PX.

All figures are seconds. The waits are the bystander's longest. `CPU` is the leader's during the
load, and `longest pass` is the CPU time of the longest iteration of its event loop. A load is
unfinished if it fails, or has not taken effect after 45 s.

A whole run takes a few minutes, and needs etcd, redis-server and an idle machine.
"""

import sys
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from benchmarks.cluster.bystander import etcd_loads, redis_loads
from benchmarks.cluster.bystander.probe import Bystander
from benchmarks.cluster.harness.concur_etcd import ConcurEtcd
from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.peers import Etcd, Redis
from benchmarks.cluster.harness.processes import ClusterError, NotInstalled, Process, cpu_s
from benchmarks.cluster.harness.system import System
from benchmarks.common import Parser, host_calibration
from concur._internal.text import toml_text


class Deployed(ConcurSystem):
    """A cluster with the protocol's default parameters, and not those of `concur up`."""

    def spawn(self, index: int) -> Process:
        file = self.folder / self.configs[index].node / "node.toml"
        file.write_text(toml_text(tomllib.loads(file.read_text()) | {"parameters": {}}))
        return super().spawn(index)


class DeployedEtcd(Deployed, ConcurEtcd):
    pass


class Cells(NamedTuple):
    load: str
    waits: str
    cpu: str
    longest_pass: str


def measure(system: System, loads: ModuleType, names: list[str], scale: float) -> Iterator[Cells]:
    """Run the named loads in turn, at the leader of one cluster."""
    with ExitStack() as stack:
        stack.callback(system.stop)
        system.start()
        bystander = stack.enter_context(closing(Bystander()))
        for name in names:
            leader = system.wait_for_leader()
            address, pid = system.endpoints[leader], system.pids[leader]
            with ExitStack() as meters:
                client = meters.enter_context(closing(loads.Client(*address)))
                title, run = loads.LOADS[name](client, scale)
                passes_ms, note = [0.0], ""
                if isinstance(system, ConcurSystem):
                    passes_ms = meters.enter_context(system.longest_turns_ms([leader]))
                bystander.start(loads.bystander, address)
                before_s = cpu_s(pid)
                try:
                    run()
                except loads.FAILURES as error:
                    note = " (unfinished)"
                    print(f"{system.name}: {title}: {error}", file=sys.stderr)
                used_s = cpu_s(pid) - before_s
                waits = bystander.stop()
            cells = Cells(title, waits, f"{used_s:.2f}{note}", f"{passes_ms[0] / 1000:.2f}")
            print(f"{system.name}: {title}: {waits}", file=sys.stderr)
            yield cells


def print_table(peer: str, ours: list[Cells], theirs: list[Cells]) -> None:
    waits = f"longest write / read / renewal | on {peer}"
    print(f"\n| load | {waits} | CPU | on {peer} | longest pass |\n| --- |" + " ---: |" * 5)
    for our, their in zip(ours, theirs, strict=True):
        cells = our.load, our.waits, their.waits, our.cpu, their.cpu, our.longest_pass
        print(f"| {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = Parser(__doc__)
    parser.names("only", [*etcd_loads.LOADS, *redis_loads.LOADS])
    parser.number("--scale", 1.0, "factor on the size of each load", minimum=0.01)
    args = parser.parse_args()
    print(host_calibration(Path()))
    gateways = ("etcd", etcd_loads, DeployedEtcd, Etcd), ("Redis", redis_loads, Deployed, Redis)
    for title, loads, concur, peer in gateways:
        if names := [name for name in loads.LOADS if name in args.only or not args.only]:
            with tempfile.TemporaryDirectory("", "cluster-", Path()) as folder:
                ours, theirs = concur(Path(folder, "concur"), "raft"), peer(Path(folder, "peer"))
                theirs.require()
                found = [list(measure(each, loads, names, args.scale)) for each in (ours, theirs)]
            print_table(title, *found)


if __name__ == "__main__":
    try:
        main()
    except (ClusterError, NotInstalled) as failure:
        sys.exit(f"error: {failure}")
