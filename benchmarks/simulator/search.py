"""The default search against a full grid, on random networks, loads and goals.

    python -m benchmarks.simulator.search

For each it prints how far the winner and the runner-up are from the grid's, all measured on the
same fresh seeds, and the share of the grid's simulated time that the search used. The results do
not depend on the machine.
"""

import random
import tempfile
from pathlib import Path
from typing import Any

from benchmarks.common import Parser, Table
from concur import ProtocolSearch
from concur.simulate.networks import network

GOALS = (
    "latency_ms_p99", "latency_ms_p50", "write_latency_ms_p50", "latency_ms_mean",
    "read_latency_ms_p99", "write_latency_ms_p99", "read_latency_ms_p50", "latency_ms_p99",
    "latency_ms_p50", "cpu_us_per_command",
)  # fmt: skip
TABLE = Table(
    "seed:4 | goal:<21 | candidates:10 | winner:<24 | worse by:8.1%"
    " | runner-up:9.1% | simulated time:14.1%"
)


def problem(seed: int) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the arguments of a search and of its `fit`."""
    draw = random.Random(seed)
    regions = draw.sample(network("aws-15").regions, draw.randint(4, 7))
    load = f"{draw.choice(['ycsb-a', 'ycsb-b'])}:rate_total=80,keys={draw.choice([50, 300])}"
    return (
        {"minimize": GOALS[seed % len(GOALS)], "replicas": draw.choice([3, 3, 5]),
         "survive": draw.choice(["region", 1])},
        {"network": f"aws-15:regions={'+'.join(regions)}", "workload": load, "seconds": 15,
         "clients": 2 * len(regions)},
    )  # fmt: skip


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--first", 200, "the seed of the first problem")
    parser.number("--problems", 10, "how many problems", minimum=1)
    parser.number("--jobs", 2, "processes", minimum=1)
    args = parser.parse_args()
    TABLE.heading()
    with tempfile.TemporaryDirectory() as folder:
        for seed in range(args.first, args.first + args.problems):
            options, conditions = problem(seed)
            options |= {"store": Path(folder, "runs.db"), "n_jobs": args.jobs}
            grid, found = (
                ProtocolSearch(**options, strategy=strategy).fit(**conditions).result_
                for strategy in ("grid", "auto")
            )
            gaps = (found.trials[rank].loss / grid.trials[rank].loss - 1 for rank in (0, 1))
            TABLE.row(
                seed, options["minimize"], grid.candidates, found.trials[0].row.protocol, *gaps,
                found.simulated_s / grid.simulated_s,
            )  # fmt: skip


if __name__ == "__main__":
    main()
