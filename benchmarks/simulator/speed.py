"""Measure the speed of the simulator, in message deliveries per CPU-second.

The run is MultiPaxos with 5 replicas, 50 clients and no batching. The cost model, durability,
global properties and history recording are on, and no trace file is written. The run and the
calibration loop are timed in CPU time, which depends less on other load on the machine. Rounds
alternate between the compiled core (`concur.compiled`) and pure Python.

The last part times a campaign with one process and with two, in wall-clock time.
"""

import os
import platform
import sys
import time
from multiprocessing import get_context
from statistics import median
from unittest.mock import patch

from benchmarks.common import Parser, calibration_s, print_calibration, timed
from concur import MultiPaxos, Simulation
from concur.compiled import IN_USE
from concur.simulate.campaign import campaign


def deliveries_per_second(seconds: float) -> tuple[float, int, int]:
    simulation = Simulation(
        MultiPaxos(batch_max=1), replicas=5, clients=50, network="lan", seed=1, check_every=0
    )
    simulation.run("ycsb-a", seconds=0.001, check=False)  # warm up imports and lookup tables
    run, took = timed(lambda: simulation.run("ycsb-a", seconds=seconds, check=False))
    return run.world_.deliveries / took, run.world_.deliveries, len(run.history_)


def run_rounds(rounds: int, seconds: float) -> dict[str, list[float]]:
    """Return the deliveries per CPU-second in each round, for each build."""
    rates: dict[str, list[float]] = {"compiled": [], "pure": []} if IN_USE else {"pure": []}
    for _ in range(rounds):
        for how, found in rates.items():
            with (
                patch.dict(os.environ, CONCUR_PURE=str(int(how == "pure"))),
                get_context("spawn").Pool(1) as fresh,
            ):
                loop_s = fresh.apply(calibration_s, (time.process_time,))
                rate, deliveries, operations = fresh.apply(deliveries_per_second, (seconds,))
            found.append(rate)
            print(
                f"{how:9}{rate:8,.0f} deliveries/s ({deliveries:,} deliveries, {operations:,} "
                f"operations); calibration: five million additions in {loop_s:.3f} s"
            )
    return rates


def campaign_s(seeds: int, jobs: int) -> float:
    begin = time.perf_counter()
    result = campaign(MultiPaxos(), range(seeds), jobs=jobs, faults="all")
    assert not result.violations, result.violations
    return time.perf_counter() - begin


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--seconds", 0.5, "virtual seconds per run")
    parser.number("--seeds", 24, "seeds per campaign; 0 skips the campaigns")
    parser.number("--repeat", 5, "rounds", minimum=1)
    args = parser.parse_args()
    print(f"Python {platform.python_version()}, {sys.executable}")
    rates = run_rounds(args.repeat, args.seconds)
    for how, found in rates.items():
        print(f"{how}: median {median(found):,.0f}, from {min(found):,.0f} to {max(found):,.0f}")
    if not args.seeds:
        return
    print_calibration()
    campaign_s(2, 2)  # let the workers start
    one, two = campaign_s(args.seeds, 1), campaign_s(args.seeds, 2)
    print(f"campaign of {args.seeds} seeds: {one:.1f} s with --jobs 1, {two:.1f} s with 2")
    print(f"--jobs 2 is {one / two:.2f} times as fast")


if __name__ == "__main__":
    main()
