"""Measure the peak memory of long simulations, to check that log compaction bounds it.

Runs MultiPaxos with 3 replicas for 1 %, 10 % and 100 % of `--commands`, each in its own process.
History recording is off, because a history grows with the run by design. The latency samples still
grow: 16 bytes per command, and about 80 more while they are sorted at the end.
"""

from benchmarks.common import Parser, peak_bytes, print_calibration, rerun
from concur import MultiPaxos, Simulation

RATE = 1_000
"""Commands per second of virtual time: 50 clients at 20 per second each."""


def run(commands: int) -> None:
    simulation = Simulation(
        MultiPaxos(), replicas=3, clients=50, network="lan", seed=1, check_every=0, record=False
    ).run(f"ycsb-a:rate={RATE // 50}", seconds=commands / RATE)
    peak_mb = peak_bytes() / 1e6
    done = int(simulation.metrics_["commands"])
    print(f"{done:>9,} commands: peak {peak_mb:,.0f} MB", flush=True)


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--commands", 1_000_000, "commands in the longest run")
    parser.flag("--one", "do only the longest run, in this process")
    args = parser.parse_args()
    if args.one:
        run(args.commands)
        return
    print_calibration()
    for share in (100, 10, 1):
        rerun("--one", "--commands", args.commands // share)


if __name__ == "__main__":
    main()
