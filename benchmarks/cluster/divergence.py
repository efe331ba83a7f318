"""Measure what comparing digests costs a real cluster, in throughput and in stalls.

Each round starts two Raft clusters, one after the other: one as released, and one whose nodes take
no digests. redis-benchmark fills each with about `--keys` keys, and then overwrites them for
`--seconds`, which should be a multiple of the 20 s between comparisons. The result is the median of
the rounds' ratios. Stalls are measured as in `benchmarks.cluster.large_state`.
"""

import argparse
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.processes import ClusterError, Process
from benchmarks.cluster.harness.redis_benchmark import sets_per_s
from benchmarks.cluster.harness.systems import run_benchmark
from benchmarks.cluster.large_state import watching
from benchmarks.common import Parser

BURST = 100_000
"""The SETs of one run of redis-benchmark."""

WITHOUT_DIGESTS = """
from concur.cli import main
from concur.serve.replica.divergence import Divergence
Divergence.start = lambda self: None
main()
"""


class Uncompared(ConcurSystem):
    """A cluster that submits no barriers."""

    def spawn(self, index: int) -> Process:
        folder = self.folder / self.configs[index].node
        arguments = ["serve", "--config", str(folder / "node.toml")]
        command = [sys.executable, "-c", WITHOUT_DIGESTS, *arguments]
        return Process(f"{self.name} {folder.name}", command, folder / "log")


def main() -> int:
    parser = Parser(__doc__)
    parser.add_argument("--dir", type=Path, default=Path(), help="parent of the data directories")
    parser.number("--keys", 1_000_000, "keys to draw from", minimum=1)
    parser.number("--seconds", 40.0, "duration of each measurement", minimum=1)
    parser.number("--rounds", 5, "pairs of clusters", minimum=1)
    args = parser.parse_args()
    return run_benchmark(lambda: run(args), args.dir)


async def run(args: argparse.Namespace) -> int:
    ratios = []
    for round in range(args.rounds):
        order = (ConcurSystem, Uncompared)[:: -1 if round % 2 else 1]
        rates = {kind: measure(kind, args) for kind in order}
        on, off = rates[ConcurSystem], rates[Uncompared]
        ratios.append(on / off)
        print(f"round {round + 1}: {on:,.0f} SET/s with digests, {off:,.0f} without", flush=True)
    print(f"median ratio {median(ratios):.3f} (from {min(ratios):.3f} to {max(ratios):.3f})")
    return 0


def measure(kind: type[ConcurSystem], args: argparse.Namespace) -> float:
    """Return the SETs per second of a new cluster."""
    with tempfile.TemporaryDirectory(prefix="cluster-", dir=args.dir) as folder:
        system = kind(Path(folder) / "raft", "raft")
        try:
            system.start()
            sets_per_s(system.addresses(False)[0], 3 * args.keys, args.keys, 64, 64)
            with watching(system, "without digests" if kind is Uncompared else "with digests"):
                address, count, begin_s = system.addresses(False)[0], 0, time.monotonic()
                while (took_s := time.monotonic() - begin_s) < args.seconds:
                    sets_per_s(address, BURST, args.keys, 64, 64)
                    count += BURST
            statuses = system.statuses()
            compared = all(status["comparison"]["agreed_at_s"] for status in statuses)
            if kind is ConcurSystem and (not compared or any(s["alarms"] for s in statuses)):
                raise ClusterError("the nodes have not agreed on a digest; use more --seconds")
            return count / took_s
        finally:
            system.stop()


if __name__ == "__main__":
    sys.exit(main())
