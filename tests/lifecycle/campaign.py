"""Run schedules until a budget of CPU time is spent, and report failures and what was exercised."""

import argparse
import itertools
import math
import os
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass, field

from tests.lifecycle.actions import ACTIONS
from tests.lifecycle.faults import FAULTS
from tests.lifecycle.processes import RealProcesses
from tests.lifecycle.schedule import PROTOCOLS, Schedule, run, shrink
from tests.lifecycle.simulation import Simulation


@dataclass
class Tally:
    schedules: int = 0
    cpu_s: float = 0.0
    counts: Counter = field(default_factory=Counter)
    failures: list = field(default_factory=list)


def _cpu_s():
    return sum(os.times()[:4])  # with that of child processes


def _share(options, job):
    """Run every `options.jobs`th schedule, from the `job`th on."""
    tally, began_s = Tally(), _cpu_s()
    cases = ((protocol, seed) for seed in options.seeds for protocol in options.protocols)
    with _product(options):
        for number, case in enumerate(cases):
            if (number + number // len(options.protocols) * options.skew) % options.jobs != job:
                continue
            result = run(Schedule.draw(*case), options.backend)
            tally.schedules += 1
            tally.counts.update(result.counts)
            tally.cpu_s = _cpu_s() - began_s
            if result.violation:
                if options.shrinks and options.backend is Simulation:
                    result = shrink(result)
                tally.failures.append(_describe(result, options))
                print(tally.failures[-1], flush=True)
            spent = _cpu_s() - began_s > 60 * options.minutes / options.jobs
            if spent or len(tally.failures) >= options.failures:
                break
    return tally


def _product(options):
    return FAULTS[options.fault]() if options.fault else nullcontext()


def _describe(result, options):
    flags = " --real" * (options.backend is RealProcesses)
    flags += f" --fault {options.fault}" if options.fault else ""
    return f"{result.violation}\n    python -m tests.lifecycle{flags} --replay '{result.schedule}'"


def _seeds(text):
    first, colon, end = text.partition(":")
    return range(int(first), int(end or 2**62) if colon else int(first) + 1)


def _parse(arguments):
    parser = argparse.ArgumentParser("python -m tests.lifecycle", description=__doc__)
    add = parser.add_argument
    add("--minutes", type=float, default=20, help="CPU minutes of all jobs together (20)")
    add("--seeds", type=_seeds, default="0:", help="FIRST:END, FIRST: or one seed (0:)")
    add("--protocols", nargs="+", default=PROTOCOLS, metavar="NAME")
    add("--jobs", type=int, default=1, help="processes; -1 for one on each core (1)")
    add("--failures", type=int, default=1, help="a job stops after this many (1)")
    add("--no-shrink", dest="shrinks", action="store_false", help="report failures as found")
    add("--real", dest="backend", action="store_const", const=RealProcesses, default=Simulation,
        help="run real processes on real time")  # fmt: skip
    add("--fault", choices=FAULTS, help="switch off a safeguard, to test the campaign")
    add(
        "--replay",
        type=Schedule.parse,
        metavar="SCHEDULE",
        help="run one schedule, and print its steps",
    )
    add("--verbose", "-v", action="store_true", help="with --replay, print the nodes' logs too")
    options = parser.parse_args(arguments)
    if options.fault and options.backend is RealProcesses:
        parser.error("--fault works only in the simulation; omit --real")
    options.jobs = options.jobs if options.jobs > 0 else os.cpu_count()
    options.skew = int(math.gcd(options.jobs, len(options.protocols)) > 1)
    return options


def main(arguments=None):
    """Return 0 if no schedule failed and every action ran, and otherwise 1."""
    options = _parse(arguments)
    if options.replay:
        with _product(options):
            result = run(options.replay, options.backend, options.verbose)
        print(*result.lines, result.violation or "No violations found", sep="\n")
        return int(result.violation is not None)
    if options.jobs == 1:
        tallies = [_share(options, 0)]
    else:
        with ProcessPoolExecutor(options.jobs) as pool:
            tallies = list(pool.map(_share, itertools.repeat(options), range(options.jobs)))
    counts = sum((tally.counts for tally in tallies), Counter())
    for name in (*ACTIONS, *sorted(counts.keys() - ACTIONS.keys())):
        print(f"{counts[name]:9,}  {name}")
    schedules, failures = sum(t.schedules for t in tallies), sum(len(t.failures) for t in tallies)
    cpu_s = sum(tally.cpu_s for tally in tallies)
    print(f"{schedules:,} schedules in {cpu_s:.0f} CPU-seconds; {failures} failed")
    idle = [name for name in ACTIONS if not counts[name]]
    if idle and not failures:
        print(f"error: these actions never ran: {', '.join(idle)}")
    return int(bool(failures or idle))
