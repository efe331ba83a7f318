"""Measure how quickly `concur.verify` finds injected bugs, and check that it raises no false alarm.

A mutant is a protocol with one injected bug. `tests/verify/mutants_found.py` lists the mutants with
their bounds and search strategies. The columns are:

* found: how many seeds found the bug within `--states` unique states. This does not depend on the
  machine.
* CPU s, states: medians over those seeds.
* events: the median length of the counterexamples as found, excluding the initial prefix; then the
  length of the shortest one from the initial state, after minimisation.

With `--right`, the unmodified protocols and benign variants of them run with the same bounds, and
the search must find nothing. P4 and P5 are abstract models (`tests/verify/fast_paxos.py`), for
which breadth-first search gives the shortest counterexamples.
"""

import argparse
import statistics
import sys
from collections.abc import Iterable
from time import process_time
from typing import Any

from benchmarks import calibration
from concur.base import Protocol
from concur.verify import Budget, Scenario, Verification, explore, verify_scenario
from concur.verify.counterexamples.counterexample import Counterexample
from tests.verify.fast_paxos import MODELS
from tests.verify.mutants_found import BENIGN, DEPTH, MUTANTS, Found, Way

SEEDS, STATES = 5, 1_000_000
RIGHT_STATES = 50_000
SEED_STRIDE = 1_000_000
"""Distance between the first seeds of two searches, so that they share no random walk."""
COLUMNS = "{:4} {:32} {:10} {:>5} {:>8} {:>10}  {:9} {}"
HEADING = ("bug", "protocol", "way", "found", "CPU s", "states", "events", "breaks")


def search(scenario: Scenario, way: Way, states: int, seed: int) -> tuple[Verification, float]:
    """Run one search, and return its result and its CPU time in seconds."""
    begin = process_time()
    result = verify_scenario(
        scenario, strategy=way, budget=Budget(states=states), seed=seed, bug_depth=DEPTH
    )
    return result, process_time() - begin


def find_mutant(found: Found, seeds: int, states: int) -> bool:
    """Print the row for one mutant, and return whether every seed found the bug."""
    hits: list[tuple[float, int, int]] = []
    shortest: Counterexample | None = None
    for number in range(seeds):
        scenario = found.scenario()
        result, cpu = search(scenario, found.way, states, number * SEED_STRIDE)
        if result.verdict == "violated":
            hits.append((cpu, result.unique_states, len(result.trace)))
            example = Counterexample.of(scenario, result)
            shortest = min(example, shortest or example, key=lambda example: len(example.events))
    cells = ["-", "-", "-", "-"]
    if shortest is not None:
        medians = [statistics.median(column) for column in zip(*hits, strict=True)]
        fewest = len(shortest.minimised(0.0).events)
        cells = [f"{medians[0]:.2f}", f"{medians[1]:,.0f}", f"{medians[2]:.0f} -> {fewest}"]
        cells.append(shortest.property)
    share = f"{len(hits)}/{seeds}"
    print(COLUMNS.format(found.number, found.name, found.way, share, *cells), flush=True)
    return len(hits) == seeds


def check_correct(protocol: Protocol, bounds: dict[str, Any], way: Way, states: int) -> bool:
    """Print the row for a correct protocol, and return whether the search found no violation."""
    scenario = Scenario(protocol=protocol, **bounds)
    result, cpu = search(scenario, way, states, 0)
    verdict = "WRONG" if result.verdict == "violated" else "-"
    explored = f"{result.unique_states:,}"
    row = ("", protocol.label, way, verdict, f"{cpu:.2f}", explored, "", result.reason)
    print(COLUMNS.format(*row).rstrip(), flush=True)
    return result.verdict != "violated"


def check_model(bug: str, *, is_right: bool) -> bool:
    """Print the row for an abstract model, and return whether the verdict is the expected one."""
    model, begin = MODELS[bug][1] if is_right else MODELS[bug][0], process_time()
    result = explore(model)
    cells = f"{process_time() - begin:.2f}", f"{result.unique_states:,}", str(len(result.trace[1:]))
    found = "1/1" if result.verdict == "violated" else result.verdict
    print(COLUMNS.format(bug, model.name, "all states", found, *cells, result.property).rstrip())
    return result.verdict == ("holds" if is_right else "violated")


def main(words: Iterable[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("names", nargs="*", metavar="MUTANT")
    parser.add_argument("--seeds", type=int, default=SEEDS)
    parser.add_argument("--states", type=int, help=f"for each search: {STATES}, or {RIGHT_STATES}")
    parser.add_argument("--quick", action="store_true", help="only what takes seconds")
    parser.add_argument("--right", action="store_true", help="what is right, instead")
    args = parser.parse_args(list(words))
    args.states = args.states or (RIGHT_STATES if args.right else STATES)
    known = {found.name for found in MUTANTS}
    if unknown := [name for name in args.names if name not in known]:
        parser.error(f"no mutant {unknown[0]}, expected one of {', '.join(sorted(known))}")
    chosen = [
        found
        for found in MUTANTS
        if (not args.names or found.name in args.names) and (found.is_quick or not args.quick)
    ]
    missed = 0
    print(COLUMNS.format(*HEADING))
    if args.right:
        for found in chosen:
            missed += not check_correct(found.unbroken, found.bounds, found.way, args.states)
        for protocol, bounds in BENIGN if not args.names else ():
            missed += not check_correct(protocol, bounds, "walks", args.states)
    else:
        for found in chosen:
            missed += not find_mutant(found, args.seeds, args.states)
    for bug in MODELS if not args.names else ():
        missed += not check_model(bug, is_right=args.right)
    print(f"canary {calibration.loop_s():.2f} s")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
