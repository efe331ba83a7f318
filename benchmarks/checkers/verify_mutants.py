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
APART = 1_000_000
"""Distance between the first seeds of two searches, so that they share no random walk."""
COLUMNS = "{:4} {:32} {:10} {:>5} {:>8} {:>10}  {:9} {}"
HEADING = ("bug", "protocol", "way", "found", "CPU s", "states", "events", "breaks")


def looked_for(scenario: Scenario, way: Way, states: int, seed: int) -> tuple[Verification, float]:
    """Run one search, and return its result and its CPU time in seconds."""
    begin = process_time()
    answer = verify_scenario(
        scenario, strategy=way, budget=Budget(states=states), seed=seed, bug_depth=DEPTH
    )
    return answer, process_time() - begin


def hunted(found: Found, seeds: int, states: int) -> bool:
    """Print the row for one mutant, and return whether every seed found the bug."""
    took: list[tuple[float, int, int]] = []
    shortest: Counterexample | None = None
    for number in range(seeds):
        scenario = found.scenario()
        answer, cpu = looked_for(scenario, found.way, states, number * APART)
        if answer.verdict == "violated":
            took.append((cpu, answer.unique_states, len(answer.trace)))
            story = Counterexample.of(scenario, answer)
            shortest = min(story, shortest or story, key=lambda story: len(story.events))
    cells = ["-", "-", "-", "-"]
    if shortest is not None:
        middle = [statistics.median(column) for column in zip(*took, strict=True)]
        fewest = len(shortest.minimised(0.0).events)
        cells = [f"{middle[0]:.2f}", f"{middle[1]:,.0f}", f"{middle[2]:.0f} -> {fewest}"]
        cells.append(shortest.property)
    share = f"{len(took)}/{seeds}"
    print(COLUMNS.format(found.number, found.name, found.way, share, *cells), flush=True)
    return len(took) == seeds


def right(protocol: Protocol, bounds: dict[str, Any], way: Way, states: int) -> bool:
    """Print the row for a correct protocol, and return whether the search found no violation."""
    scenario = Scenario(protocol=protocol, **bounds)
    answer, cpu = looked_for(scenario, way, states, 0)
    verdict = "WRONG" if answer.verdict == "violated" else "-"
    met = f"{answer.unique_states:,}"
    row = ("", protocol.label, way, verdict, f"{cpu:.2f}", met, "", answer.reason)
    print(COLUMNS.format(*row).rstrip(), flush=True)
    return answer.verdict != "violated"


def modelled(bug: str, *, is_right: bool) -> bool:
    """Print the row for an abstract model, and return whether the verdict is the expected one."""
    model, begin = MODELS[bug][1] if is_right else MODELS[bug][0], process_time()
    answer = explore(model)
    cells = f"{process_time() - begin:.2f}", f"{answer.unique_states:,}", str(len(answer.trace[1:]))
    found = "1/1" if answer.verdict == "violated" else answer.verdict
    print(COLUMNS.format(bug, model.name, "all states", found, *cells, answer.property).rstrip())
    return answer.verdict == ("holds" if is_right else "violated")


def main(words: Iterable[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("names", nargs="*", metavar="MUTANT")
    parser.add_argument("--seeds", type=int, default=SEEDS)
    parser.add_argument("--states", type=int, help=f"for each search: {STATES}, or {RIGHT_STATES}")
    parser.add_argument("--quick", action="store_true", help="only what takes seconds")
    parser.add_argument("--right", action="store_true", help="what is right, instead")
    given = parser.parse_args(list(words))
    given.states = given.states or (RIGHT_STATES if given.right else STATES)
    known = {found.name for found in MUTANTS}
    if unknown := [name for name in given.names if name not in known]:
        parser.error(f"no mutant {unknown[0]}, expected one of {', '.join(sorted(known))}")
    chosen = [
        found
        for found in MUTANTS
        if (not given.names or found.name in given.names) and (found.is_quick or not given.quick)
    ]
    missed = 0
    print(COLUMNS.format(*HEADING))
    if given.right:
        for found in chosen:
            missed += not right(found.unbroken, found.bounds, found.way, given.states)
        for protocol, bounds in BENIGN if not given.names else ():
            missed += not right(protocol, bounds, "walks", given.states)
    else:
        for found in chosen:
            missed += not hunted(found, given.seeds, given.states)
    for bug in MODELS if not given.names else ():
        missed += not modelled(bug, is_right=given.right)
    print(f"canary {calibration.loop_s():.2f} s")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
