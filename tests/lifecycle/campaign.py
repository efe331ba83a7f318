"""Run schedules until a budget of CPU time is spent, and report failures and what was exercised."""

import argparse
import itertools
import math
import os
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass, field

from tests.lifecycle.actions import ACTIONS
from tests.lifecycle.faults import FAULTS
from tests.lifecycle.processes import RealProcesses
from tests.lifecycle.schedule import PROTOCOLS, Schedule, run, shrink
from tests.lifecycle.simulation import Simulation


@dataclass(frozen=True)
class Campaign:
    """What to run. `option` chooses among `variants`, the first argument of `schedule.draw`."""

    module: str
    schedule: type
    run: Callable
    actions: dict
    faults: dict
    option: str
    variants: tuple[str, ...]
    simulation: type
    real: type | None = None


SERVERS = Campaign(
    "tests.lifecycle", Schedule, run, ACTIONS, FAULTS, "--protocols", PROTOCOLS, Simulation,
    RealProcesses,
)  # fmt: skip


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
    campaign, tally, began_s = options.campaign, Tally(), _cpu_s()
    cases = ((variant, seed) for seed in options.seeds for variant in options.variants)
    with _product(options):
        for number, case in enumerate(cases):
            if (number + number // len(options.variants) * options.skew) % options.jobs != job:
                continue
            result = campaign.run(campaign.schedule.draw(*case), options.backend)
            tally.schedules += 1
            tally.counts.update(result.counts)
            tally.cpu_s = _cpu_s() - began_s
            if result.violation:
                if options.shrinks and options.backend is campaign.simulation:
                    result = shrink(result, campaign.run)
                tally.failures.append(_describe(result, options))
                print(tally.failures[-1], flush=True)
            spent = _cpu_s() - began_s > 60 * options.minutes / options.jobs
            if spent or len(tally.failures) >= options.failures:
                break
    return tally


def _product(options):
    return options.campaign.faults[options.fault]() if options.fault else nullcontext()


def _describe(result, options):
    flags = " --real" * (options.backend is RealProcesses)
    flags += f" --fault {options.fault}" if options.fault else ""
    command = f"python -m {options.campaign.module}{flags} --replay '{result.schedule}'"
    return f"{result.violation}\n    {command}"


def _seeds(text):
    first, colon, end = text.partition(":")
    return range(int(first), int(end or 2**62) if colon else int(first) + 1)


def _parse(arguments, campaign):
    parser = argparse.ArgumentParser(f"python -m {campaign.module}", description=__doc__)
    parser.set_defaults(campaign=campaign, backend=campaign.simulation)
    add = parser.add_argument
    add("--minutes", type=float, default=20, help="CPU minutes of all jobs together (20)")
    add("--seeds", type=_seeds, default="0:", help="FIRST:END, FIRST: or one seed (0:)")
    add(campaign.option, dest="variants", nargs="+", default=campaign.variants, metavar="NAME")
    add("--jobs", type=int, default=1, help="processes; -1 for one on each core (1)")
    add("--failures", type=int, default=1, help="a job stops after this many (1)")
    add("--no-shrink", dest="shrinks", action="store_false", help="report failures as found")
    if campaign.real:
        add("--real", dest="backend", action="store_const", const=campaign.real,
            default=campaign.simulation, help="run real processes on real time")  # fmt: skip
    add("--fault", choices=campaign.faults, help="switch off a safeguard, to test the campaign")
    add(
        "--replay",
        type=campaign.schedule.parse,
        metavar="SCHEDULE",
        help="run one schedule, and print its steps",
    )
    add("--verbose", "-v", action="store_true", help="with --replay, print the nodes' logs too")
    options = parser.parse_args(arguments)
    if options.fault and options.backend is RealProcesses:
        parser.error("--fault works only in the simulation; omit --real")
    options.jobs = options.jobs if options.jobs > 0 else os.cpu_count()
    options.skew = int(math.gcd(options.jobs, len(options.variants)) > 1)
    return options


def main(arguments=None, campaign=SERVERS):
    """Return 0 if no schedule failed and every action ran, and otherwise 1."""
    options = _parse(arguments, campaign)
    if options.replay:
        with _product(options):
            result = campaign.run(options.replay, options.backend, options.verbose)
        print(*result.lines, result.violation or "No violations found", sep="\n")
        return int(result.violation is not None)
    if options.jobs == 1:
        tallies = [_share(options, 0)]
    else:
        with ProcessPoolExecutor(options.jobs) as pool:
            tallies = list(pool.map(_share, itertools.repeat(options), range(options.jobs)))
    counts = sum((tally.counts for tally in tallies), Counter())
    for name in (*campaign.actions, *sorted(counts.keys() - campaign.actions.keys())):
        print(f"{counts[name]:9,}  {name}")
    schedules, failures = sum(t.schedules for t in tallies), sum(len(t.failures) for t in tallies)
    cpu_s = sum(tally.cpu_s for tally in tallies)
    print(f"{schedules:,} schedules in {cpu_s:.0f} CPU-seconds; {failures} failed")
    idle = [name for name in campaign.actions if not counts[name]]
    if idle and not failures:
        print(f"error: these actions never ran: {', '.join(idle)}")
    return int(bool(failures or idle))
