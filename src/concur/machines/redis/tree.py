"""`Tree`: an immutable sequence of (key, value) pairs of bytes, which holds a collection.

It is a B+ tree whose nodes know their sizes, so a pair can be found by position or, if the keys are
sorted, by key. A leaf is one MessagePack string. Searching or freeing a large collection therefore
visits leaves and not elements. An update copies one path. Nodes are removed when empty and never
merged, so the shape depends on the history; no result, snapshot or digest shows it.

Pairs are passed as *flat* lists, in which keys and values alternate.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, chain
from operator import attrgetter
from typing import Any

import msgspec

WIDTH_MAX = 64
"""Maximum number of pairs in a leaf, and of children of any other node."""
LEAF_BYTES_MAX = 8192
"""Maximum size of a leaf with several pairs. Any access copies the leaf, so a larger pair is kept
unencoded, in a leaf of its own.
"""

_encode = msgspec.msgpack.Encoder().encode
_decode_flat = msgspec.msgpack.Decoder(list[bytes]).decode
_size, _first = attrgetter("size"), attrgetter("first")


class Tree:
    """A node with `size` pairs, the first of which has the key `first`.

    A leaf has `data`. Any other node has `children`, their `firsts`, and the positions where they
    begin in `starts`.
    """

    __slots__ = ("children", "data", "first", "firsts", "size", "starts")

    def __init__(self, flat: Sequence[bytes] = (), children: Sequence["Tree"] = ()) -> None:
        self.children = tuple(children)
        self.firsts: tuple[bytes, ...] = tuple(map(_first, children))
        self.starts: tuple[int, ...] = tuple(accumulate(map(_size, children), initial=0))
        is_large = len(flat) == 2 and len(flat[0]) + len(flat[1]) > LEAF_BYTES_MAX
        self.data = b"" if children else tuple(flat) if is_large else _encode(flat)
        self.size: int = self.starts[-1] if children else len(flat) // 2
        self.first: bytes = (self.firsts or flat or (b"",))[0]

    def __len__(self) -> int:
        return self.size

    def __eq__(self, other: object) -> bool:
        return self is other or (isinstance(other, Tree) and self.slice() == other.slice())

    def __hash__(self) -> int:
        return hash(tuple(self.slice()))

    def __repr__(self) -> str:
        return f"Tree({self.slice()!r})"

    def _to_plain(self) -> list[bytes]:
        return self.slice()

    @classmethod
    def _from_plain(cls, types: Any, plain: Any) -> "Tree":
        return EMPTY.extend(msgspec.convert(plain, list[bytes]))

    # --- by position ------------------------------------------------------------------------------

    def leaves(self, start: int, stop: int, reverse: bool = False) -> Iterator[tuple[int, "Tree"]]:
        """Yield the leaves that hold the positions `start` to `stop`, each with its first one."""
        if not self.children:
            yield 0, self
            return
        starts = self.starts
        within = range(
            max(bisect_right(starts, start) - 1, 0), min(bisect_left(starts, stop), len(starts) - 1)
        )
        for at in within[::-1] if reverse else within:
            base, child = starts[at], self.children[at]
            if child.children:
                for offset, leaf in child.leaves(start - base, stop - base, reverse):
                    yield base + offset, leaf
            else:
                yield base, child

    def slice(self, start: int = 0, stop: int | None = None) -> list[bytes]:
        """Return the pairs from position `start` up to `stop`, flat."""
        stop = self.size if stop is None else stop
        flat: list[bytes] = []
        for base, leaf in self.leaves(start, stop) if start < stop else ():
            flat += _decode(leaf.data)[2 * max(start - base, 0) : 2 * (stop - base)]
        return flat

    def weight(self, start: int, stop: int) -> int:
        """Return the bytes of the pairs from `start` up to `stop`, or a little more, quickly."""
        held = [leaf.data for _, leaf in self.leaves(start, stop)]
        return sum([len(data) if isinstance(data, bytes) else sum(map(len, data)) for data in held])

    def positions_of(self, value: bytes, start: int, stop: int, reverse: bool) -> Iterator[int]:
        """Yield the positions from `start` up to `stop` that have `value`."""
        encoded = _encode(value)
        for base, leaf in self.leaves(start, stop, reverse):
            if isinstance(leaf.data, tuple) or encoded in leaf.data:
                values = enumerate(_decode(leaf.data)[1::2], base)
                found = [at for at, each in values if each == value and start <= at < stop]
                yield from found[::-1] if reverse else found

    def splice(self, start: int, stop: int, flat: Sequence[bytes] = ()) -> "Tree":
        """Return the tree with `flat` in place of the pairs from `start` up to `stop`."""
        return _root(self._splice(start, stop, flat)) if flat or start < stop else self

    def extend(self, flat: Sequence[bytes]) -> "Tree":
        """Return the tree with `flat` appended."""
        if len(flat) % 2:
            raise ValueError("a key has no value")
        return self.splice(self.size, self.size, flat)

    def _splice(self, start: int, stop: int, flat: Sequence[bytes]) -> list["Tree"]:
        children, starts = self.children, self.starts
        if not children:
            pairs = _decode(self.data)
            pairs[2 * start : 2 * stop] = flat
            return _leaves(pairs)
        low = min(bisect_right(starts, start), len(children)) - 1
        high = max(bisect_left(starts, stop) - 1, low)
        end = min(stop, starts[low + 1]) - starts[low]
        changed = children[low]._splice(start - starts[low], end, flat)
        if high > low:
            changed += children[high]._splice(0, stop - starts[high], ())
        return _parents([*children[:low], *changed, *children[high + 1 :]])

    # --- by key -----------------------------------------------------------------------------------

    def _seek(self, key: bytes) -> tuple[int, list[bytes], int]:
        """Return the first position and the pairs of the leaf for `key`, and its rank there."""
        node, base = self, 0
        while node.children:
            at = bisect_right(node.firsts, key, 1) - 1
            node, base = node.children[at], base + node.starts[at]
        flat = _decode(node.data)
        return base, flat, bisect_left(flat[::2], key)

    def rank(self, key: bytes) -> int:
        """Return the number of keys below `key`."""
        base, _, at = self._seek(key)
        return base + at

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None if it is absent."""
        _, flat, at = self._seek(key)
        return flat[2 * at + 1] if 2 * at < len(flat) and flat[2 * at] == key else None

    def update(self, changes: Mapping[bytes, bytes | None]) -> "Tree":
        """Return the tree with each key of `changes` set to its value, or removed if it is None."""
        return _root(self._update(sorted(changes), changes)) if changes else self

    def _update(self, keys: list[bytes], changes: Mapping[bytes, bytes | None]) -> list["Tree"]:
        if not self.children:
            old = _decode(self.data)
            held, flat, done = old[::2], [], 0
            for key in keys:
                at = bisect_left(held, key, done)
                flat += old[2 * done : 2 * at]
                if (value := changes[key]) is not None:
                    flat += key, value
                done = at + (at < len(held) and held[at] == key)
            return _leaves(flat + old[2 * done :])
        children, stop = list(self.children), len(keys)
        while stop:
            at = bisect_right(self.firsts, keys[stop - 1], 1) - 1
            start = bisect_left(keys, self.firsts[at], 0, stop) if at else 0
            children[at : at + 1] = children[at]._update(keys[start:stop], changes)
            stop = start
        return _parents(children)


EMPTY = Tree()


def flatten(keys: Sequence[bytes], values: Sequence[bytes]) -> list[bytes]:
    """Return `keys` and `values` as a flat list."""
    return list(chain.from_iterable(zip(keys, values, strict=True)))


def _decode(data: bytes | tuple[bytes, ...]) -> list[bytes]:
    return list(data) if isinstance(data, tuple) else _decode_flat(data)


def _leaves(flat: list[bytes]) -> list[Tree]:
    count = len(flat) // 2
    if count < 2 or (count <= WIDTH_MAX and sum(map(len, flat)) <= LEAF_BYTES_MAX):
        return [Tree(flat)] if count else []
    half = count // 2 * 2
    return _leaves(flat[:half]) + _leaves(flat[half:])


def _parents(nodes: list[Tree]) -> list[Tree]:
    if len(nodes) <= WIDTH_MAX:
        return [Tree((), nodes)] if nodes else []
    half = len(nodes) // 2
    return _parents(nodes[:half]) + _parents(nodes[half:])


def _root(nodes: list[Tree]) -> Tree:
    while len(nodes) > 1:
        nodes = _parents(nodes)
    root = nodes[0] if nodes else EMPTY
    while len(root.children) == 1:
        root = root.children[0]
    return root
