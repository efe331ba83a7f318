"""Compare plain and pipelined SETs with those of a single Redis server that syncs every write.

redis-benchmark sends 128-byte values over 10,000 keys, on 50 connections to the leader.
The systems and the depths of the pipeline alternate within each repetition, after a warm-up.
"""

import argparse
import sys
from itertools import product
from statistics import median

from benchmarks.cluster.harness.processes import cpu_s
from benchmarks.cluster.harness.redis_benchmark import sets_per_s
from benchmarks.cluster.harness.systems import (
    CONCUR_SYSTEMS,
    cluster_parser,
    run_benchmark,
    running,
)
from benchmarks.cluster.harness.workload import KEYS
from benchmarks.common import Table, host_calibration


def main() -> int:
    parser = cluster_parser(__doc__, CONCUR_SYSTEMS)
    parser.number("--requests", 400_000, "SETs per row", minimum=1)
    parser.number("--pipeline", 16, "SETs that a connection sends at once", minimum=1)
    parser.number("--repeat", 5, "repetitions", minimum=1)
    args = parser.parse_args()
    return run_benchmark(lambda: run(args), args.dir)


async def run(args: argparse.Namespace) -> int:
    names = [*(args.systems or ["raft"]), "redis"]
    depths = sorted({1, args.pipeline})
    rates: dict[tuple[int, str], list[float]] = {key: [] for key in product(depths, names)}
    table = Table(
        "system:<20 | depth:5 | SETs/s:9,.0f | CPU us per SET, each node:<26 | calibration:<1"
    )
    with running(names, args.dir) as systems:
        if len(systems) < len(names):
            return 1
        table.heading()
        for repetition, depth in product(range(args.repeat + 1), depths):
            for name, system in zip(names, systems, strict=True):
                (leader,) = system.addresses(spread=False)
                before = list(map(cpu_s, system.pids))
                rate = sets_per_s(leader, args.requests, KEYS, 128, depth)
                used = [cpu_s(pid) - was for pid, was in zip(system.pids, before, strict=True)]
                if repetition:
                    rates[depth, name].append(rate)
                    costs = " ".join(f"{each / args.requests * 1e6:.1f}" for each in used)
                    table.row(name, depth, rate, costs, host_calibration(args.dir))
    for (depth, name), own in rates.items():
        ratio = median(a / b for a, b in zip(own, rates[depth, "redis"], strict=True))
        print(f"{name}, depth {depth}: median {median(own):,.0f} SETs/s, {ratio:.2f} of Redis")
    return 0


if __name__ == "__main__":
    sys.exit(main())
