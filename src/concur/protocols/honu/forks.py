"""The dots that two histories of one writer may both have published, for different writes.

A vector that covers such a dot does not prove that its store has seen the write. A merge therefore
keeps the versions of both sides, and the conflict policy decides between those of one key.
"""

from collections.abc import Sequence
from typing import NamedTuple

from concur.messages import Count
from concur.protocols.honu.versions import Dot, ReplicaId, Revision, Version

FORKS_MAX = 64

Forks = tuple[tuple[ReplicaId, Count, Count], ...]
"""Writers, each with the positions after which and up to which it may have reused dots."""
Tips = tuple[tuple[ReplicaId, Count, int], ...]
"""Writers, each with a position in its feed and the hash of the feed up to there."""


class Doubts(NamedTuple):
    """The forks for which a merge distrusts this store's vector, and the peer's.

    This store `is_late` if it may have missed a collected delete.
    """

    ours: Forks = ()
    theirs: Forks = ()
    is_late: bool = False


NO_DOUBTS = Doubts()


def is_reused(forks: Forks, version: Version) -> bool:
    """Return whether another write may have the dot of `version`."""
    return any(
        name == version.writer and after < version.seq <= upto for name, after, upto in forks
    )


def doubtful(forks: Forks, revisions: Sequence[Revision], others: Sequence[Revision]) -> list[Dot]:
    """Return the dots of `revisions` that a store which holds `others` may only seem to know.

    A tombstone counts only if it has a value to delete, or it would return after each collection.
    """
    live = [each.version.counter for each in others if not each.version.tombstone]
    reused = [each.version for each in revisions if is_reused(forks, each.version)]
    return [v.dot for v in reused if not v.tombstone or (live and min(live) <= v.counter)]
