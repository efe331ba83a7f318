"""What a protocol tells `concur search`: the settings worth trying, and the route of a request."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import combinations, pairwise
from typing import Any, Literal

import msgspec

__all__ = ["RequestPath", "SearchContext", "SearchSpace"]

SearchSpace = dict[str, Sequence[Any]]
"""The values to try for each parameter. A search tries every valid combination."""

TICK_S_MIN = 0.05
"""Real processes pause for tens of milliseconds, however fast their network is."""


class SearchContext(msgspec.Struct, frozen=True, kw_only=True):
    """The deployment for which `Protocol.search_space` proposes settings.

    Attributes
    ----------
    replicas : int
        The number of replicas.
    round_trip_s : float
        The longest round trip between two replicas, with one disk sync.
    client_round_trip_s : float
        The longest round trip between a client and a replica.
    faults : bool
        Whether faults are injected. Without them, runs cannot tell timeouts apart.
    """

    replicas: int
    round_trip_s: float
    client_round_trip_s: float
    faults: bool = False

    def ticks(self, count: float) -> float:
        """Return `count` round trips between replicas in seconds, each at least 50 ms long."""
        return two_digits(count * max(self.round_trip_s, TICK_S_MIN))


class RequestPath(msgspec.Struct, frozen=True):
    """The round trips of a request without faults or contention, which rank placements.

    Attributes
    ----------
    via : {"leader", "nearest", "client", "chain", "tail", "forwarded"}
        What coordinates the request: the first replica, the replica nearest to the client, or the
        client itself. "chain" passes through all replicas in order, and "tail" goes to the last.
        "forwarded" reaches the leader through the nearest replica, and any replica may lead.
    quorum : int, default 1
        How many replicas the coordinator waits for, itself included. 1 means no further message.
    rounds : int, default 1
        How often it waits for them.
    """

    via: Literal["leader", "nearest", "client", "chain", "tail", "forwarded"]
    quorum: int = 1
    rounds: int = 1


def is_chain(paths: Sequence[RequestPath]) -> bool:
    """Return whether requests pass through the replicas in order, so that the order matters."""
    return any(path.via == "chain" for path in paths)


def reversals(regions: tuple[str, ...], fixed: int = 0) -> Iterator[tuple[str, ...]]:
    """Yield the orders in which one stretch behind the first `fixed` replicas is reversed."""
    for i, j in combinations(range(fixed, len(regions) + 1), 2):
        yield *regions[:i], *reversed(regions[i:j]), *regions[j:]


def latencies(
    trips: Mapping[str, Mapping[str, float]],
    path: RequestPath,
    regions: tuple[str, ...],
    clients: Iterable[str],
) -> list[float]:
    """Return the latency of `path` from each of `clients`, in the unit of the round `trips`."""

    def quorum(home: str) -> float:
        return path.rounds * sorted(map(trips[home].__getitem__, regions))[: path.quorum][-1]

    if path.via == "client":
        return list(map(quorum, clients))
    if path.via == "chain":
        hops = sum(trips[a][b] for a, b in pairwise(regions))
        return [(trips[c][regions[0]] + hops + trips[regions[-1]][c]) / 2 for c in clients]
    if path.via == "forwarded":
        nearest = ((c, min(regions, key=trips[c].__getitem__)) for c in clients)
        wait = quorum(regions[0])
        return [trips[c][n] + path.rounds * trips[n][regions[0]] + wait for c, n in nearest]
    homes = {"leader": regions[:1], "tail": regions[-1:]}.get(path.via) or sorted(set(regions))
    waits = {home: quorum(home) if path.quorum > 1 else 0.0 for home in homes}
    if len(homes) == 1:
        return [trips[c][homes[0]] + waits[homes[0]] for c in clients]
    return [trips[c][home := min(homes, key=trips[c].__getitem__)] + waits[home] for c in clients]


def two_digits(value: float) -> float:
    """Round to two significant digits, as a person would write a setting."""
    return float(f"{value:.2g}")
