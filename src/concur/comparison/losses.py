"""Keep one region down for the rest of a run, and measure the outage and the settled latency.

Pass each `loss_task` to `concur.comparison.run.run`, and the results to `losses_of`.

All servers of the region stop. Its clients keep running and count in every figure, as users do
when their nearest data center fails.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec

from concur.base import Protocol
from concur.comparison.phases import ByRegion, median_phase
from concur.comparison.placement import Placement
from concur.comparison.run import Run, Task
from concur.comparison.setting import Setting
from concur.errors import BadInput
from concur.faults.catalogue import RegionDown
from concur.faults.episodes import failover_s
from concur.faults.schedule import Schedule
from concur.workloads import Recorded

EACH_REGION = "each-region"
SETTLE_FAILOVERS, SETTLE_ROUND_TRIPS = 3, 4
"""A cluster gets at least their sum to settle, and is then measured for as long again."""
LOSS_AFTER_S_MAX = 1.0
"""The region fails this long after the warm-up, or after a tenth of a shorter run."""
TOO_FEW_REQUESTS = "too few requests followed it; use a higher rate, or a longer run or trace"
OUTAGES = {
    "outage_s": "unavailable_s",
    "read_outage_s": "read_unavailable_s",
    "write_outage_s": "write_unavailable_s",
}


class Loss(msgspec.Struct, frozen=True):
    """What the loss of one region costs. Outages are the worst seed's, latencies the median.

    Attributes
    ----------
    region : str
        The region that was lost.
    survived : bool or None
        False if, in some seed, reads or writes were not served again or something was violated.
        None if no seed had enough requests after the loss to tell. Unless it is True, the outages
        are None and the other figures are empty.
    outage_s, read_outage_s, write_outage_s : float or None
        The downtime of the worst client region: in all, of its reads, and of its writes.
    outage_s_by_region : dict
        `{client region: {"read": seconds, "write": seconds}}`.
    latency_ms, latency_ms_by_region : dict
        The settled `p50`, `p99`, `p999`, `read_p50` and `write_p50`, in all and by client region.
    leaders : tuple
        The region of the leader that took over, in each seed; None without a leader.
    runs : tuple of Run
        The result of each seed, with its verdict.
    """

    region: str
    survived: bool | None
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

    @property
    def status(self) -> str:
        """One of "survived", "no recovery" and "not measured"."""
        return {True: "survived", False: "no recovery", None: "not measured"}[self.survived]

    def __repr__(self) -> str:
        cost = f"outage {self.outage_s:.3g} s" if self.survived else self.status
        return f"<Loss of {self.region}: {cost}>"


def settling_s(protocol: Protocol, given: Setting) -> float:
    """Return the time that a cluster gets to settle after a loss."""
    return SETTLE_FAILOVERS * failover_s(protocol) + SETTLE_ROUND_TRIPS * given.round_trip_max_s()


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
) -> Task:
    """Return a run in which `region` fails after the warm-up.

    A generated load is extended if the protocol needs longer to settle. Raises BadInput for a
    trace that is too short.
    """
    at_s = given.warmup_s + min(LOSS_AFTER_S_MAX, given.seconds / 10)
    settle_s = settling_s(protocol, given)
    seconds = max(given.seconds, at_s + 2 * settle_s)
    if isinstance(given.workload, Recorded) and seconds > given.seconds:
        raise BadInput(
            f"lose: {given.workload.name} lasts {given.seconds:.3g} s, expected at least "
            f"{seconds:.3g} s for {protocol.label} to settle; use a longer trace, "
            f"{given.workload.name}:repeat=N or a preset"
        )
    # The region returns only after the last requests have had time to complete without it.
    schedule = Schedule((RegionDown(at_s=at_s, region=region),), seconds + settle_s / 2)
    whole_trace = given.whole_trace and given.workload.open_loop
    given = msgspec.structs.replace(given, seconds=seconds, whole_trace=whole_trace)
    return Task(index, protocol, seed, schedule, given, placement.replicas, lost=region)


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
    if any(one.valid is False or one.recovered is False for one in runs):
        return Loss(region, False, leaders, runs)
    if not (phases := [one.phases["settled"] for one in runs if one.recovered]):
        return Loss(region, None, leaders, runs)
    outages: dict[str, Any] = {
        name: max(one.metrics[metric] for one in runs) for name, metric in OUTAGES.items()
    }
    worst: ByRegion = {}
    for one in runs:
        for clients, kinds in one.unavailable_s_by_region.items():
            own = worst.setdefault(clients, {})
            own |= {kind: max(seconds, own.get(kind, 0.0)) for kind, seconds in kinds.items()}
    latency = msgspec.structs.asdict(median_phase(phases))
    return Loss(region, True, leaders, runs, outage_s_by_region=worst, **outages, **latency)
