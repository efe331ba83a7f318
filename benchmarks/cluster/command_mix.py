"""Compare a mix of Redis commands on a cluster with a single Redis server that syncs every write.

The mix has GET, SET EX, DEL, HGET, HSET, EXPIRE, INCR, RPUSH, LPOP, SADD, ZADD and XADD, of which
63 % are writes, with 128-byte values and 10,000 keys of each kind. It goes to the leader.
The systems and the depths of the pipeline alternate within each repetition, after a warm-up.
"""

import argparse
import sys
from itertools import product
from statistics import median

from benchmarks.cluster.harness.command_mix import commands_per_s, requests
from benchmarks.cluster.harness.processes import ClusterError, cpu_s
from benchmarks.cluster.harness.systems import (
    CONCUR_SYSTEMS,
    cluster_parser,
    run_benchmark,
    running,
)
from benchmarks.common import Table, host_calibration


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = cluster_parser(__doc__, CONCUR_SYSTEMS)
    parser.number("--requests", 100_000, "commands per row", minimum=1)
    parser.number("--connections", 64, "connections", minimum=1)
    parser.number("--pipeline", 16, "commands that a connection sends at once", minimum=1)
    parser.number("--repeat", 5, "repetitions", minimum=1)
    return parser.parse_args(words)


def main() -> int:
    args = parse()
    return run_benchmark(lambda: run(args), args.dir)


async def run(args: argparse.Namespace) -> int:
    try:
        rates = measure(args)
    except ClusterError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    for (depth, name), own in rates.items():
        ratio = median(a / b for a, b in zip(own, rates[depth, "redis"], strict=True))
        print(f"{name}, depth {depth}: median {median(own):,.0f} commands/s, {ratio:.2f} of Redis")
    return 0


def measure(args: argparse.Namespace) -> dict[tuple[int, str], list[float]]:
    """Return the commands per second in each repetition, by depth and system."""
    names = [*(args.systems or ["raft"]), "redis"]
    depths = sorted({1, args.pipeline})
    rates: dict[tuple[int, str], list[float]] = {key: [] for key in product(depths, names)}
    table = Table(
        "system:<20 | depth:5 | commands/s:10,.0f | CPU us per command, each node:<30 "
        "| calibration:<1"
    )
    with running(names, args.dir) as systems:
        if len(systems) < len(names):
            raise ClusterError("a system did not start")
        table.heading()
        for seed, (repetition, depth) in enumerate(product(range(args.repeat + 1), depths)):
            sent = requests(args.requests, seed)
            for name, system in zip(names, systems, strict=True):
                (leader,) = system.addresses(spread=False)
                before = list(map(cpu_s, system.pids))
                rate = commands_per_s(leader, sent, args.connections, depth)
                used = [cpu_s(pid) - was for pid, was in zip(system.pids, before, strict=True)]
                if repetition:
                    rates[depth, name].append(rate)
                    costs = " ".join(f"{each / args.requests * 1e6:.1f}" for each in used)
                    table.row(name, depth, rate, costs, host_calibration(args.dir))
    return rates


if __name__ == "__main__":
    sys.exit(main())
