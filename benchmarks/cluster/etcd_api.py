"""Compare Concur's etcd gateway with a three-node etcd, under etcd's own Go client.

Puts: each client has one put of 128 bytes in flight, over 10,000 keys. The clients share up to
--connections connections, which go to the leader, or with --spread to all nodes.

Watches: one client puts a key at the leader, waits until 100 watchers have the event, and pauses
for 5 ms. Each watcher has its own connection: first all to the leader, then spread over all nodes.

The systems alternate within each round, after one that is not measured. A ratio is the median of
the rounds' ratios of Concur to etcd. The default run takes about three minutes. --check-perf,
--memory and --stall run instead of the rounds, on new clusters.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median

from benchmarks.cluster.harness.concur_etcd import ConcurEtcd
from benchmarks.cluster.harness.etcd_load import EtcdLoad, Result, joined
from benchmarks.cluster.harness.peers import Etcd
from benchmarks.cluster.harness.processes import ClusterError, NotInstalled, cpu_s, memory_mb
from benchmarks.cluster.harness.system import System
from benchmarks.cluster.harness.systems import cluster_parser, run_benchmark
from benchmarks.common import Table, host_calibration
from concur.serve.load.drive import Address

PROTOCOLS = ("raft", "multi-paxos", "virtual-log")
CLIENTS, WATCHERS = (1, 64, 256), 100
SETTLE_S = 2.0
"""Time for the followers to catch up, before their memory is read."""


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = cluster_parser(__doc__, PROTOCOLS)
    parser.number("--rounds", 5, "measured rounds", minimum=1)
    parser.number("--seconds", 2.5, "length of one measurement", minimum=0.1)
    parser.number("--warmup", 0.4, "seconds of load before each")
    parser.number("--connections", 16, "the most connections for puts", minimum=1)
    parser.flag("--spread", "send the puts to all nodes")
    parser.add_argument(
        "--check-perf", nargs="+", choices=("s", "m", "l"), default=[], metavar="SIZE",
        help="run `etcdctl check perf` against all nodes at s, m or l; a minute for each system",
    )  # fmt: skip
    parser.flag("--memory", "report each node's resident memory with --keys keys of 1 kB")
    parser.flag("--stall", "report the longest stall of a Concur node that lists those keys")
    parser.number("--keys", 100_000, "keys for --memory and --stall", minimum=1)
    parser.flag("--quick", "only show that it works: one short round, and few keys")
    args = parser.parse_args(words)
    if args.quick:
        args.rounds, args.seconds, args.warmup, args.keys = 1, 0.4, 0.1, min(args.keys, 3000)
    return args


def main() -> int:
    args = parse()
    return run_benchmark(lambda: run(args), args.dir)


async def run(args: argparse.Namespace) -> int:
    passed = True
    try:
        with tempfile.TemporaryDirectory() as folder:
            load = EtcdLoad(Path(folder))
            if not (args.check_perf or args.memory or args.stall):
                with clusters(args) as systems:
                    compare(args, load, systems)
            if args.memory or args.stall:
                with clusters(args) as systems:
                    for system in systems:
                        measure_large_store(args, load, system)
            for size in args.check_perf:
                with clusters(args) as systems:
                    for system in systems:
                        passed &= check_perf(size, system)
    except (NotInstalled, ClusterError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0 if passed else 1


@contextmanager
def clusters(args: argparse.Namespace) -> Iterator[list[System]]:
    """Start new clusters: Concur's, and last etcd's."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory("", "cluster-", args.dir)))
        systems: list[System] = [
            *(ConcurEtcd(folder / name, name) for name in dict.fromkeys(args.systems or ["raft"])),
            Etcd(folder / "etcd"),
        ]
        for system in systems:
            stack.callback(system.stop)
            system.start()
            print(f"{system.name}: {system.about}", flush=True)
        yield systems


def loads(args: argparse.Namespace, load: EtcdLoad) -> dict[str, Callable[[System], Result]]:
    """Return the measurements of one round, by their descriptions."""
    timed = partial(load.run, warmup=f"{args.warmup}s", duration=f"{args.seconds}s")

    def addresses(system: System, spread: bool) -> list[Address]:
        """Put the leader first, so that it gets the same share of connections in all systems."""
        return list(dict.fromkeys(system.addresses(spread=False) + system.addresses(spread)))

    def puts(clients: int, connections: int, system: System) -> Result:
        return timed(
            "puts", addresses(system, args.spread), clients=clients, connections=connections
        )

    def watch(spread: bool, system: System) -> Result:
        writer, endpoints = joined(system.addresses(spread=False)), addresses(system, spread)
        return timed("watch", endpoints, clients=WATCHERS, connections=WATCHERS, writer=writer)

    where, found = ("the leader", "all nodes"), dict[str, Callable[[System], Result]]()
    for clients in CLIENTS:
        shared = min(clients, args.connections)
        name = f"puts, {clients} on {shared} conn. to {where[args.spread]}"
        found[name] = partial(puts, clients, shared)
    for spread in (False, True):
        found[f"put to {WATCHERS} watchers on {where[spread]}"] = partial(watch, spread)
    return found


def run_rounds(
    args: argparse.Namespace, load: EtcdLoad, systems: list[System]
) -> dict[tuple[str, str], list[Result]]:
    """Return the results of each round, by load and system."""
    measures = loads(args, load)
    results: dict[tuple[str, str], list[Result]] = defaultdict(list)
    table = Table(
        "load:<36 | system:<12 | per s:8,.0f | p50 ms:8.2f | p99 ms:8.2f"
        " | CPU s, leader first:>20 | calibration:<1"
    )
    table.heading()
    for number in range(args.quick, args.rounds + 1):
        for name, measure in measures.items():
            for system in systems if number % 2 else systems[::-1]:
                leader = system.pids[system.wait_for_leader()]
                pids = sorted(system.pids, key=lambda pid: pid != leader)
                before = list(map(cpu_s, pids))
                result = measure(system)
                used = [cpu_s(pid) - was for pid, was in zip(pids, before, strict=True)]
                if number:
                    results[name, system.name].append(result)
                    cpu = " ".join(f"{each:.2f}" for each in used)
                    figures = rate(result), result.p50_ms, result.p99_ms
                    table.row(name, system.name, *figures, cpu, host_calibration(args.dir))
    return dict(results)


def compare(args: argparse.Namespace, load: EtcdLoad, systems: list[System]) -> None:
    results = run_rounds(args, load, systems)
    print(f"\nMedians of {args.rounds} rounds:")
    table = Table("load:<36 | measure:<8 | system:<12 | Concur:10,.2f | etcd:10,.2f | ratio:<1")
    table.heading()
    for name in loads(args, load):
        by = {"per s": rate} if name.startswith("puts") else {}
        for unit, figure in (by | {"p50 ms": lambda result: result.p50_ms}).items():
            theirs = list(map(figure, results[name, Etcd.name]))
            for system in systems[:-1]:
                ours = list(map(figure, results[name, system.name]))
                ratios = [a / b for a, b in zip(ours, theirs, strict=True)]
                ratio = f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
                table.row(name, unit, system.name, median(ours), median(theirs), ratio)


def rate(result: Result) -> float:
    return result.count / result.seconds


def measure_large_store(args: argparse.Namespace, load: EtcdLoad, system: System) -> None:
    def report_memory(when: str) -> None:
        if args.memory:
            nodes = ", ".join("{:.0f} (peak {:.0f})".format(*memory_mb(p)) for p in system.pids)
            print(f"{system.name}: resident MiB of each node {when}: {nodes}", flush=True)

    report_memory("when empty")
    leader, keys = system.addresses(spread=False), args.keys
    filled = load.run("fill", leader, clients=256, connections=16, keys=keys, value_bytes=1000)
    print(f"{system.name}: put {keys:,} keys of 1 kB in {filled.seconds:.1f} s")
    time.sleep(SETTLE_S)
    report_memory("with those keys")
    if args.stall:
        for index, endpoint in enumerate(system.endpoints):
            listing = partial(load.run, "list", [endpoint], keys=keys)
            role = "leader" if index == system.wait_for_leader() else "follower"
            line = f"{system.name}: a {role} lists them in {listing().seconds:.2f} s"
            if isinstance(system, ConcurEtcd):
                with system.longest_turns_ms([index]) as turns:
                    listing()
                line += f"; the longest stall in another list takes {turns[0]:.1f} ms of CPU time"
            print(line, flush=True)
        report_memory("after the lists")


def check_perf(size: str, system: System) -> bool:
    """Run `etcdctl check perf`, and return False if Concur fails it."""
    endpoints = joined(system.endpoints)
    command = ["etcdctl", f"--endpoints={endpoints}", "check", "perf", f"--load={size}"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise NotInstalled("etcdctl not found; install Debian's etcd-client") from None
    verdicts = [line for line in done.stdout.splitlines() if "PASS" in line or "FAIL" in line]
    for line in verdicts or [done.stderr.strip()]:
        print(f"{system.name}, size {size}: {line}", flush=True)
    return not done.returncode or isinstance(system, Etcd)


if __name__ == "__main__":
    sys.exit(main())
