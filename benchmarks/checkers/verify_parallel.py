"""Measure the memory that fingerprints save, and the speed-up from parallel search.

Each model is explored breadth-first in three modes, each in its own process and with its state
count asserted. `exact` stores every state in full. `fingerprints` gets about half of the memory
that `exact` needs, and switches to fingerprints when that is used up. The third mode uses several
processes. The columns are:

* CPU s, wall s: CPU time of all processes together, and wall-clock time.
* MB: peak memory of the largest process.
* bytes: memory per state that this process stored, excluding the interpreter.
* calib: seconds for the calibration loop, before and after the search.
* load: the one-minute load average. If it exceeds the number of cores, the wall-clock time does not
  show the real speed-up.
"""

import argparse
import os
import resource
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from benchmarks import calibration
from concur.machines.kv import Put
from concur.protocols.paxos import Paxos
from concur.verify import Budget, Model, Scenario, explore
from concur.verify.budget import memory_bytes
from concur.verify.large.parallel import explore_parallel
from tests.verify.paxos_register import paxos_register
from tests.verify.two_phase_commit import TwoPhaseCommit

UNIT = 1 if sys.platform == "darwin" else 1024
"""What `ru_maxrss` counts in, bytes."""

PUTS = ((Put("x", "a"),), (Put("x", "b"),))


class Row(NamedTuple):
    make: Callable[[], Model[Any]]
    unique: int
    transitions: int
    megabytes: int
    """About half of what `exact` takes, the interpreter not counted; 0 where that is so little that
    what is kept besides the states counts."""
    what: str


ROWS = {
    "paxos-2": Row(partial(paxos_register, 2), 16_668, 32_971, 0, "Paxos register, 2 clients"),
    "paxos-3": Row(
        partial(paxos_register, 3), 1_194_428, 2_420_477, 100, "Paxos register, 3 clients"
    ),
    "commit-7": Row(
        partial(TwoPhaseCommit, 7), 296_448, 2_744_706, 0, "two-phase commit, 7 managers"
    ),
    "paxos": Row(
        Scenario(protocol=Paxos(), commands=PUTS, timeouts_max=0).system,
        101_674,
        368_868,
        0,
        "Paxos, 2 proposers",
    ),
}
DEFAULT = ["paxos-3", "commit-7", "paxos"]


def cpu_s() -> float:
    used = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    return sum(usage.ru_utime + usage.ru_stime for usage in used)


def run(name: str, mode: str) -> None:
    row = ROWS[name]
    before, begin, idle = calibration.loop_s(), cpu_s(), memory_bytes()
    if mode == "exact":
        found = explore(row.make(), symmetry=False)
    elif mode == "fingerprints":
        budget = Budget(bytes=idle + row.megabytes * 1_000_000)
        found = explore(row.make(), symmetry=False, budget=budget, fingerprints=True)
    else:
        found = explore_parallel(row.make, int(mode), symmetry=False)
    cpu = cpu_s() - begin
    counts = found.unique_states, found.transitions
    ended = found.stopped_by or found.verdict
    if not found.stopped_by:
        assert (*counts, ended) == (row.unique, row.transitions, "holds"), found
    used = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    peak = max(usage.ru_maxrss for usage in used) * UNIT
    share = found.unique_states if mode in ("exact", "fingerprints") else row.unique / int(mode)
    missed = f"{found.missed_below:.0e}" if found.missed_below else "exact"
    label = mode if not mode.isdecimal() else f"{mode} processes"
    print(
        f"{name:9} {row.what:29} {label:13} {found.unique_states:>10,} {cpu:6.2f} "
        f"{found.seconds:6.2f} {peak / 1e6:5.0f} {(peak - idle) / share:6.0f}  {missed:6} "
        f"{ended:7} {before:.3f} {calibration.loop_s():.3f} {os.getloadavg()[0]:5.1f}",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("rows", nargs="*", help=", ".join(ROWS))
    parser.add_argument("--times", type=int, default=1)
    parser.add_argument("--processes", type=int, default=os.cpu_count() or 1)
    parser.add_argument("--one", help="this way, in this process")
    args = parser.parse_args()
    for name in args.rows:
        if name not in ROWS:
            parser.error(f"row {name!r}: expected one of {', '.join(ROWS)}")
    if args.one:
        run(args.rows[0], args.one)
        return
    print(
        f"{'row':9} {'model':29} {'way':13} {'unique':>10} {'CPU s':>6} {'wall s':>6} {'MB':>5} "
        f"{'bytes':>6}  missed ended   canary       load"
    )
    for name in args.rows or DEFAULT:
        for _ in range(args.times):
            for mode in ("exact", "fingerprints", str(args.processes)):
                if mode == "fingerprints" and not ROWS[name].megabytes:
                    continue
                subprocess.run(
                    [sys.executable, "-m", __spec__.name, "--one", mode, name], check=True
                )


if __name__ == "__main__":
    main()
