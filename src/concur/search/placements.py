"""Rank the placements of replicas by round-trip arithmetic, so that only a few are simulated.

A protocol declares the route of its reads and writes (`Protocol.request_paths`). That gives the
latency of each client region for any placement, without faults, queueing or conflicts. Small
problems are enumerated. For larger ones, a best-first search moves one replica at a time. For a
chain, whose order matters, that search always runs and also reverses stretches of the chain.
"""

import heapq
import math
import operator
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from itertools import combinations_with_replacement, islice, zip_longest

from concur.comparison.phases import LATENCIES, QUANTILES
from concur.comparison.placement import (
    place_for_paths,
    read_share,
    requests_by_region,
    round_trip_ns,
)
from concur.comparison.setting import Setting
from concur.search_hints import RequestPath, is_chain, latencies, reversals

Regions = tuple[str, ...]
"""The region of each replica, the leader first."""
Paths = tuple[RequestPath, RequestPath]
"""The paths of a read and of a write."""

ENUMERATED_MAX = 2000
BEAM = 12
"""The search ends when no single move improves on any of this many best placements."""
MEAN = "latency_ms_mean"
CACHED_MAX = 50_000


class Arithmetic:
    """Estimates the metrics of a placement under the conditions `given`."""

    def __init__(self, given: Setting) -> None:
        network, self.given = given.network, given
        self.regions = tuple(sorted(set(given.replica_regions or network.regions)))
        self.round_trip_ms = {
            a: {b: round_trip_ns(network, a, b) / 1e6 for b in network.regions}
            for a in network.regions
        }
        self.clients = requests_by_region(given, given.region_of_clients())
        self.read_share = read_share(given)
        self._sync_ms = given.costs.disk.sync_ns / 1e6
        self._open_loop = given.workload.open_loop
        # Protocols and metrics share most of their paths and placements.
        self._latencies = lru_cache(CACHED_MAX)(
            lambda path, regions: latencies(self.round_trip_ms, path, regions, self.clients)
        )
        self._ordered = lru_cache(CACHED_MAX)(self._canonical)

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
        places = [list(self.clients).index(region)] if region else range(len(rates))
        weighted = [] if kind == "write" else [(reads[i], rates[i] * share) for i in places]
        if kind != "read":
            weighted += [(writes[i] + self._sync_ms, rates[i] * (1 - share)) for i in places]
        return _quantile(weighted, QUANTILES[statistic]), mean

    def shortlist(
        self,
        paths: Paths,
        replicas: int,
        metrics: Sequence[str],
        count: int,
        excess: Callable[[Regions], int],
    ) -> list[Regions]:
        """Return up to `count` placements, taken in turn from the ranking by each of `metrics`.

        A placement is allowed only if its `excess` is 0; lower values guide the search there.
        """
        wanted = [metric for metric in metrics if "latency" in metric]
        rankings = [self.ranked(paths, replicas, metric, excess) for metric in (*wanted, MEAN)]
        merged = (one for row in zip_longest(*rankings) for one in row if one is not None)
        led = (self._worst_led(paths, regions, metrics[0]) for regions in merged)
        return list(islice(dict.fromkeys(led), count))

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

        chain = is_chain(paths)

        def score(regions: Regions) -> None:
            if not chain:
                regions = self._ordered(regions, has_leader or self.given.leader is not None)
                regions = self._worst_led(paths, regions, metric)
            if regions not in scores and self.given.leader in (None, regions[0]):
                value, mean = self.estimate_ms(paths, regions, metric)
                extent = sum(map(self.round_trip_ms[regions[0]].__getitem__, regions))
                scores[regions] = excess(regions), round(value, 6), round(mean, 6), extent

        homes = [self.given.leader] if self.given.leader else self.regions
        count = len(homes) * math.comb(len(self.regions) + replicas - 2, replicas - 1)
        if count <= ENUMERATED_MAX:
            for home in homes:
                for rest in combinations_with_replacement(self.regions, replicas - 1):
                    score((home, *rest))
        else:
            for home in homes:
                nearest = sorted(self.regions, key=self.round_trip_ms[home].__getitem__)
                score((home, *(nearest[i % len(nearest)] for i in range(1, replicas))))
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
            if not key[0]:
                distinct.setdefault(key[1:3], regions)
        return list(distinct.values())

    def _canonical(self, regions: Regions, keep_first: bool) -> Regions:
        """Order the replicas as `compare` does: round robin over their regions, nearest first."""
        home = regions[0] if keep_first else min(regions)
        trip = self.round_trip_ms[home]
        turns = ((turn, region) for region, n in Counter(regions).items() for turn in range(n))
        ordered = sorted((turn, r != home, trip[r], r) for turn, r in turns)
        return tuple(region for *_, region in ordered)

    def _moves(self, regions: Regions) -> Iterator[Regions]:
        """Yield the placements that differ in one replica, one region's replicas, or the leader."""
        for old in dict.fromkeys(regions):
            at = regions.index(old)
            yield (old, *regions[:at], *regions[at + 1 :])
            for new in self.regions:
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
