"""The base class of CRDT values, and the helpers that keep their states canonical."""

from collections.abc import Iterable
from typing import Any, Self

import msgspec

from concur.errors import BadInput

FORMAT = 1
"""The first byte of every encoded value."""

Counts = tuple[tuple[str, int], ...]
"""A number for each replica, sorted by replica. A missing replica counts as 0."""


class Crdt(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """An immutable replicated value. Equal states have equal encodings.

    Each update names the replica that makes it, and returns a new state. A replica must apply an
    update to a state that includes all its own earlier ones. After losing those, it must take a new
    name.

    A subclass is stored under its own name. One that adds fields must extend `merge` to them.
    """

    @property
    def value(self) -> Any:
        """What the state means to the application."""
        raise NotImplementedError

    def merge(self, other: Self) -> Self:
        """Return the state that includes the updates of both this one and `other`."""
        raise NotImplementedError

    def undoes(self, earlier: Self) -> bool:
        """Return whether this state lacks updates of `earlier`, and could reuse their numbers.

        Honu treats a write of such a state as a delete and a new CRDT. The default is False.
        """
        return False

    def encode(self) -> bytes:
        """Return the state as bytes, which `concur.crdts.decode` reads."""
        return bytes((FORMAT,)) + msgspec.msgpack.encode(self)

    def require_same_type(self, other: object) -> None:
        """Raise BadInput unless `other` can be merged with this value."""
        if type(other) is not type(self):
            raise BadInput(f"cannot merge {type(self).__name__} with {type(other).__name__}")


def count_of(counts: Counts, replica: str) -> int:
    return next((count for name, count in counts if name == replica), 0)


def maximum(*counts: Iterable[tuple[str, int]]) -> Counts:
    """Return the greatest number of each replica."""
    return tuple(dict(sorted(pair for each in counts for pair in each if pair[1])).items())


def is_behind(counts: Counts, other: Counts) -> bool:
    """Return whether `other` has a greater number for some replica."""
    return maximum(counts, other) != maximum(counts)


def check_replica(replica: str) -> None:
    if not isinstance(replica, str) or not replica:
        raise BadInput(f"replica: {replica!r}, expected a name")
