"""Estimate the monthly cost of a placement, so that cheap ones are among those simulated.

Each request goes to its coordinator, which exchanges a message with every other replica. That
ignores batching and snapshots, so it only ranks placements; all reported costs are measured.
"""

from collections.abc import Mapping, Sequence
from functools import cache
from itertools import islice, pairwise
from statistics import fmean

from concur.comparison.placement import read_share, requests_by_region, sampled_commands
from concur.comparison.setting import Setting
from concur.search_hints import RequestPath
from concur.simulate.prices import Prices
from concur.simulate.traffic import Traffic

MESSAGE_BYTES = 30
"""A typical message without a value."""
HEARTBEATS_PER_S = 10
SAMPLED_RECORDS = 20


class CostEstimate:
    """Prices placements under the conditions `given`; `trips` are the round trips between sites."""

    def __init__(
        self, given: Setting, prices: Prices, trips: Mapping[str, Mapping[str, float]]
    ) -> None:
        self.given, self.prices, self.trips = given, prices, trips
        clients = requests_by_region(given, given.region_of_clients())
        rate, self.reads = given.offered() or 0.0, read_share(given)
        self.rates = {site: rate * n / clients.total() for site, n in clients.items()}
        writes = [one for one in sampled_commands(given) if not given.machine.read_only(one)]
        writes = writes or list(islice(given.workload.records(), SAMPLED_RECORDS))
        self.value_bytes = fmean([len(given.machine.encode(one)) for one in writes] or [0])
        self._exchange = cache(self._price_of_exchange)

    def _price_of_exchange(self, source: str, target: str, out: float, back: float) -> float:
        """Return the price of one round trip a second, with so many values `out` and `back`."""
        flows = (
            Traffic(source, target, MESSAGE_BYTES + out * self.value_bytes, 1),
            Traffic(target, source, MESSAGE_BYTES + back * self.value_bytes, 1),
        )
        return self.prices.bill(self.given.network, flows, ()).total

    def servers(self, voters: tuple[str, ...]) -> float:
        """Return the price of the `voters`, whose last are the witnesses, and the read replicas."""
        given = self.given
        full = voters[: len(voters) - len(given.witnesses)] + given.read_replicas
        return self.prices.bill(given.network, (), full, given.witnesses).total

    def traffic(self, paths: Sequence[RequestPath], voters: tuple[str, ...]) -> float:
        """Return the price of the traffic, given the `paths` of a read and of a write."""
        readers, exchange = self.given.read_replicas, self._exchange
        total = HEARTBEATS_PER_S * sum(exchange(voters[0], to, 0, 0) for to in voters + readers)
        for writes, (path, share) in enumerate(
            zip(paths, (self.reads, 1 - self.reads), strict=True)
        ):
            homes = {"leader": voters[:1], "chain": voters[:1], "tail": voters[-1:]}.get(path.via)
            homes = (homes or voters) + readers * (not writes)
            load: dict[str, float] = {}
            for site, rate in self.rates.items():
                home = (
                    site if path.via == "client" else min(homes, key=self.trips[site].__getitem__)
                )
                total += share * rate * exchange(site, home, writes, 1 - writes)
                load[home] = load.get(home, 0.0) + share * rate
            for home, rate in load.items() if writes or path.quorum > 1 else ():
                star = [(home, to) for to in voters + readers * writes]
                hops = pairwise(voters) if path.via == "chain" else star
                total += rate * sum(exchange(a, b, writes, 0) for a, b in hops)
        return total
