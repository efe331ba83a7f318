"""Measure puts and linearizable reads per second on real clusters of Concur and its peers.

Every system runs three nodes on loopback (redis and unreplicated run one) and syncs its log, except
PySyncObj, which never syncs. All systems run at the same time and are idle unless they are being
measured. They alternate within each repetition, so that machine noise affects them equally.

The load is a closed loop with one outstanding request per connection and no pipelining. Values are
128 bytes, over 10,000 keys. Every reply is checked, and all keys are read back after each run of
puts. PySyncObj's load runs inside its leader's process. Before the measurements, each system runs
each workload for `--preheat` seconds, because ZooKeeper's JVM initially spends up to half of its
time compiling.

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

from benchmarks.cluster.harness.placement import PLACEMENTS
from benchmarks.cluster.harness.point import Point, Setting, measure
from benchmarks.cluster.harness.processes import ClusterError
from benchmarks.cluster.harness.system import SWEEP_CLIENTS, System
from benchmarks.cluster.harness.systems import CONCUR_SYSTEMS, PEERS, SYSTEMS, running
from benchmarks.cluster.harness.tables import HEAD, line, show, show_layers, show_ratios
from benchmarks.cluster.harness.workload import WORKLOADS
from concur._internal.parallel import unwinding
from concur.errors import ConcurError
from concur.serve.system.process import run_loop


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("systems", nargs="*", help=", ".join(SYSTEMS))
    parser.add_argument("--connections", default="1,64,256")
    parser.add_argument("--workloads", default=",".join(WORKLOADS))
    parser.add_argument("--placement", default="free,leader", help="; ".join(
        f"{name}: {what}" for name, what in PLACEMENTS.items()))  # fmt: skip
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--warmup", type=float, default=1.0)
    parser.add_argument("--preheat", type=float, default=40.0, help="seconds, once for a workload")
    parser.add_argument("--repeat", type=int, default=3)
    parser.add_argument("--spread", action="store_true", help="connect to all nodes in turn")
    parser.add_argument("--dir", type=Path, default=Path(), help="where the logs are kept")
    parser.add_argument("--json", type=Path, help="write all points to this file")
    parser.add_argument("--quick", action="store_true", help="one short repetition, 64 connections")
    args = parser.parse_args()
    if args.quick:
        args.repeat, args.seconds, args.connections, args.placement = 1, 1.0, "64", "free"
        args.preheat = 0.0
    if not all(count.isdecimal() and int(count) for count in args.connections.split(",")):
        parser.error(f"--connections {args.connections}: expected counts, as in 1,64,256")
    for what, known in (("workloads", WORKLOADS), ("placement", PLACEMENTS)):
        for name in getattr(args, what).split(","):
            if name not in known:
                parser.error(f"--{what} {name}: expected some of {', '.join(known)}")
    for name in args.systems:
        if name not in SYSTEMS:
            parser.error(f"{name}: expected some of {', '.join(SYSTEMS)}")
    points: list[Point] = []
    try:
        with unwinding():
            status = run_loop(lambda: run(args, points))
    except KeyboardInterrupt:
        print("stopped")
        status = 130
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
    print(f"{os.cpu_count()} CPUs, load {os.getloadavg()[0]:.1f}, logs in {args.dir.resolve()}")
    status = 0
    with running(args.systems or [*CONCUR_SYSTEMS, *PEERS], args.dir) as systems:
        if args.preheat > 0:
            for system, workload in product(systems, args.workloads.split(",")):
                print(f"{system.name}: {args.preheat:g} s of {workload}, unmeasured", flush=True)
                try:
                    await system.load(
                        workload, SWEEP_CLIENTS, warmup_s=0.0, seconds=args.preheat,
                        spread=args.spread, mark=lambda: None,
                    )  # fmt: skip
                except (ConcurError, ClusterError) as why:
                    status = failed(system, why)
        print(HEAD)
        for _ in range(args.repeat):
            for setting in settings:
                for system in list(systems):
                    others = [other for other in systems if other is not system]
                    try:
                        point = await measure(
                            system, setting, others, cpus, warmup_s=args.warmup,
                            seconds=args.seconds, spread=args.spread, folder=args.dir,
                        )  # fmt: skip
                    except (ConcurError, ClusterError) as why:
                        status = failed(system, why)
                        continue
                    points.append(point)
                    print(line(system.name, setting, [point]), flush=True)
    return status


def failed(system: System, why: Exception) -> int:
    """Report the failure and return the exit status."""
    print(f"{system.name}: FAILED, {type(why).__name__}: {why}", flush=True)
    return 1


if __name__ == "__main__":
    sys.exit(main())
