"""Measure the peak memory of long simulations, to check that log compaction bounds it.

Runs MultiPaxos with 3 replicas for 1 %, 10 % and 100 % of `--commands`, each in its own process.
History recording is off, because a history grows with the run by design. The latency samples still
grow: 16 bytes per command, and about 80 more while they are sorted at the end.
"""

import argparse
import resource
import subprocess
import sys

from benchmarks import calibration
from concur import MultiPaxos, Simulation

UNIT = 1 if sys.platform == "darwin" else 1024
"""What `ru_maxrss` counts in, bytes."""

RATE = 1_000
"""Commands per second of virtual time: 50 clients at 20 per second each."""


def run(commands: int) -> None:
    simulation = Simulation(
        MultiPaxos(), replicas=3, clients=50, network="lan", seed=1, check_every=0, record=False
    ).run(f"ycsb-a:rate={RATE // 50}", seconds=commands / RATE)
    peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * UNIT / 1e6
    done = int(simulation.metrics_["commands"])
    print(f"{done:>9,} commands: peak {peak_mb:,.0f} MB", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--commands", type=int, default=1_000_000)
    parser.add_argument("--one", action="store_true", help="only this many, in this process")
    args = parser.parse_args()
    if args.one:
        run(args.commands)
        return
    calibration.show()
    for share in (100, 10, 1):
        commands = str(args.commands // share)
        subprocess.run(
            [sys.executable, "-m", __spec__.name, "--one", "--commands", commands], check=True
        )


if __name__ == "__main__":
    main()
