"""Count the failures that a placement survives."""

from collections import Counter
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import accumulate, combinations, cycle, islice
from typing import NamedTuple

from concur.core.base import Protocol
from concur.core.node import Config
from concur.core.runtime.tolerance import Tier, tiers_of
from concur.parts.failure_domains import spread
from concur.simulate.networks import Network

Regions = tuple[str, ...]
"""The site of each voter: the leader first, and witnesses last."""
Tiers = tuple[Tier, ...]
"""The voters, and the servers of each further role, which go round robin over the voters' sites."""
TWO_REGIONS = "two-regions"
"""A loss to survive that only arithmetic covers, beside "zone", "region" and a count."""


class Survived(NamedTuple):
    """How many `regions`, `zones` or `machines` may fail at once, whichever they are."""

    regions: int
    zones: int
    machines: int


def all_tiers(protocol: Protocol, replicas: int) -> Tiers:
    """Return the tiers of a protocol. Some protocols have a fixed number of voters."""
    config = Config.of(protocol.roles(), replicas, 0)
    tolerance = protocol.crash_tolerance(len(config.members))
    voters = Tier(config.members, tolerance, protocol.spread_copies())
    return voters, *tiers_of(protocol, config)


def survived(tiers: Tiers, network: Network, regions: Regions) -> Survived:
    """Return the failures that a placement survives."""
    tiers, regions = _of_one_key(tiers, network, regions)
    return Survived(
        regions=_places_survived(tiers, _pattern(tuple(map(network.region_of, regions)))),
        zones=_places_survived(tiers, _pattern(regions)),
        machines=min(tier.tolerance for tier in _essential(tiers)),
    )


def survives(tiers: Tiers, lost: tuple[int, ...]) -> bool:
    """Return whether the voters at the positions `lost` may fail, with the servers beside them."""
    voters = len(tiers[0].hosts)
    return all(
        sum(i % voters in lost for i in range(len(tier.hosts))) <= tier.tolerance for tier in tiers
    )


def fatal_places(protocol: Protocol, network: Network, sites: Regions) -> list[str]:
    """Return the regions, or the zones of a single region, whose loss stops a spread cluster."""
    tiers, sites = _of_one_key(all_tiers(protocol, len(sites)), network, sites)
    regions = tuple(map(network.region_of, sites))
    places = regions if len(set(regions)) > 1 else sites
    inside = {place: tuple(i for i, at in enumerate(places) if at == place) for place in places}
    fatal = [place for place, lost in inside.items() if not survives(tiers, lost)]
    return fatal if len(inside) > 1 else []


def stopping_regions(protocol: Protocol, network: Network, sites: Regions) -> tuple[str, ...]:
    """Return the regions whose loss stops a cluster, by what its protocol declares."""
    regions = tuple(dict.fromkeys(map(network.region_of, sites)))
    if len(regions) == 1:
        return regions
    domains = network.domains(sites)
    if protocol.region_tolerance(domains):
        return ()
    return tuple(fatal_places(protocol.for_domains(domains), network, sites))


def regions_survived(protocol: Protocol, network: Network, sites: Regions) -> int:
    """Return how many regions may be lost at once, by what the protocol declares."""
    if stopping_regions(protocol, network, sites):
        return 0
    if declared := protocol.region_tolerance(network.domains(sites)):
        return declared
    return survived(all_tiers(protocol, len(sites)), network, sites).regions


def tolerates(protocol: Protocol, network: Network, sites: Regions, lost: str) -> bool:
    """Return whether the voters at `sites` keep their quorums without the region or zone `lost`."""
    domains = network.domains(sites)
    if protocol.region_tolerance(domains) and len(set(map(network.region_of, sites))) > 1:
        return True
    placed = protocol.for_domains(domains)
    return network.count_in(lost, sites) <= placed.crash_tolerance(len(sites))


def excess(tiers: Tiers, survive: int | str, network: Network | None, regions: Regions) -> int:
    """Return by how many servers a placement fails to `survive`; 0 if it survives."""
    if isinstance(survive, str):
        tiers, regions = _of_one_key(tiers, network, regions)
    if survive in ("region", TWO_REGIONS) and network and network.zones:
        regions = tuple(map(network.region_of, regions))
    return _excess(tiers, survive, _pattern(regions))


def _of_one_key(tiers: Tiers, network: Network | None, regions: Regions) -> tuple[Tiers, Regions]:
    """Keep only the voters that hold one key. Spread copies are equally even for every key."""
    voters = tiers[0]
    if not voters.copies or len(tiers) > 1:
        return tiers, regions
    domains = [(network.region_of(site) if network else site, site) for site in regions]
    holders = tuple(regions[at] for at in spread(domains)[: voters.copies])
    return (Tier(voters.hosts[: voters.copies], voters.tolerance),), holders


def _pattern(places: Sequence[str]) -> tuple[int, ...]:
    """Return which voters share a place. Placements are many, but their patterns are few."""
    return tuple(map(places.index, places))


def _essential(tiers: Tiers) -> Iterator[Tier]:
    """Yield the voters, and each further tier that the cluster cannot do without."""
    yield tiers[0]
    yield from (tier for tier in tiers[1:] if tier.tolerance < len(tier.hosts))


def _hosts_by_place(tier: Tier, pattern: tuple[int, ...]) -> list[int]:
    """Return how many hosts of a tier each place has, the fullest first."""
    return sorted(Counter(islice(cycle(pattern), len(tier.hosts))).values(), reverse=True)


@lru_cache(maxsize=4096)
def _places_survived(tiers: Tiers, pattern: tuple[int, ...]) -> int:
    return min(
        sum(lost <= tier.tolerance for lost in accumulate(_hosts_by_place(tier, pattern)))
        for tier in _essential(tiers)
    )


@lru_cache(maxsize=4096)
def _excess(tiers: Tiers, survive: int | str, pattern: tuple[int, ...]) -> int:
    if isinstance(survive, int):
        return sum(max(min(survive, len(tier.hosts)) - tier.tolerance, 0) for tier in tiers)
    return sum(
        max(sum(lost) - tier.tolerance, 0)
        for tier in tiers
        for lost in lost_together(_hosts_by_place(tier, pattern), survive)
    )


def lost_together[T](places: Sequence[T], survive: str) -> Iterator[tuple[T, ...]]:
    """Yield each set of `places` that may be down at the same time."""
    return combinations(places, min(2 if survive == TWO_REGIONS else 1, len(places)))
