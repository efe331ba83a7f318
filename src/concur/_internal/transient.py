"""Drafts: versions of a hash trie of which the newest is changed in place.

    Baker: Shallow binding makes functional arrays fast, SIGPLAN Notices 26(8), 1991

A persistent put copies every node on the way to its key, and in a large trie those are in no cache.
That is wasted where nobody looks at the older version again. So a draft hands its nodes on to the
next one, and keeps only what that has overwritten. Whoever does look at it gets a trie made of the
newest version and of what was overwritten since: the same as if it had never changed.
"""

from collections.abc import Iterator
from typing import Any

import immutables

Trie = immutables.Map[Any, Any]

_ABSENT = object()


class Draft:
    """Stands in for an `immutables.Map` inside a `concur.values.Map`."""

    __slots__ = ("_newer", "_nodes", "_overwritten")

    def __init__(self, nodes: Any) -> None:
        self._nodes = nodes  # a mutation; a trie once it is settled; None while a newer one has it
        self._newer: Draft | None = None
        self._overwritten: tuple[tuple[Any, ...], list[Any]] = (), []  # keys, their values

    @staticmethod
    def exchange(items: "Trie | Draft", pairs: dict[Any, Any]) -> "tuple[Draft, list[Any]]":
        """`items` with the pairs put, and the values that their keys had, None for none."""
        before = items if isinstance(items, Draft) else Draft(items)
        nodes = before._readable()
        old = list(map(nodes.get, pairs))
        if isinstance(nodes, immutables.Map):
            after = Draft(nodes.mutate())
        else:
            after = Draft(nodes)
            kept = [nodes.get(key, _ABSENT) for key in pairs] if None in old else old[:]
            before._nodes, before._newer, before._overwritten = None, after, (tuple(pairs), kept)
        after._nodes.update(pairs)
        return after, old

    def settled(self) -> Trie:
        """The trie itself, which from now on depends on no other version, and keeps none alive."""
        changes, newest = [], self
        while newest._newer is not None:
            changes.append(newest._overwritten)
            newest = newest._newer
        if not isinstance(newest._nodes, immutables.Map):
            newest._nodes = newest._nodes.finish()
        if changes:
            nodes = newest._nodes.mutate()
            for keys, values in reversed(changes):
                for key, value in zip(keys, values, strict=True):
                    if value is _ABSENT:
                        del nodes[key]
                    else:
                        nodes[key] = value
            self._nodes, self._newer, self._overwritten = nodes.finish(), None, ((), [])
        trie: Trie = self._nodes
        return trie

    def _readable(self) -> Any:
        return self._nodes if self._newer is None else self.settled()

    # Looking up leaves the newest version open for changes; everything else settles it.

    @property
    def get(self) -> Any:
        """Good until the next exchange."""
        return self._readable().get

    def __getitem__(self, key: object) -> Any:
        return self._readable()[key]

    def __contains__(self, key: object) -> bool:
        return key in self._readable()

    def __len__(self) -> int:
        return len(self._readable())

    def set(self, key: object, value: object) -> "Trie | Draft":
        trie = self.settled()
        after = trie.set(key, value)
        return self if after is trie else after

    def __getattr__(self, name: str) -> Any:
        return getattr(self.settled(), name)

    def __iter__(self) -> Iterator[Any]:
        return iter(self.settled())

    def __eq__(self, other: object) -> bool:
        return self.settled() == (other.settled() if isinstance(other, Draft) else other)

    def __hash__(self) -> int:
        return hash(self.settled())
