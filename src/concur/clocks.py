"""Lamport, vector and hybrid logical clocks, and wall time with an error bound.

All are immutable values: a node stores one in a field and reassigns it. Nothing here reads a real
clock. Times and counts must be integers that fit in 64 signed bits; anything else raises
ValueError.

Sources: L. Lamport, "Time, Clocks, and the Ordering of Events in a Distributed System" (1978); F.
Mattern, "Virtual Time and Global States of Distributed Systems" (1989); J. Corbett et al.,
"Spanner: Google's Globally-Distributed Database" (OSDI 2012), section 3 (TrueTime); S. Kulkarni, M.
Demirbas, D. Madappa, B. Avva and M. Leone, "Logical Physical Clocks" (OPODIS 2014).
"""

from typing import Self

import msgspec

__all__ = ["HybridClock", "Interval", "LamportClock", "TooFarAhead", "VectorClock"]

NUMBER_MAX = 2**63 - 1
"""Largest time or count: the maximum of a signed 64-bit integer, which every peer can hold."""


def _check(what: str, value: int, least: int = -NUMBER_MAX) -> None:
    """Raise ValueError unless `value` is an integer in [least, NUMBER_MAX]."""
    if type(value) is not int or not least <= value <= NUMBER_MAX:
        raise ValueError(
            f"{what} must be a whole number from {least} to {NUMBER_MAX}, not {value!r}"
        )


class LamportClock(msgspec.Struct, frozen=True, order=True, array_like=True):
    """A Lamport clock: if event a happens before event b, then a has the smaller clock.

    The converse does not hold. Clocks compare by `time` and then by `node`, which is Lamport's
    total order.
    """

    time: int = 0
    node: str = ""

    def __post_init__(self) -> None:
        _check("the time of a Lamport clock", self.time, 0)

    def tick(self) -> Self:
        """Return the clock for this node's next local event or send (rule IR1)."""
        return type(self)(self.time + 1, self.node)

    def witness(self, other: "LamportClock | int") -> Self:
        """Return the clock after receiving timestamp `other` (rule IR2). It exceeds both."""
        seen = other.time if isinstance(other, LamportClock) else other
        _check("what a Lamport clock witnesses", seen, 0)
        return type(self)(max(self.time, seen) + 1, self.node)


class VectorClock(msgspec.Struct, frozen=True, array_like=True):
    """A vector clock: the number of events of each node in an event's causal past.

    `entries` holds sorted (node, count) pairs. Zero counts are omitted, so that equal clocks are
    equal values. Raises ValueError if the entries are unsorted, repeated or not positive.
    """

    entries: tuple[tuple[str, int], ...] = ()

    def __post_init__(self) -> None:
        last = None
        for node, count in self.entries:
            _check(f"the count of {node!r} in a vector clock", count)
            if count <= 0 or (last is not None and node <= last):
                raise ValueError(f"vector clock entries must be sorted and positive, not {node!r}")
            last = node

    def count(self, node: str) -> int:
        """Return the number of events of `node` that this clock includes."""
        return next((count for known, count in self.entries if known == node), 0)

    def tick(self, node: str) -> Self:
        """Return the clock for the next event at `node`."""
        return self.merge(type(self)(((node, self.count(node) + 1),)))

    def merge(self, other: "VectorClock") -> Self:
        """Return the element-wise maximum of the two clocks. A receiver merges, then ticks."""
        if other.entries == self.entries:
            return self
        counts = dict(self.entries)
        for node, count in other.entries:
            counts[node] = max(count, counts.get(node, 0))
        return type(self)(tuple(sorted(counts.items())))

    def includes(self, other: "VectorClock") -> bool:
        """Return whether this clock is at least `other` in every entry."""
        counts = dict(self.entries)
        return all(counts.get(node, 0) >= count for node, count in other.entries)

    def happens_before(self, other: "VectorClock") -> bool:
        """Return whether the event with this clock happens before the event with `other`."""
        return self.entries != other.entries and other.includes(self)

    def concurrent(self, other: "VectorClock") -> bool:
        """Return whether the two events are distinct and neither happens before the other."""
        return not self.includes(other) and not other.includes(self)


class TooFarAhead(msgspec.Struct, frozen=True):
    """The result of `HybridClock.merge` when the remote clock exceeds the allowed skew.

    `by_ns` is how far the remote clock is ahead of this node's wall clock.
    """

    by_ns: int


class HybridClock(msgspec.Struct, frozen=True, order=True, array_like=True):
    """A hybrid logical clock, which respects causality and stays close to wall time.

    | paper | code |
    | --- | --- |
    | pt.j, the physical clock of node j | the argument `now_ns` |
    | l.j, the largest pt known to j | `latest_ns` |
    | c.j, which orders events with equal l | `count` |

    As with a Lamport clock, if event a happens before event b, then a has the smaller clock, even
    if wall clocks are set back. While all wall clocks are within epsilon of each other, two more
    properties hold:

    * `now_ns <= latest_ns <= now_ns + epsilon` (theorems 2 and 3 of the paper), so the clock can
      stand in for wall time, for example as the timestamp of a snapshot read.
    * `count` is at most the number of causally preceding events with the same `latest_ns`. It stays
      small because it is reset whenever the wall clock passes `latest_ns`.

    A node whose wall clock is a day ahead would pull every other clock forward for a day, so
    `merge` rejects timestamps beyond a bound. Clocks are totally ordered by `latest_ns`, `count`
    and `node`. `now_ns` may be negative if a wall clock was set far back; `latest_ns` never is.
    """

    latest_ns: int = 0
    count: int = 0
    node: str = ""

    def __post_init__(self) -> None:
        _check("latest_ns of a hybrid clock", self.latest_ns, 0)
        _check("count of a hybrid clock", self.count, 0)

    def tick(self, now_ns: int) -> Self:
        """Return the clock for this node's next local event or send, at wall time `now_ns`."""
        _check("now_ns", now_ns)
        if now_ns > self.latest_ns:
            return type(self)(now_ns, 0, self.node)
        return type(self)(self.latest_ns, self.count + 1, self.node)

    def merge(
        self, other: "HybridClock", now_ns: int, *, ahead_ns_max: int
    ) -> "HybridClock | TooFarAhead":
        """Return the clock after receiving timestamp `other` at wall time `now_ns`.

        The result is greater than both clocks. If `other` is more than `ahead_ns_max` ahead of
        `now_ns`, return `TooFarAhead` instead; the caller should then drop the message, or the
        peer, and keep its clock. Set `ahead_ns_max` to the assumed clock skew (epsilon), and no
        higher than the node can afford to wait.

        Only `other` is compared with the bound. The message is not rejected because this clock is
        ahead, whether from an earlier merge or because the wall clock was set back.
        """
        _check("now_ns", now_ns)
        _check("ahead_ns_max", ahead_ns_max, 0)
        ahead_ns = other.latest_ns - now_ns
        if ahead_ns > ahead_ns_max:
            return TooFarAhead(ahead_ns)
        latest_ns = max(self.latest_ns, other.latest_ns, now_ns)
        count = -1
        if latest_ns == self.latest_ns:
            count = self.count
        if latest_ns == other.latest_ns:
            count = max(count, other.count)
        return type(self)(latest_ns, count + 1, self.node)

    def ahead_ns(self, now_ns: int) -> int:
        """Return how far this clock is ahead of the wall clock (l - pt); at most 0 if it is not."""
        _check("now_ns", now_ns)
        return self.latest_ns - now_ns


class Interval(msgspec.Struct, frozen=True, array_like=True):
    """Wall time with an error bound, like the result of TrueTime's `TT.now()`.

    The true time lies in [earliest_ns, latest_ns]. Raises ValueError if earliest_ns > latest_ns.
    """

    earliest_ns: int
    latest_ns: int

    def __post_init__(self) -> None:
        _check("earliest_ns of an interval", self.earliest_ns)
        _check("latest_ns of an interval", self.latest_ns)
        if self.earliest_ns > self.latest_ns:
            raise ValueError(
                f"an interval cannot end at {self.latest_ns} before it starts at {self.earliest_ns}"
            )

    @classmethod
    def around(cls, now_ns: int, error_ns: int) -> Self:
        """Return the interval for a clock that reads `now_ns` with an error of up to `error_ns`."""
        _check("now_ns", now_ns)
        _check("error_ns", error_ns, 0)
        return cls(now_ns - error_ns, now_ns + error_ns)

    @property
    def width_ns(self) -> int:
        return self.latest_ns - self.earliest_ns

    def definitely_before(self, other: "Interval") -> bool:
        """Return whether this interval ends before `other` starts."""
        return self.latest_ns < other.earliest_ns

    def overlaps(self, other: "Interval") -> bool:
        """Return whether the intervals share an instant, in which case their order is unknown."""
        return self.earliest_ns <= other.latest_ns and other.earliest_ns <= self.latest_ns

    def definitely_past(self, timestamp_ns: int) -> bool:
        """Return whether the true time is certainly after `timestamp_ns` (`TT.after`)."""
        return self.earliest_ns > timestamp_ns

    def definitely_ahead(self, timestamp_ns: int) -> bool:
        """Return whether the true time is certainly before `timestamp_ns` (`TT.before`)."""
        return self.latest_ns < timestamp_ns

    def commit_wait_ns(self, timestamp_ns: int) -> int:
        """Return the time until `timestamp_ns` is definitely past, or 0 if it already is.

        Spanner (section 4.1.2) picks `latest_ns` as the commit timestamp and waits this long before
        making the commit visible. The result assumes no clock drift, so check a fresh interval
        after waiting.
        """
        return max(0, timestamp_ns - self.earliest_ns + 1)
