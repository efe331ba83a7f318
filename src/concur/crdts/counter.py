"""A counter that can rise and fall (the PN-counter of Shapiro et al., INRIA RR-7506)."""

from typing import Self

from msgspec.structs import replace

from concur.crdts.base import Counts, Crdt, check_replica, count_of, is_behind, maximum
from concur.errors import BadInput

TOTAL_MAX = 2**63 - 1


class Counter(Crdt, frozen=True):
    """A counter. It keeps each replica's total of increments and of decrements, which only grow.

    Examples
    --------
    >>> Counter().add("paris", 5).merge(Counter().add("tokyo", -2)).value
    3
    """

    added: Counts = ()
    subtracted: Counts = ()

    @property
    def value(self) -> int:
        """The sum of all updates."""
        return sum(n for _, n in self.added) - sum(n for _, n in self.subtracted)

    def add(self, replica: str, amount: int = 1) -> Self:
        """Return the counter after `replica` has added `amount`, which may be negative."""
        check_replica(replica)
        if type(amount) is not int:
            raise BadInput(f"amount: {amount!r}, expected a whole number")
        total = count_of(self.added if amount > 0 else self.subtracted, replica) + abs(amount)
        if total > TOTAL_MAX:
            raise BadInput(f"amount: {amount}, expected the total of {replica} to stay below 2**63")
        own = ((replica, total),)
        if amount > 0:
            return replace(self, added=maximum(self.added, own))
        return replace(self, subtracted=maximum(self.subtracted, own))

    def undoes(self, earlier: Self) -> bool:
        lacks_additions = is_behind(self.added, earlier.added)
        return lacks_additions or is_behind(self.subtracted, earlier.subtracted)

    def merge(self, other: Self) -> Self:
        self.require_same_type(other)
        added = maximum(self.added, other.added)
        return replace(self, added=added, subtracted=maximum(self.subtracted, other.subtracted))
