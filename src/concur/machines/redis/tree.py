"""`Tree`: an immutable sequence of (key, value) pairs of bytes, which holds a collection.

It is a B+ tree whose nodes know their sizes, so a pair can be found by position or, if the keys are
sorted, by key. A leaf is one byte string, a run of MessagePack strings. Searching or freeing a
large collection therefore visits leaves and not elements. An update copies one path, and decodes no
leaf unless it splits one. Nodes are removed when empty and never merged, so the shape depends on
the history; no result, snapshot or digest shows it.

Pairs are passed as *flat* lists, in which keys and values alternate.
"""

import struct
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import msgspec

WIDTH_MAX = 64
"""Maximum number of pairs in a leaf, and of children of any other node."""
LEAF_BYTES_MAX = 8192
"""Maximum size of a leaf with several pairs. Any access copies the leaf, so a larger pair is kept
unencoded, in a leaf of its own.
"""

_BIN_8 = 0xC4  # precedes a one-byte length; the other strings of a leaf have a two-byte length

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[bytes]).decode


class Tree:
    """A node with `size` pairs, the first of which has the key `first`. `Tree()` is empty.

    A leaf has `data`, or else one `large` pair. Any other node has `children`, their `firsts`, and
    the positions where they begin in `starts`. `volume` is the bytes that the pairs take, which
    does not depend on the shape.
    """

    __slots__ = ("children", "data", "first", "firsts", "large", "size", "starts", "volume")

    def __init__(self) -> None:
        self.children: tuple[Tree, ...] = ()
        self.firsts: tuple[bytes, ...] = ()
        self.starts: tuple[int, ...] = ()
        self.large: tuple[bytes, ...] = ()
        self.data = self.first = b""
        self.size = self.volume = 0

    def __reduce__(self) -> tuple[Any, ...]:
        return _from_flat, (self.slice(),)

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
        return _from_flat(msgspec.convert(plain, list[bytes]))

    def _flat(self) -> list[bytes]:
        """Return the pairs of a leaf."""
        return list(self.large) if self.large else _unpacked(self.data, self.size)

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
            low, high = max(start - base, 0), min(stop - base, leaf.size)
            if high - low == 1 and not leaf.large:
                at = _skip(leaf.data, 0, low)
                flat += _string(leaf.data, at), _string(leaf.data, _end(leaf.data, at))
            else:
                flat += leaf._flat()[2 * low : 2 * high]
        return flat

    def weight(self, start: int, stop: int) -> int:
        """Return the bytes of the pairs from `start` up to `stop`, or a little more, quickly."""
        held = self.leaves(start, stop)
        return sum([len(leaf.data) or sum(map(len, leaf.large)) for _, leaf in held])

    def positions_of(self, value: bytes, start: int, stop: int, reverse: bool) -> Iterator[int]:
        """Yield the positions from `start` up to `stop` that have `value`."""
        encoded = _encode(value)
        for base, leaf in self.leaves(start, stop, reverse):
            if leaf.large or encoded in leaf.data:
                values = enumerate(leaf.slice()[1::2], base)
                found = [at for at, each in values if each == value and start <= at < stop]
                yield from found[::-1] if reverse else found

    def splice(self, start: int, stop: int, flat: Sequence[bytes] = ()) -> "Tree":
        """Return the tree with `flat` in place of the pairs from `start` up to `stop`."""
        stop = min(stop, self.size)
        start = min(start, stop)
        return _root(self._splice(start, stop, flat)) if flat or start < stop else self

    def extend(self, flat: Sequence[bytes]) -> "Tree":
        """Return the tree with `flat` appended."""
        if len(flat) % 2:
            raise ValueError("a key has no value")
        return self.splice(self.size, self.size, flat)

    def _splice(self, start: int, stop: int, flat: Sequence[bytes]) -> list["Tree"]:
        children, starts = self.children, self.starts
        if self.large or (not children and sum(map(len, flat)) > LEAF_BYTES_MAX):
            pairs = self._flat()
            pairs[2 * start : 2 * stop] = flat
            return _leaves(pairs)
        if not children:
            data, size = self.data, self.size - (stop - start) + len(flat) // 2
            low = _skip(data, 0, start)
            high = _skip(data, low, stop - start)
            return _leaves_of(b"".join((data[:low], _packed(flat), data[high:])), size)
        low = min(bisect_right(starts, start), len(children)) - 1
        high = max(bisect_left(starts, stop) - 1, low)
        end = min(stop, starts[low + 1]) - starts[low]
        child = children[low]
        changed = child._splice(start - starts[low], end, flat)
        if high > low:
            child = children[high]
            changed += child._splice(0, stop - starts[high], ())
        return _parents([*children[:low], *changed, *children[high + 1 :]])

    # --- by key -----------------------------------------------------------------------------------

    def rank(self, key: bytes) -> int:
        """Return the number of keys below `key`."""
        node, base = self, 0
        while node.children:
            at = bisect_right(node.firsts, key, 1) - 1
            node, base = node.children[at], base + node.starts[at]
        return base + bisect_left(node._flat()[::2], key)

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None if it is absent."""
        node = self
        while node.children:
            node = node.children[bisect_right(node.firsts, key, 1) - 1]
        if node.large:
            return node.large[1] if node.first == key else None
        data = node.data
        at = _seek(data, 0, key)
        if at < len(data) and _string(data, at) == key:
            return _string(data, _end(data, at))
        return None

    def update(self, changes: Mapping[bytes, bytes | None]) -> "Tree":
        """Return the tree with each key of `changes` set to its value, or removed if it is None."""
        return _root(self._update(sorted(changes), changes)) if changes else self

    def _update(self, keys: list[bytes], changes: Mapping[bytes, bytes | None]) -> list["Tree"]:
        if not self.children:
            if not self.large or self.first in changes:
                return self._update_data(keys, changes)
            at, child = bisect_left(keys, self.first), Tree()
            return [*child._update(keys[:at], changes), self, *child._update(keys[at:], changes)]
        children, stop = list(self.children), len(keys)
        while stop:
            at = bisect_right(self.firsts, keys[stop - 1], 1) - 1
            start = bisect_left(keys, self.firsts[at], 0, stop) if at else 0
            child = children[at]
            children[at : at + 1] = child._update(keys[start:stop], changes)
            stop = start
        return _parents(children)

    def _update_data(
        self, keys: list[bytes], changes: Mapping[bytes, bytes | None]
    ) -> list["Tree"]:
        """Update a leaf without decoding it. A large pair is dropped."""
        data, size, parts, done = self.data, 0 if self.large else self.size, [], 0
        for key in keys:
            at = _seek(data, done, key)
            parts.append(data[done:at])
            if at < len(data) and _string(data, at) == key:
                at, size = _skip(data, at, 1), size - 1
            if (value := changes[key]) is not None:
                parts.append(_packed((key, value)))
                size += 1
            done = at
        parts.append(data[done:])
        return _leaves_of(b"".join(parts), size)


EMPTY = Tree()


def flatten(keys: Sequence[bytes], values: Sequence[bytes]) -> list[bytes]:
    """Return `keys` and `values` as a flat list."""
    return list(chain.from_iterable(zip(keys, values, strict=True)))


def _from_flat(flat: Sequence[bytes]) -> Tree:
    return EMPTY.extend(flat)


# --- the data of a leaf ---------------------------------------------------------------------------


def _packed(flat: Sequence[bytes]) -> bytes:
    """Return the data for `flat`: its MessagePack array without the header."""
    count, array = len(flat), _encode(flat)
    return array[1 if count < 16 else 3 if count < 1 << 16 else 5 :]


def _unpacked(data: bytes, size: int) -> list[bytes]:
    return _decode(b"\xdd" + struct.pack(">I", 2 * size) + data)


def _end(data: bytes, at: int) -> int:
    """Return the offset behind the string at the offset `at`."""
    if data[at] == _BIN_8:
        return at + 2 + data[at + 1]
    return at + 3 + (data[at + 1] << 8 | data[at + 2])


def _string(data: bytes, at: int) -> bytes:
    return data[at + (2 if data[at] == _BIN_8 else 3) : _end(data, at)]


def _skip(data: bytes, at: int, count: int) -> int:
    """Return the offset behind the `count` pairs that begin at `at`."""
    for _ in range(2 * count):
        at = _end(data, at)
    return at


def _seek(data: bytes, at: int, key: bytes) -> int:
    """Return the offset of the first pair from `at` on whose key is at least `key`, or the end."""
    # In Cython 3.3, an empty string can be less than another.
    while key and at < len(data) and _string(data, at) < key:
        at = _end(data, _end(data, at))
    return at


# --- building nodes -------------------------------------------------------------------------------


def _leaves_of(data: bytes, size: int) -> list[Tree]:
    """Return leaves for `size` pairs, whose `data` may exceed the limits of one."""
    if size > WIDTH_MAX or len(data) > LEAF_BYTES_MAX:
        return _leaves(_unpacked(data, size))
    return [_leaf(data, size)] if size else []


def _leaves(flat: list[bytes]) -> list[Tree]:
    size = len(flat) // 2
    if size <= WIDTH_MAX and sum(map(len, flat)) <= LEAF_BYTES_MAX:
        return [_leaf(_packed(flat), size)] if size else []
    if size == 1:
        leaf = Tree()
        leaf.large, leaf.first, leaf.size = tuple(flat), flat[0], 1
        leaf.volume = len(flat[0]) + len(flat[1])
        return [leaf]
    half = size // 2 * 2
    return _leaves(flat[:half]) + _leaves(flat[half:])


def _leaf(data: bytes, size: int) -> Tree:
    leaf = Tree()
    leaf.data, leaf.first, leaf.size = data, _string(data, 0), size
    leaf.volume = len(data)
    return leaf


def _parents(nodes: list[Tree]) -> list[Tree]:
    if len(nodes) > WIDTH_MAX:
        half = len(nodes) // 2
        return _parents(nodes[:half]) + _parents(nodes[half:])
    if not nodes:
        return []
    parent, firsts, starts = Tree(), [], [0]
    for child in nodes:
        parent.size += child.size
        parent.volume += child.volume
        firsts.append(child.first)
        starts.append(parent.size)
    parent.children, parent.first = tuple(nodes), firsts[0]
    parent.firsts, parent.starts = tuple(firsts), tuple(starts)
    return [parent]


def _root(nodes: list[Tree]) -> Tree:
    while len(nodes) > 1:
        nodes = _parents(nodes)
    root = nodes[0] if nodes else EMPTY
    while len(root.children) == 1:
        root = root.children[0]
    return root
