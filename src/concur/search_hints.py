"""What a protocol tells `concur search`: the settings worth trying, and the route of a request."""

from collections.abc import Sequence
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
    via : {"leader", "nearest", "client", "chain", "tail"}
        What coordinates the request: the first replica, the replica nearest to the client, or the
        client itself. "chain" passes through all replicas in order, and "tail" goes to the last.
    quorum : int, default 1
        How many replicas the coordinator waits for, itself included. 1 means no further message.
    rounds : int, default 1
        How often it waits for them.
    """

    via: Literal["leader", "nearest", "client", "chain", "tail"]
    quorum: int = 1
    rounds: int = 1


def two_digits(value: float) -> float:
    """Round to two significant digits, as a person would write a setting."""
    return float(f"{value:.2g}")
