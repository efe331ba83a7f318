"""Keep one region down for the rest of a run, and measure the outage and the settled latency.

`lose_regions` does so for one protocol and placement. To use workers or a store of runs, pass each
`loss_task` to `concur.score.run.run`, and the results to `losses_of`.

All servers of the region stop. Its clients keep running and count in every figure, as users do
when their nearest data center fails.
"""

import statistics
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec

from concur.base import Protocol
from concur.errors import BadInput
from concur.faults.base import Fault
from concur.faults.catalogue import RegionDown
from concur.faults.episodes import failover_s
from concur.faults.schedule import Schedule
from concur.score.phases import ByRegion, median_phase, medians_by_region
from concur.score.placement import Placement
from concur.score.run import Run, Task, run
from concur.score.setting import Setting
from concur.workloads import Recorded

EACH_REGION = "each-region"
SETTLE_FAILOVERS, SETTLE_ROUND_TRIPS = 3, 4
"""A cluster gets at least their sum to settle, and is then measured for as long again."""
OUTAGES = {
    "outage_s": "unavailable_s",
    "read_outage_s": "read_unavailable_s",
    "write_outage_s": "write_unavailable_s",
}


class Loss(msgspec.Struct, frozen=True):
    """What the loss of one region costs. Each figure is the median over the seeds.

    Attributes
    ----------
    region : str
        The region that was lost.
    survived : bool
        Whether, in every seed, all clients' reads and writes were served again without the region,
        and nothing was violated. If not, the outages are None and the other figures are empty.
    outage_s, read_outage_s, write_outage_s : float or None
        The downtime of the worst client region: in all, of its reads, and of its writes.
    outage_s_by_region : dict
        `{client region: {"read": seconds, "write": seconds}}`.
    latency_ms, latency_ms_by_region : dict
        The settled `p50`, `p99`, `read_p50` and `write_p50`, in all and by client region.
    leaders : tuple
        The region of the leader that took over, in each seed; None without a leader.
    runs : tuple of Run
        The result of each seed, with its verdict.
    """

    region: str
    survived: bool
    leaders: tuple[str | None, ...]
    runs: tuple[Run, ...]
    outage_s: float | None = None
    read_outage_s: float | None = None
    write_outage_s: float | None = None
    outage_s_by_region: ByRegion = {}
    latency_ms: dict[str, float] = {}
    latency_ms_by_region: ByRegion = {}

    def as_json(self) -> dict[str, Any]:
        """Return the attributes without `runs`."""
        fields = msgspec.structs.asdict(self) | {"leaders": list(self.leaders)}
        return {name: value for name, value in fields.items() if name != "runs"}

    def __repr__(self) -> str:
        cost = f"outage {self.outage_s:.3g} s" if self.survived else "not survived"
        return f"<Loss of {self.region}: {cost}>"


def lose_regions(
    protocol: Protocol,
    given: Setting,
    placement: Placement,
    *,
    lose: "str | Sequence[str]" = EACH_REGION,
    seeds: Sequence[int] = (0,),
) -> tuple[Loss, ...]:
    """Simulate the loss of each region of `lose` in this process. Raises BadInput."""
    regions = lost_regions(lose, protocol, given, placement)
    tasks = [loss_task(protocol, given, placement, r, seed) for r in regions for seed in seeds]
    return losses_of(map(run, tasks))


def lost_regions(
    lose: "str | Sequence[str]", protocol: Protocol, given: Setting, placement: Placement
) -> tuple[str, ...]:
    """Return the regions named by `lose`; "each-region" names those with a replica.

    Raises BadInput for an unknown region, and on a network with only one.
    """
    network = given.network
    names = [name.strip() for name in lose.split(",")] if isinstance(lose, str) else lose
    if not (isinstance(names, Sequence) and names and all(isinstance(n, str) for n in names)):
        raise BadInput(f"lose: {lose!r:.60}, expected {EACH_REGION} or the names of regions")
    if len(network.regions) == 1:
        raise BadInput(f"lose: {network.name} has one region, expected a network such as wan-3")
    if list(names) == [EACH_REGION]:
        single = [role.count for role in protocol.roles() if role.place == "replica"] == [1]
        return tuple(dict.fromkeys(placement.replicas[: 1 if single else None]))
    try:
        return tuple(dict.fromkeys(map(network.region, names)))
    except BadInput as error:
        raise BadInput(f"lose: {error}; or {EACH_REGION}") from None


def loss_task(
    protocol: Protocol,
    given: Setting,
    placement: Placement,
    region: str,
    seed: int = 0,
    *,
    index: int = 0,
    faults: Sequence[Fault] = (),
) -> Task:
    """Return a run in which `region` fails after the warm-up, beside any other `faults`.

    A generated load is extended if the protocol needs longer to settle. Raises BadInput for a
    trace that is too short.
    """
    round_trip_s = given.round_trip_max_s()
    at_s = given.warmup_s + min(1.0, given.seconds / 10)
    settle_s = SETTLE_FAILOVERS * failover_s(protocol) + SETTLE_ROUND_TRIPS * round_trip_s
    seconds = max(given.seconds, at_s + 2 * settle_s)
    if isinstance(given.workload, Recorded) and seconds > given.seconds:
        raise BadInput(
            f"lose: {given.workload.name} lasts {given.seconds:.3g} s, expected at least "
            f"{seconds:.3g} s for {protocol.label} to settle; use a longer trace or a preset"
        )
    # The region returns only after the last requests have had time to complete without it.
    schedule = Schedule((RegionDown(at_s=at_s, region=region), *faults), seconds + settle_s / 2)
    whole_trace = given.whole_trace and given.workload.open_loop
    given = msgspec.structs.replace(given, seconds=seconds, whole_trace=whole_trace)
    return Task(index, protocol, seed, schedule, given, placement, lost=region)


def led_from(leader: str | None, runs: Iterable[Run]) -> Iterator[Run]:
    """Return the runs that settled with their leader in the region `leader`."""
    return (one for one in runs if one.leader_region_at_end == leader)


def losses_of(runs: Iterable[Run]) -> tuple[Loss, ...]:
    """Summarise the runs of one protocol and placement: one `Loss` for each region, by name."""
    groups: dict[str, list[Run]] = {}
    for one in sorted(runs, key=lambda one: one.seed):
        groups.setdefault(one.lost or "", []).append(one)
    return tuple(_loss(region, tuple(groups[region])) for region in sorted(groups))


def _loss(region: str, runs: tuple[Run, ...]) -> Loss:
    leaders = tuple(one.leader_region_at_end for one in runs)
    if any(one.valid is False or "settled" not in one.phases for one in runs):
        return Loss(region, False, leaders, runs)
    outages: dict[str, Any] = {
        name: statistics.median(one.metrics[metric] for one in runs)
        for name, metric in OUTAGES.items()
    }
    outages["outage_s_by_region"] = medians_by_region([r.unavailable_s_by_region for r in runs])
    latency = msgspec.structs.asdict(median_phase([one.phases["settled"] for one in runs]))
    return Loss(region, True, leaders, runs, **outages, **latency)
