"""Measure the outage after kill -9 of the leader, for Concur and its peers with default settings.

Each round kills the leader while it is serving. From then on, every surviving node receives a new
put every 10 ms, each on a new connection. The outage is the time until the first put is
acknowledged. The killed node is then restarted, and the cluster gets a few seconds to settle. The
systems alternate. PySyncObj's puts are issued inside its surviving processes.

`--calm` kills no node. It puts Concur's leader under load, with snapshots and log compaction
running, and counts spurious elections. If there are any, it prints the relevant log lines.
"""

import argparse
import asyncio
import os
import sys
import time
from pathlib import Path
from statistics import median, quantiles

from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.processes import ClusterError
from benchmarks.cluster.harness.system import System
from benchmarks.cluster.harness.systems import SYSTEMS, cluster_parser, run_benchmark, running
from benchmarks.cluster.harness.workload import Run
from benchmarks.common import Table, host_calibration
from concur.errors import ConcurError

DEFAULT = (
    "raft", "multi-paxos", "viewstamped-replication", "viewstamped-replication-on-disk", "etcd",
    "pysyncobj-default",
)  # fmt: skip
CALM_CONNECTIONS = 64


def main() -> int:
    parser = cluster_parser(__doc__, SYSTEMS)
    parser.number("--rounds", 20, "leaders killed per system", minimum=1)
    parser.number("--calm", 0.0, "instead, count spurious elections for this many seconds")
    args = parser.parse_args()
    return run_benchmark(lambda: run(args), args.dir)


async def run(args: argparse.Namespace) -> int:
    with running(args.systems or list(DEFAULT), args.dir) as systems:
        if args.calm:
            ours = [system for system in systems if isinstance(system, ConcurSystem)]
            return int(sum([await calm(system, args.calm, args.dir) for system in ours]) > 0)
        gaps: dict[str, list[float]] = {system.name: [] for system in systems}
        try:
            await asyncio.sleep(max((system.settle_s for system in systems), default=0.0))
            for number in range(args.rounds):
                for system in systems:
                    if len(gaps[system.name]) == number:  # skip a system after a failed round
                        await kill_leader(system, number, gaps[system.name], args.dir)
        finally:
            show(gaps)
    return int(any(len(each) < args.rounds for each in gaps.values()))


async def kill_leader(system: System, number: int, gaps: list[float], folder: Path) -> None:
    """Run one round: kill the leader, append the outage to `gaps`, and restart the node."""
    calibration = host_calibration(folder)
    try:
        leader = system.wait_for_leader()
        await system.first_ack(without=-1)  # wait until the leader serves
        begin = time.monotonic()
        system.nodes[leader].kill()
        gap = await system.first_ack(without=leader) - begin
    except (ClusterError, ConcurError) as why:
        print(f"{system.name}: round {number + 1} FAILED, {why}", flush=True)
        return
    gaps.append(gap)
    print(f"{system.name:34} #{number + 1:<2} {gap * 1e3:7.0f} ms ({calibration})", flush=True)
    system.restart(leader)
    system.wait_for_leader()
    await asyncio.sleep(system.settle_s)


def show(gaps: dict[str, list[float]]) -> None:
    table = Table("outage, ms:<34 | rounds:7 | median:7.0f | min:7.0f | p90:7.0f | max:7.0f")
    print()
    table.heading()
    for name, all_of in gaps.items():
        ms = sorted(gap * 1e3 for gap in all_of)
        if ms:
            p90 = quantiles(ms, n=10, method="inclusive")[-1] if len(ms) > 1 else ms[0]
            table.row(name, len(ms), median(ms), ms[0], p90, ms[-1])


async def calm(system: ConcurSystem, seconds: float, folder: Path) -> int:
    """Run puts at full load with no faults. Return the number of elections, which should be 0."""
    names = "leader", "snapshots saved", "log_cut", "slow syncs", "stalls"
    before = [system.counter(name) for name in names]
    calibration = host_calibration(folder)
    metrics = await system.load(Run("puts", CALM_CONNECTIONS, warmup_s=1.0, seconds=seconds))
    elections, saved, cut, slow, stalls = (
        system.counter(name) - count for name, count in zip(names, before, strict=True)
    )
    print(
        f"{system.name:34} {metrics['span_s']:.0f} s, {metrics['commands']:,} puts "
        f"({metrics['throughput']:,.0f} per s, p99 {metrics['latency_ms_p99']:.1f} ms): "
        f"{elections} elections, {saved} snapshots, {cut} compactions, {slow} slow syncs, "
        f"{stalls} stalls   ({calibration}, load {os.getloadavg()[0]:.0f})",
        flush=True,
    )
    if elections:
        print("\n".join(system.log_lines("lead", "campaign", "slow sync", "stalled")))
    return elections


if __name__ == "__main__":
    sys.exit(main())
