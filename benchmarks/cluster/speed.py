"""Measure puts and linearizable reads per second on real clusters of Concur and its peers.

Every system runs three nodes on loopback (redis and unreplicated run one) and syncs its log, except
PySyncObj, which never syncs. All systems run at the same time and are idle unless they are being
measured. They alternate within each repetition, so that machine noise affects them equally.

The load is a closed loop with one outstanding request per connection and no pipelining. Values are
128 bytes, over 10,000 keys. Every reply is checked, and all keys are read back after each run of
puts. PySyncObj's load runs inside its leader's process. Before the measurements, each system runs
each workload for 2 s. ZooKeeper runs it for `--preheat` seconds, because its JVM initially spends
up to half of its time compiling.

Each value is the median of the repetitions. A row also shows the CPU use of the load generator and
of the idle systems, in cores; a calibration (milliseconds for an fdatasync, and for a million
additions in Python); and each server's CPU time per command, leader first. The last tables split
Concur's CPU time by layer. The full run takes nearly an hour.
"""

import argparse
import os
import sys
from itertools import product
from pathlib import Path

import msgspec

from benchmarks.cluster.harness.peers import ZooKeeper
from benchmarks.cluster.harness.placement import PLACEMENTS
from benchmarks.cluster.harness.point import Point, Setting, measure
from benchmarks.cluster.harness.processes import ClusterError
from benchmarks.cluster.harness.system import System
from benchmarks.cluster.harness.systems import (
    CONCUR_SYSTEMS,
    PEERS,
    SYSTEMS,
    cluster_parser,
    run_benchmark,
    running,
)
from benchmarks.cluster.harness.tables import TABLE, show, show_layers, show_ratios, show_row
from benchmarks.cluster.harness.workload import SWEEP_CLIENTS, WORKLOADS, Run
from concur.errors import ConcurError

PREHEAT_S_WITHOUT_JVM = 2.0


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = cluster_parser(__doc__, SYSTEMS)
    placements = "; ".join(f"{name}: {what}" for name, what in PLACEMENTS.items())
    parser.add_argument("--connections", default="1,64,256", help="default: %(default)s")
    parser.add_argument("--workloads", default=",".join(WORKLOADS), help="default: %(default)s")
    parser.add_argument("--placement", default="free,leader", help=placements)
    parser.number("--seconds", 4.0, "measured seconds per row")
    parser.number("--warmup", 1.0, "unmeasured seconds before each row")
    parser.number("--preheat", 40.0, "ZooKeeper's unmeasured seconds, once per workload")
    parser.number("--repeat", 3, "repetitions")
    parser.flag("--spread", "connect to all nodes, not only to the leader")
    parser.add_argument("--json", type=Path, help="write all measurements to this file")
    parser.flag("--quick", "run one short repetition with 64 connections")
    args = parser.parse_args(words)
    if args.quick:
        args.repeat, args.seconds, args.connections, args.placement = 1, 1.0, "64", "free"
        args.preheat = 0.0
    if not all(count.isdecimal() and int(count) for count in args.connections.split(",")):
        parser.error(f"--connections {args.connections}: expected counts, as in 1,64,256")
    for what, known in (("workloads", WORKLOADS), ("placement", PLACEMENTS)):
        for name in getattr(args, what).split(","):
            if name not in known:
                parser.error(f"--{what} {name}: expected any of {', '.join(known)}")
    return args


def main() -> int:
    args = parse()
    points: list[Point] = []
    status = run_benchmark(lambda: run(args, points), args.dir)
    show(points)
    show_ratios(points, tuple(CONCUR_SYSTEMS))
    show_layers(points)
    if args.json:
        args.json.write_bytes(msgspec.json.format(msgspec.json.encode(points)))
    return status


async def run(args: argparse.Namespace, points: list[Point]) -> int:
    cpus = sorted(os.sched_getaffinity(0))
    settings = [
        Setting(workload, int(connections), placement)
        for workload in args.workloads.split(",")
        for connections in args.connections.split(",")
        for placement in args.placement.split(",")
    ]
    status = 0
    with running(args.systems or [*CONCUR_SYSTEMS, *PEERS], args.dir) as systems:
        if args.preheat > 0:
            for system, workload in product(systems, args.workloads.split(",")):
                seconds = args.preheat
                if not isinstance(system, ZooKeeper):
                    seconds = min(seconds, PREHEAT_S_WITHOUT_JVM)
                print(f"{system.name}: {seconds:g} s of {workload}, unmeasured", flush=True)
                try:
                    await system.load(Run(workload, SWEEP_CLIENTS, 0.0, seconds, args.spread))
                except (ConcurError, ClusterError) as why:
                    status = failed(system, why)
        TABLE.heading()
        for _, setting, system in product(range(args.repeat), settings, systems):
            others = [other for other in systems if other is not system]
            job = Run(setting.workload, setting.connections, args.warmup, args.seconds, args.spread)
            try:
                point = await measure(system, job, setting, others, cpus, args.dir)
            except (ConcurError, ClusterError) as why:
                status = failed(system, why)
                continue
            points.append(point)
            show_row(system.name, setting, [point])
    return status


def failed(system: System, why: Exception) -> int:
    """Report the failure and return the exit status."""
    print(f"{system.name}: FAILED, {type(why).__name__}: {why}", flush=True)
    return 1


if __name__ == "__main__":
    sys.exit(main())
