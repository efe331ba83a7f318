"""Campaigns: run and check many seeds, and report what they covered.

Each seed is one `Simulation.run`, either of the same case or, in a swarm, of settings that the seed
draws (`concur.simulate.swarm`). A campaign without violations says little unless its faults had an
effect, so it counts events, and names those that the protocol's tags and the faults call for but
that never happened.
"""

import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import Any

import msgspec

from concur._internal.parallel import in_processes
from concur.base import Protocol
from concur.errors import BadInput
from concur.faults.kinds import KINDS, Topology, kind_named
from concur.faults.schedule import RANDOM, Schedule, parse, read_schedule, spares_for
from concur.protocols import as_protocol, split_settings
from concur.simulate.case import Case, failures
from concur.simulate.conditions import Conditions
from concur.simulate.swarm import FAULTS, draw_case

SEEDS_MAX = 10_000_000
JOBS_MAX = 1024
REQUIRED_FROM = 50
"""From this many runs on, what never happened in a campaign is a failure of the campaign: a random
schedule has each kind of fault on in half of the runs, but not every fault of it hits something."""
SWARM_REQUIRED_FROM = REQUIRED_FROM * len(FAULTS) // FAULTS.count("all")
"""The same for a swarm, in which only some of the runs have such a schedule."""
DOUBLINGS_MAX = 2
"""How often a seed that completed too few commands is run again, each time twice as long. So runs
can be as short as most schedules allow, instead of as long as the worst one needs."""

CRASHES = ("crash", "leader-crash", "blackout", "torn-write", "wipe", "amnesia")
DEPOSING = (*CRASHES, "leader-isolation", "partition", "pause")
RENAMED = {
    "snapshot_installed": "snapshot transfers",
    "snapshot_over_conflict": "rare: snapshots over a conflicting log",
    "snapshot_of_prefix": "rare: snapshots of a prefix of the log",
    "configuration_overwritten": "rare: overwritten configurations",
}
"""What nodes observe and how coverage calls it."""


class Found(msgspec.Struct, frozen=True):
    """A property that broke under one seed, in a run of so many virtual `seconds`, and the line
    that shows it again."""

    seed: int
    property: str
    reason: str
    replay: str
    seconds: float


class Needed(msgspec.Struct, frozen=True):
    """Something that must happen at least once in a campaign, and why it must."""

    key: str
    why: str


class Run(msgspec.Struct, frozen=True):
    """What a campaign keeps of one run."""

    seed: int
    seconds: float
    commands: int
    deliveries: int
    valid: bool | str
    failures: tuple[tuple[str, str], ...]
    coverage: dict[str, int]


class Campaign(msgspec.Struct, frozen=True, kw_only=True):
    """What came of a campaign. All but `seconds` (wall time) is the same whatever `jobs` was.

    `unknown` are seeds whose history could not be decided in time, `too_short` those that completed
    fewer commands than asked for. `required` are coverage keys that should not be zero, `missing`
    those of them that are; in a campaign of fewer than `required_from` runs that is only a hint.
    """

    runs: int
    commands: int
    violations: tuple[Found, ...]
    coverage: dict[str, int]
    deliveries: int
    unknown: tuple[int, ...]
    too_short: tuple[int, ...]
    required: tuple[Needed, ...]
    missing: tuple[Needed, ...]
    interrupted: bool
    seconds: float
    required_from: int = REQUIRED_FROM

    @property
    def deliveries_per_second(self) -> float:
        """Messages handed to handlers per second of wall time, all jobs together."""
        return self.deliveries / self.seconds if self.seconds else 0.0

    @property
    def exit_status(self) -> int:
        """The status of the command: 1 violated, 3 undecided, 130 interrupted, else 0."""
        if self.violations or self.too_short:
            return 1
        if self.interrupted:
            return 130
        if self.missing and self.runs >= self.required_from:
            return 1
        return 3 if self.unknown else 0

    def to_json(self) -> dict[str, Any]:
        """The object that `--json` prints."""
        return {
            "runs": self.runs,
            "commands": self.commands,
            "violations": [msgspec.to_builtins(found) for found in self.violations],
            "coverage": self.coverage,
            "deliveries_per_second": round(self.deliveries_per_second),
            "unknown": list(self.unknown),
            "too_short": list(self.too_short),
            "missing": [msgspec.to_builtins(needed) for needed in self.missing],
            "interrupted": self.interrupted,
            "seconds": round(self.seconds, 3),
        }


def campaign(
    protocol: Protocol | type[Protocol] | str,
    seeds: Iterable[int],
    *,
    jobs: int = 1,
    commands_min: int = 0,
    swarm: bool = False,
    fixed: Collection[str] = (),
    progress: Callable[[Run], None] | None = None,
    **parameters: Any,
) -> Campaign:
    """Run a protocol under many seeds; `parameters` are the other fields of `Case`.

    `jobs` processes share the work; -1 takes one for each core. `commands_min` is how many commands
    each run must complete: a seed with fewer, and nothing wrong, is run again for twice and then
    four times as long, and its last run counts. `progress` is called with each run, in order of
    seeds. Ctrl-C ends a campaign early: it returns what there is, with `interrupted` set. Raises
    BadInput.

    With `swarm`, each seed also draws the settings of its run. What is given stays fixed: the
    `parameters`, the protocol's parameters that differ from their defaults, and those named in
    `fixed`. `commands_min` keeps the load, the network and the length of runs fixed too.

        campaign(Raft(), range(1000), swarm=True, replicas=3).violations
    """
    if isinstance(protocol, str):
        fixed = (*fixed, *split_settings(protocol)[1])
    protocol = as_protocol(protocol)
    numbers = _bounded(seeds)
    if jobs != -1 and not 1 <= jobs <= JOBS_MAX:
        raise BadInput(f"jobs: {jobs}, expected a whole number from 1 to {JOBS_MAX}, or -1")
    if swarm:
        parameters.setdefault("faults", "all")
    case = Case(protocol=protocol, **parameters)
    draw = partial(case_of, case, swarm_fixed(parameters, fixed, commands_min) if swarm else None)
    protocol.validate(case.replicas)
    needed = required(case)
    coverage: Counter[str] = Counter()
    found: list[Found] = []
    unknown, too_short = [], []
    runs = commands = deliveries = 0
    interrupted = False
    begun = time.perf_counter()
    work = partial(_long_enough, draw, commands_min)
    stream = in_processes(work, numbers, 1 if len(numbers) == 1 else jobs, ordered=True)
    try:
        for run in stream:
            runs += 1
            commands += run.commands
            deliveries += run.deliveries
            coverage.update(run.coverage)
            if commands_min and run.seconds != case.seconds:
                coverage["runs made longer"] += 1
            if run.failures:
                replay = msgspec.structs.replace(draw(run.seed), seconds=run.seconds).replay()
                found += [Found(run.seed, *wrong, replay, run.seconds) for wrong in run.failures]
            elif run.valid == "unknown":
                unknown.append(run.seed)
            elif run.commands < commands_min:
                too_short.append(run.seed)
            if progress is not None:
                progress(run)
    except KeyboardInterrupt:
        interrupted = True
    finally:
        stream.close()
    for need in needed:
        coverage[need.key] += 0
    return Campaign(
        runs=runs,
        commands=commands,
        violations=tuple(found),
        coverage={key: coverage[key] for key in sorted(coverage)},
        deliveries=deliveries,
        unknown=tuple(unknown),
        too_short=tuple(too_short),
        required=needed,
        missing=tuple(need for need in needed if not coverage[need.key]),
        interrupted=interrupted,
        seconds=time.perf_counter() - begun,
        required_from=SWARM_REQUIRED_FROM if swarm else REQUIRED_FROM,
    )


def _bounded(seeds: Iterable[int]) -> Sequence[int]:
    """Return the seeds as a sequence, without reading more than the limit. Raises BadInput."""
    limit = SEEDS_MAX + 1
    numbers = seeds[:limit] if isinstance(seeds, range) else tuple(islice(seeds, limit))
    if not 0 < len(numbers) <= SEEDS_MAX:
        count = f"more than {SEEDS_MAX:,}" if numbers else "none"
        raise BadInput(f"seeds: {count}, expected from 1 to {SEEDS_MAX:,} in one campaign")
    return numbers


def swarm_fixed(given: Iterable[str], fixed: Iterable[str], commands_min: int) -> frozenset[str]:
    """Return the names of the settings that a swarm must not draw."""
    load = ("workload", "clients", "network", "seconds") if commands_min else ()
    return frozenset((*given, *fixed, *load))


def case_of(case: Case, fixed: Collection[str] | None, seed: int) -> Case:
    """Return the case that a campaign runs for `seed`; `fixed` is None unless it is a swarm."""
    case = msgspec.structs.replace(case, seed=seed)
    return case if fixed is None else draw_case(case, fixed)


def required(case: Case) -> tuple[Needed, ...]:
    """What must not stay zero in a campaign of this case, by tags and kinds of fault."""
    tags = case.protocol.tags
    members = tuple(f"r{i + 1}" for i in range(case.replicas))
    spares = case.spares if case.spares is not None else spares_for(case.faults, tags)
    cast = Topology(
        members=members,
        spares=tuple(f"r{case.replicas + i + 1}" for i in range(spares)),
        others=(),
        clients=("c1",),
        tolerance=case.protocol.crash_tolerance(case.replicas),
        tags=tags,
        switches=tuple(f"{r.prefix}1" for r in case.protocol.roles() if r.place == "network"),
    )
    kinds = [kind for kind in _kinds(case.faults) if not kind_named(kind).obstacle(cast)]
    why: dict[str, str] = {}
    for kind in kinds:
        why.setdefault(kind_named(kind).key, f"the faults include {kind}")
    crashes = next((kind for kind in kinds if kind in CRASHES), "")
    if crashes:
        why["restarts"] = f"the faults include {crashes}, after which hosts restart"
        why["dropped: host down"] = f"the faults include {crashes}, and others go on sending"
        if tags.durable:
            why["lost unsynced records"] = f"the faults include {crashes}, and a disk is written"
    deposing = next((kind for kind in kinds if kind in DEPOSING), "")
    if tags.leader and cast.tolerance and deposing:
        why["leader changes"] = f"the protocol has a leader, and the faults include {deposing}"
    if "wipe" in kinds:
        why["wiped replicas recovered"] = "the protocol recovers wiped replicas, and some are wiped"
        if tags.log:
            why["snapshot transfers"] = "a wiped replica needs a snapshot once logs have been cut"
    if case.clients > 1:
        why["contended operations"] = "there are several clients"
    return tuple(Needed(key, reason) for key, reason in why.items())


def _kinds(faults: "str | Schedule") -> tuple[str, ...]:
    """The kinds of fault that are asked for by name; a schedule written by hand asks for none."""
    if not isinstance(faults, str):
        return ()
    text = faults.strip()
    if text.startswith("@") or text.endswith(".json"):
        read_schedule(text.removeprefix("@"))
        return ()
    if text in ("none", *RANDOM):  # steered schedules have too few of each kind to require it
        return tuple(KINDS) if text == "all" else ()
    return tuple(parse(text))


# --- running --------------------------------------------------------------------------------------


def run_case(case: Case) -> Run:
    """Run and check one case. What raises, other than BadInput, is a failure of the run."""
    try:
        simulation = case.run(recorder=Conditions())
    except BadInput:
        raise
    except Exception as error:
        wrong = (("no_run_raises", f"{type(error).__name__}: {error}"),)
        return Run(case.seed, case.seconds, 0, 0, "unknown", wrong, {})
    coverage = {RENAMED.get(key, key): n for key, n in simulation.coverage_.items()}
    coverage["leader changes"] = max(0, coverage.pop("leader", 0) - 1)
    return Run(
        seed=case.seed,
        seconds=case.seconds,
        commands=simulation.coverage_.get("operations: ok", 0),
        deliveries=simulation.world_.deliveries,
        valid=simulation.verdict_.valid,
        failures=failures(simulation),
        coverage=coverage,
    )


def _long_enough(draw: Callable[[int], Case], commands_min: int, seed: int) -> Run:
    case = draw(seed)
    run = run_case(case)
    for _ in range(DOUBLINGS_MAX):
        if run.commands >= commands_min or run.failures or run.valid is not True:
            break
        run = run_case(msgspec.structs.replace(case, seconds=2 * run.seconds))
    return run
