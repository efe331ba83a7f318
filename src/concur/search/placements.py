"""Rank the placements of replicas by round-trip arithmetic, so that only a few are simulated.

A protocol declares the route of its reads and writes (`Protocol.request_paths`). That gives the
latency of each client region for any placement, without faults, queueing or conflicts. Small
problems are enumerated. For larger ones, a best-first search moves one replica at a time. For a
chain, whose order matters, that search always runs and also reverses stretches of the chain.

The zones of a region are nearly interchangeable, so that search fills them in one order, and a
ranking has only the best use of zones for each choice of regions.
"""

import heapq
import math
import operator
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, lru_cache, partial
from itertools import combinations_with_replacement, islice, zip_longest

from concur.comparison.phases import LATENCIES, QUANTILES
from concur.comparison.placement import (
    by_region,
    in_turns,
    place_for_paths,
    read_share,
    requests_by_region,
    round_trip_ns,
    spread_out,
)
from concur.comparison.setting import Setting
from concur.search.objective import Requirement
from concur.search.traffic_estimate import TrafficEstimate
from concur.search_hints import RequestPath, is_chain, latencies, reversals
from concur.simulate.named_metrics import COST

Regions = tuple[str, ...]
"""The region of each replica, the leader first."""
Paths = tuple[RequestPath, RequestPath]
"""The paths of a read and of a write."""

ENUMERATED_MAX = 2000
BEAM = 12
"""The search ends when no single move improves on any of this many best placements."""
MEAN = "latency_ms_mean"
CACHED_MAX = 50_000
ERRORS = (1.0, 1.1, 1.3, 0.8)
"""Factors by which an estimate of latency or traffic may be off. Each gets its best placement."""


class ReplicaRead(RequestPath, frozen=True):
    """The path of a read, except for clients near a read replica, which may be `local`."""

    local: bool = False


class Arithmetic:
    """Estimates the metrics of a placement under the conditions `given`."""

    def __init__(self, given: Setting) -> None:
        network, self.given = given.network, given
        self.regions = given.replica_sites()
        self.homes = [s for s in self.regions if s in network.sites_of(given.leader or s)]
        self.round_trip_ms = {
            a: {b: round_trip_ns(network, a, b) / 1e6 for b in network.regions}
            for a in network.regions
        }
        self.clients = requests_by_region(given, given.region_of_clients())
        self.read_share = read_share(given)
        self._sync_ms = given.costs.disk.sync_ns / 1e6
        self._open_loop = given.workload.open_loop
        # Protocols and metrics share most of their paths and placements.
        self._latencies = lru_cache(CACHED_MAX)(self._latencies_of)
        self._ordered = lru_cache(CACHED_MAX)(self._canonical)
        self._region = {site: network.region_of(site) for site in network.regions}
        self._zones = by_region(network, self.regions)
        for zones in self._zones.values():
            zones.sort(key=lambda z: (z != given.leader, z in given.witnesses, -self.clients[z]))

    @cached_property
    def _traffic(self) -> TrafficEstimate:
        return TrafficEstimate(self.given, self.round_trip_ms)

    def _latencies_of(self, path: RequestPath, regions: Regions) -> list[float]:
        trips, readers = self.round_trip_ms, self.given.read_replicas
        found = latencies(trips, path, regions, self.clients)
        if isinstance(path, ReplicaRead):
            wait = dict(zip(readers, latencies(trips, path, regions, readers), strict=True))
            rivals = regions[:1] if path.local and path.via == "leader" else regions
            for i, client in enumerate(self.clients):
                if (near := min(readers + rivals, key=trips[client].__getitem__)) in readers:
                    found[i] = trips[client][near] + (0.0 if path.local else wait[near])
        return found

    def _rates(self, reads: list[float], writes: list[float]) -> Sequence[float]:
        """Return each region's weight, which in a closed loop is its commands per ms."""
        if self._open_loop:
            return list(self.clients.values())
        share, think_ms = self.read_share, self.given.workload.think_s * 1e3
        return [
            count / max(share * read + (1 - share) * (write + self._sync_ms) + think_ms, 1e-3)
            for count, read, write in zip(self.clients.values(), reads, writes, strict=True)
        ]

    def commands_per_s(self, paths: Paths, regions: Regions) -> float:
        """Return the throughput if no server is ever busy."""
        rates = self._rates(*(self._latencies(path, regions) for path in paths))
        return self.given.offered() or 1e3 * sum(rates)

    def estimate_ms(self, paths: Paths, regions: Regions, metric: str) -> tuple[float, float]:
        """Return a latency metric and the mean latency. Any other metric gives the mean twice.

        `METRIC@REGION` gives the metric for the clients of that region.
        """
        reads, writes = self._latencies(paths[0], regions), self._latencies(paths[1], regions)
        rates, share = self._rates(reads, writes), self.read_share
        read_ms, write_ms = (
            sum(map(operator.mul, ms, rates)) / sum(rates) for ms in (reads, writes)
        )
        mean = share * read_ms + (1 - share) * (write_ms + self._sync_ms)
        metric, _, region = metric.partition("@")
        kind, _, statistic = LATENCIES.get(metric, "").rpartition("_")
        if statistic not in QUANTILES:
            return mean, mean
        places: Sequence[int] = range(len(rates))
        if region:
            places = [
                i for i, site in enumerate(self.clients) if region in (site, self._region[site])
            ]
        weighted = [] if kind == "write" else [(reads[i], rates[i] * share) for i in places]
        if kind != "read":
            weighted += [(writes[i] + self._sync_ms, rates[i] * (1 - share)) for i in places]
        return _quantile(weighted, QUANTILES[statistic]), mean

    def _estimate(
        self, paths: Paths, regions: Regions, metric: str, error: float = 1.0
    ) -> tuple[float, float]:
        """Do as `estimate_ms`, also for the cost, and scale what is uncertain by `error`."""
        value, mean = self.estimate_ms(paths, regions, metric)
        if metric == COST and self.given.prices:
            bill = self._traffic.bill(self.given.prices, paths, regions)
            return bill.nodes + error * (bill.total - bill.nodes), mean
        return error * value, mean

    def shortlist(
        self,
        paths: Paths,
        replicas: int,
        metrics: Sequence[str],
        count: int,
        excess: Callable[[Regions], int],
        bounds: Sequence[Requirement] = (),
        survive: int | str = 0,
    ) -> list[Regions]:
        """Return up to `count` placements, taken in turn from the ranking by each of `metrics`.

        A placement is allowed only if its `excess` is 0; lower values guide the search there.
        Cost pulls against latency, so with both, the best placements within the `bounds` are added.
        """
        wanted = [metric for metric in metrics if "latency" in metric or metric == COST]
        rankings = [self.ranked(paths, replicas, metric, excess) for metric in (*wanted, MEAN)]
        merged = (one for row in zip_longest(*rankings) for one in row if one is not None)
        led = (self._worst_led(paths, regions, metrics[0]) for regions in merged)
        found = list(dict.fromkeys(led))
        bounds = [one for one in bounds if one.subject in wanted]
        within = self._within(paths, found, metrics[0], bounds, survive) if COST in wanted else ()
        return list(dict.fromkeys((*within, *found[:count])))

    def _within(
        self,
        paths: Paths,
        placements: list[Regions],
        metric: str,
        bounds: Sequence[Requirement],
        survive: int | str,
    ) -> Iterator[Regions]:
        """Yield, for each of `ERRORS`, the best placement by `metric` that meets the `bounds`."""

        def meets(error: float, regions: Regions) -> bool:
            return not any(
                bound.beyond(self._estimate(paths, left, bound.subject, error)[:1])
                for bound in bounds
                for left in self._survivors(regions, 0 if bound.metric == COST else survive)
            )

        ranked = sorted(placements, key=lambda regions: self._estimate(paths, regions, metric))
        for error in ERRORS:
            yield from islice(filter(partial(meets, error), ranked), 1)

    def _survivors(self, regions: Regions, survive: int | str) -> Iterator[Regions]:
        """Yield a placement, and what is left of it after each loss, with each possible leader."""
        yield regions
        everyone, full = range(len(regions)), len(regions) - len(self.given.witnesses)
        places = [self._region[site] if survive == "region" else site for site in regions]
        for first in everyone if survive else ():
            if isinstance(survive, int):
                left = [i for i in everyone if not first <= i < first + survive]
            else:
                left = [i for i in everyone if places[i] != places[first]]
            for leader in [0] if 0 in left else [i for i in left if i < full]:
                yield led_by(regions[leader], tuple(regions[i] for i in left))

    def _worst_led(self, paths: Paths, regions: Regions, metric: str) -> Regions:
        """Return the placement with its worst leader first, if any replica may be the leader."""
        if paths[1].via != "forwarded" or self.given.leader is not None:
            return regions
        orders = (self._ordered(led_by(home, regions), True) for home in sorted(set(regions)))
        return max(orders, key=lambda order: self.estimate_ms(paths, order, metric))

    def ranked(
        self, paths: Paths, replicas: int, metric: str, excess: Callable[[Regions], int]
    ) -> list[Regions]:
        """Return allowed placements, best first. Of those with equal estimates, keep the most
        compact.
        """
        has_leader = any(path.via not in ("nearest", "client") for path in paths)
        scores: dict[Regions, tuple[float, ...]] = {}

        chain, network, witnesses = is_chain(paths), self.given.network, self.given.witnesses
        replicas -= len(witnesses)  # they do not move, and are appended to each placement
        count = len(self.homes) * math.comb(len(self.regions) + replicas - 2, replicas - 1)

        def score(regions: Regions) -> None:
            if network.zones and count > ENUMERATED_MAX:
                regions = self._in_first_zones(regions)
            if not chain:
                regions = self._ordered(regions, has_leader or self.given.leader is not None)
                regions = self._worst_led(paths, regions, metric)
            if regions not in scores and regions[0] in self.homes:
                voters = regions + witnesses
                value, mean = self._estimate(paths, voters, metric)
                overload = self._traffic.overload(paths, voters) if network.shared_links else 0
                extent = sum(map(self.round_trip_ms[regions[0]].__getitem__, regions))
                scores[regions] = excess(voters), overload, round(value, 6), round(mean, 6), extent

        for home in self.homes:
            if count <= ENUMERATED_MAX:
                for rest in combinations_with_replacement(self.regions, replicas - 1):
                    score((home, *rest))
                continue
            trips = {site: self.round_trip_ms[home][site] for site in self.regions}
            nearest = sorted(trips, key=trips.__getitem__)
            score((home, *(nearest[i % len(nearest)] for i in range(1, replicas))))
            if network.zones:
                score(tuple(spread_out(network, home, trips, replicas)))
        if chain and not self.given.replica_regions:  # the default of `compare`
            score(place_for_paths(self.given, replicas, self.given.leader, paths).replicas)
        if chain or count > ENUMERATED_MAX:
            expanded: set[Regions] = set()
            while fresh := set(heapq.nsmallest(BEAM, scores, key=scores.__getitem__)) - expanded:
                expanded |= fresh
                for regions in sorted(fresh):
                    for neighbour in (
                        *self._moves(regions),
                        *(reversals(regions) if chain else ()),
                    ):
                        score(neighbour)
        distinct: dict[tuple[float, ...], Regions] = {}
        for key, regions in sorted((key, regions) for regions, key in scores.items()):
            is_forbidden, *estimates, _ = key
            if not is_forbidden:
                distinct.setdefault(tuple(estimates), regions)
        by_regions: dict[Regions, Regions] = {}
        for regions in distinct.values():
            first, *others = map(self._region.__getitem__, regions)
            by_regions.setdefault(
                (first, *(others if chain else sorted(others))), regions + witnesses
            )
        return list(by_regions.values())

    def _in_first_zones(self, regions: Regions) -> Regions:
        """Return the same placement in the preferred zones of each region."""
        free = {self._region[site]: iter(self._zones[self._region[site]]) for site in regions}
        zone = {site: next(free[self._region[site]]) for site in dict.fromkeys(regions)}
        return tuple(map(zone.__getitem__, regions))

    def _canonical(self, regions: Regions, keep_first: bool) -> Regions:
        """Order the replicas as `compare` does: round robin over their regions, nearest first."""
        home = regions[0] if keep_first else min(regions)
        return in_turns(home, self.round_trip_ms[home], regions)

    def _moves(self, regions: Regions) -> Iterator[Regions]:
        """Yield the placements that differ in one replica, one region's replicas, or the leader."""
        used = set(map(self._region.__getitem__, regions))
        sites = [
            s for at, zones in self._zones.items() for s in (zones if at in used else zones[:1])
        ]
        for old in dict.fromkeys(regions):
            at = regions.index(old)
            yield (old, *regions[:at], *regions[at + 1 :])
            for new in sites:
                yield (*regions[:at], new, *regions[at + 1 :])
                yield tuple(new if region == old else region for region in regions)


def led_by(leader: str, regions: Regions) -> Regions:
    """Return `regions` with a replica in `leader` first, and the others in their order."""
    at = regions.index(leader)
    return leader, *regions[:at], *regions[at + 1 :]


def _quantile(weighted: list[tuple[float, float]], share: float) -> float:
    left = share * sum(map(operator.itemgetter(1), weighted))
    for value, weight in sorted(weighted):
        left -= weight
        if left <= 0 < weight:
            return value
    return max(weighted)[0]
