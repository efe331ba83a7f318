"""Measure how fast `concur.verify` explores: time to a verdict, states per second and memory.

The models come from `models.py`, and each row asserts its known state count. Each row runs in
its own process, with no reductions unless it says "symmetry". Handler purity is checked by
sampling.

CPU time and wall-clock time differ on a busy machine. `MB` is the peak memory of the process,
including the interpreter. `calib` is the time of the calibration loop, right after the search.
"""

from typing import NamedTuple

from benchmarks.checkers.cost import Cost
from benchmarks.checkers.models import COMMIT_7, COMMIT_8, PAXOS_2, PAXOS_3, Case
from benchmarks.common import Parser, Table, calibration_s, peak_bytes, rerun, timed
from concur.verify import explore
from concur.verify.exploration import Strategy

TABLE = Table(
    "row:<18 | model:<29 | unique:10, | generated:11, | CPU s:6.2f | wall s:6.2f"
    " | states/s:10,.0f | MB:5.0f | calib:6.3f | target:<"
)


class Row(NamedTuple):
    case: Case
    target: str = ""
    symmetry: bool = False
    strategy: Strategy = "breadth-first"


ROWS = {
    "paxos-2": Row(PAXOS_2),
    "paxos-3": Row(PAXOS_3, "10 s and 400 MB"),
    "paxos-3-depth": Row(PAXOS_3, strategy="depth-first"),
    "commit-7": Row(COMMIT_7),
    "commit-8": Row(COMMIT_8, "20 s"),
    "commit-8-symmetry": Row(COMMIT_8._replace(unique=1_461, transitions=15_287), "1 s", True),
}


def run(name: str) -> Cost:
    """Explore a model in this process, and print a row."""
    case, target, symmetry, strategy = ROWS[name]
    found, cpu = timed(lambda: explore(case.make(), strategy, symmetry=symmetry))
    cost = Cost(found.verdict, cpu, peak_bytes())
    peak = cost.peak_bytes / 1e6
    counts = found.unique_states, found.transitions
    assert (*counts, found.verdict) == (case.unique, case.transitions, "holds"), found
    rate = found.unique_states / cpu
    TABLE.row(name, case.title, *counts, cpu, found.seconds, rate, peak, calibration_s(), target)
    return cost


def main() -> None:
    parser = Parser(__doc__)
    parser.names("rows", ROWS)
    parser.flag("--one", "run only the first row, in this process")
    args = parser.parse_args()
    names = args.rows or list(ROWS)
    if args.one:
        run(names[0])
        return
    TABLE.heading()
    for name in names:
        rerun("--one", name)


if __name__ == "__main__":
    main()
