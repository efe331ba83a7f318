"""Incarnations, which keep a deleted CRDT from merging with a new one under the same key.

A new CRDT numbers its updates from the start again, so such a merge would confuse the two. Each
version therefore names the creations that its state stems from, and the writes that its creators
knew to be deleted. A sibling is *stale* if another knows one of its creations to be deleted. Reads
skip it, and the next write replaces it. Concurrent creations know nothing of each other, and merge.

The rule reads only the siblings, so it gives the same result everywhere, and needs no tombstone.
"""

from collections.abc import Sequence

from concur.protocols.honu.versions import Dot, Incarnation, Revision, Vector, Version, covers, join


def _of(version: Version) -> Incarnation:
    """Return the incarnation of `version`. Without one, it stems from all its ancestors."""
    return version.incarnation or Incarnation((*version.context, version.dot))


def _ends(new: Incarnation, old: Incarnation) -> bool:
    ended = dict(new.ended)
    return any(covers(ended, dot) and dot not in new.born for dot in old.born)


def stale(siblings: Sequence[Version]) -> list[Version]:
    """Return the stale ones of `siblings`. If each ends another, the newest is spared."""
    live = [each for each in siblings if not each.tombstone]
    recreated = [each.incarnation for each in live if each.incarnation and each.incarnation.ended]
    found = [each for each in live if any(_ends(new, _of(each)) for new in recreated)]
    return sorted(found, key=lambda each: each.id)[:-1] if found == live else found


def outlived(held: Sequence[Revision], winners: Sequence[Revision]) -> list[Version]:
    """Return the updates that become stale when `winners` replace `held`, unseen by the delete."""
    versions = [each.version for each in winners]
    ended = [dot for each in versions if each.incarnation for dot in each.incarnation.ended]
    if not ended:
        return []
    seen, before = dict(join((), ended)), [each.version for each in held]
    gone = [v for v in before if v not in versions and not covers(seen, v.dot)]
    ignored = [v for v in gone if not v.tombstone and any(_ends(_of(w), _of(v)) for w in versions)]
    counted = stale(before)
    return [v for v in stale(versions) + ignored if v not in counted]


def successor(seen: Sequence[Version], dot: Dot, deleted: Vector) -> Incarnation:
    """Return the incarnation of the write `dot`, which replaces the versions `seen`.

    If none of them is live, the write creates the CRDT, and ends those that `deleted` covers.
    """
    skipped = stale(seen)
    merged = [_of(each) for each in seen if not each.tombstone and each not in skipped]
    if not merged:
        return Incarnation((dot,), join(deleted, [d for v in seen for d in (*v.context, v.dot)]))
    ended = [d for each in merged for d in each.ended] + [d for v in skipped for d in _of(v).born]
    born = tuple(sorted({d for each in merged for d in each.born}))
    survived = [each.counter for each in seen if each.tombstone or each in skipped]
    return Incarnation(born, join((), ended), max(survived + [each.revived for each in merged]))


def actor(writer: str, held: Sequence[Revision]) -> str:
    """Return the name under which `writer` updates the CRDT whose siblings are `held`.

    A state that has survived a concurrent delete may lack updates of `writer` that another replica
    still has. Under its old name, the writer would use their numbers again.
    """
    revived = successor([each.version for each in held], (writer, 0), ()).revived
    return f"{writer}#{revived}" if revived else writer
