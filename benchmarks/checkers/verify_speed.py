"""Measure how fast `concur.verify` explores: time to a verdict, states per second and memory.

The models come from `tests/verify`, and each row asserts its known state count. Each row runs in
its own process, with no reductions unless it says "symmetry". Handler purity is checked by
sampling.

CPU time and wall-clock time differ on a busy machine. `MB` is the peak memory of the process,
including the interpreter. `calib` is the time of the calibration loop, right after the search.
"""

import argparse
import resource
import subprocess
import sys
from collections.abc import Callable
from time import process_time
from typing import Any, NamedTuple

from benchmarks import calibration
from concur.verify import Model, explore
from concur.verify.exploration import Strategy
from tests.verify.paxos_register import paxos_register
from tests.verify.two_phase_commit import TwoPhaseCommit

UNIT = 1 if sys.platform == "darwin" else 1024
"""What `ru_maxrss` counts in, bytes."""


class Row(NamedTuple):
    make: Callable[[], Model[Any]]
    unique: int
    transitions: int
    what: str
    target: str
    symmetry: bool = False
    strategy: Strategy = "breadth-first"


ROWS = {
    "paxos-2": Row(lambda: paxos_register(2), 16_668, 32_971, "Paxos register, 2 clients", ""),
    "paxos-3": Row(
        lambda: paxos_register(3),
        1_194_428,
        2_420_477,
        "Paxos register, 3 clients",
        "10 s and 400 MB",
    ),
    "paxos-3-depth": Row(
        lambda: paxos_register(3),
        1_194_428,
        2_420_477,
        "the same, depth-first",
        "",
        strategy="depth-first",
    ),
    "commit-7": Row(
        lambda: TwoPhaseCommit(7), 296_448, 2_744_706, "two-phase commit, 7 managers", ""
    ),
    "commit-8": Row(
        lambda: TwoPhaseCommit(8), 1_745_408, 18_507_778, "two-phase commit, 8 managers", "20 s"
    ),
    "commit-8-symmetry": Row(
        lambda: TwoPhaseCommit(8), 1_461, 15_287, "the same, symmetry", "1 s", symmetry=True
    ),
}


def run(name: str) -> None:
    row = ROWS[name]
    begin = process_time()
    found = explore(row.make(), row.strategy, symmetry=row.symmetry)
    cpu = process_time() - begin
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * UNIT / 1e6
    assert found.verdict == "holds", found
    assert (found.unique_states, found.transitions) == (row.unique, row.transitions), found
    rate = found.unique_states / cpu
    print(
        f"{name:18} {row.what:29} {found.unique_states:>10,} {found.transitions:>11,} "
        f"{cpu:6.2f} {found.seconds:6.2f} {rate:>10,.0f} {peak:5.0f}  {calibration.loop_s():.3f}  "
        f"{row.target}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("rows", nargs="*", help=", ".join(ROWS))
    parser.add_argument("--one", action="store_true", help="in this process")
    args = parser.parse_args()
    for name in args.rows:
        if name not in ROWS:
            parser.error(f"row {name!r}: expected one of {', '.join(ROWS)}")
    if args.one:
        run(args.rows[0])
        return
    print(
        f"{'row':18} {'model':29} {'unique':>10} {'generated':>11} {'CPU s':>6} {'wall s':>6} "
        f"{'states/s':>10} {'MB':>5}  canary  target"
    )
    for name in args.rows or ROWS:
        subprocess.run([sys.executable, "-m", __spec__.name, "--one", name], check=True)


if __name__ == "__main__":
    main()
