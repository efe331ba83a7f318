"""The part of the record layer that keeps the hash trees in step with the change feed."""

from collections.abc import Iterable, Sequence

from concur.parts.engine import walk
from concur.protocols.honu.feed import STEP_ROWS_MAX, Feed, FeedTruncated
from concur.protocols.honu.summaries import Tree, stamped
from concur.protocols.honu.versions import (
    VALUE_BYTES_MAX,
    Vector,
    unpack,
)


class Trees(Feed):
    """Builds, updates and drops the hash trees of a store."""

    def trees_ready(self, prefixes: Iterable[bytes]) -> bool:
        """Return whether each of `prefixes` has a whole tree. `summarise` builds missing ones."""
        trees = dict(self.cursors.trees)
        if not trees:
            self._advance(summarised=self.head)
        dropped = self.cursors.dropped
        ready = [p not in dropped and trees.setdefault(p, b"") is None for p in prefixes]
        self._advance(trees=tuple(sorted(trees.items())))
        return all(ready)

    def keep_trees(self, prefixes: set[bytes]) -> None:
        """Drop the trees of all other prefixes. `summarise` deletes their rows."""
        trees, dropped = self.cursors.trees, self.cursors.dropped
        self._advance(
            trees=tuple([tree for tree in trees if tree[0] in prefixes]),
            dropped=(*dropped, *[prefix for prefix, _ in trees if prefix not in prefixes]),
        )

    def rebuild_trees(self) -> None:
        """Make `summarise` visit every key again."""
        self._advance(trees=tuple([(prefix, b"") for prefix, _ in self.cursors.trees]))

    def roots(self) -> tuple[tuple[bytes, bytes], ...]:
        """Return the prefix and the top digests of each tree that reflects `state.known`."""
        if self.cursors.summarised < self.cursors.began:
            return ()  # the trees still lack writes of an earlier writer
        built = [prefix for prefix, building in self.cursors.trees if building is None]
        return tuple([(prefix, Tree(self.table, prefix).children(b"")) for prefix in built])

    def summarise(self, limit: int = STEP_ROWS_MAX) -> bool:
        """Bring the trees up to date by about `limit` keys. Return whether work remains."""
        if (dropped := self.cursors.dropped) and Tree(self.table, dropped[0]).clear(limit):
            self._advance(dropped=dropped[1:])
        if not self.cursors.trees:
            return False
        try:
            changes = self.changes(self.cursors.summarised, limit)
        except FeedTruncated:  # the trees have missed writes, so visit every key again
            self.rebuild_trees()
            self._advance(summarised=self.head)
        else:
            done = self._summarise([change.key for change in changes], VALUE_BYTES_MAX)
            self._advance(summarised=self.cursors.summarised + done)
        building = [(prefix, at) for prefix, at in self.cursors.trees if at is not None]
        if building:
            prefix, start = building[0]
            trees_now = {**dict(self.cursors.trees), prefix: self._build(prefix, start, limit)}
            self._advance(trees=tuple(trees_now.items()))
        unbuilt = any(at is not None for _, at in self.cursors.trees)
        return unbuilt or bool(self.cursors.dropped) or self.cursors.summarised < self.head

    def _summarise(self, keys: Sequence[bytes], bytes_max: float = float("inf")) -> int:
        """Update the trees for `keys`, until their rows exceed `bytes_max`. Return how many."""
        found = []
        for key in keys:
            row = self.table.get(b"d" + key)
            found.append((key, stamped(unpack(row))))
            bytes_max -= len(row or b"")
            if bytes_max < 0:
                break
        for prefix, _ in self.cursors.trees if found else ():
            Tree(self.table, prefix).update(each for each in found if each[0].startswith(prefix))
        return len(found)

    def _build(self, prefix: bytes, start: bytes, limit: int) -> bytes | None:
        found: list[tuple[bytes, Vector]] = []
        size, resume = 0, None
        for address, row in walk(self.table, b"d" + prefix, start):
            if len(found) == limit or size > VALUE_BYTES_MAX:
                resume = address
                break
            found.append((address[1:], stamped(unpack(row))))
            size += len(row)
        Tree(self.table, prefix).update(found)
        return resume
