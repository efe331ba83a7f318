"""An observed-remove set without tombstones (Bieniusa et al., INRIA RR-8083)."""

from typing import Self

from msgspec.structs import replace

from concur.crdts.base import Counts, Crdt, check_replica, count_of, is_behind, maximum
from concur.errors import BadInput

Entry = tuple[str, str, int]
"""An element, and the replica and sequence number of the update that added it."""


class ORSet(Crdt, frozen=True):
    """A set of strings. A removal covers only the additions it has seen, so a concurrent one wins.

    `seen` counts each replica's additions. One that is counted but has no entry was removed.

    Examples
    --------
    >>> shared = ORSet().add("paris", "milk")
    >>> sorted(shared.remove("milk").merge(shared.add("tokyo", "tea")).value)
    ['tea']
    """

    entries: tuple[Entry, ...] = ()
    seen: Counts = ()

    @property
    def value(self) -> frozenset[str]:
        """The elements."""
        return frozenset(element for element, _, _ in self.entries)

    def add(self, replica: str, element: str) -> Self:
        """Return the set after `replica` has added `element`."""
        check_replica(replica)
        number = count_of(self.seen, replica) + 1
        entries = sorted((*self.remove(element).entries, (element, replica, number)))
        return replace(self, entries=tuple(entries), seen=maximum(self.seen, [(replica, number)]))

    def remove(self, element: str) -> Self:
        """Return the set without `element`, which need not be present."""
        if not isinstance(element, str):
            raise BadInput(f"element of type {type(element).__name__}: expected str")
        return replace(self, entries=tuple(entry for entry in self.entries if entry[0] != element))

    def undoes(self, earlier: Self) -> bool:
        seen = dict(earlier.seen)
        added = set(self.entries).difference(earlier.entries)
        is_reused = any(number <= seen.get(replica, 0) for _, replica, number in added)
        return is_reused or is_behind(self.seen, earlier.seen)

    def merge(self, other: Self) -> Self:
        self.require_same_type(other)
        kept = set(self.entries) & set(other.entries)
        for one, seen in ((self, dict(other.seen)), (other, dict(self.seen))):
            kept.update(entry for entry in one.entries if entry[2] > seen.get(entry[1], 0))
        return replace(self, entries=tuple(sorted(kept)), seen=maximum(self.seen, other.seen))
