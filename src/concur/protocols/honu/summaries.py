"""A hash tree over the keys under one prefix, stored in the table.

A key's *position* is a hash of the key in hexadecimal, so the tree is balanced and has the same
shape at every replica. A node is named by a prefix of positions, its *path*, and has 16 children.
Its digest is the XOR of the hashes of its keys with their dots, which lets one key be updated
without reading the others. The top `STORED_LEVELS` levels are stored; a deeper node is computed
from its keys, of which a store of a million has about 15.
"""

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from concur.messages import digest, encode
from concur.parts.engine import Table, walk
from concur.protocols.honu.versions import Dot, Revision, dots

STORED_LEVELS = 4
POSITION_DIGITS = 12
DIGITS = b"0123456789abcdef"
DIGEST_BYTES = 16
EMPTY = bytes(DIGEST_BYTES)
NODE_BYTES = len(DIGITS) * DIGEST_BYTES

_SHIFT = {digit: 8 * DIGEST_BYTES * at for at, digit in enumerate(DIGITS)}
_dots = msgspec.msgpack.Decoder(tuple[Dot, ...]).decode


def _place(key: bytes) -> bytes:
    """Return the position of `key` followed by the key, by which a tree orders its keys."""
    return digest(key).hex()[:POSITION_DIGITS].encode() + key


def _hash(placed: bytes, row: bytes | None) -> int:
    return 0 if row is None else int.from_bytes(digest(placed + b"\0" + row))


def stamped(revisions: Sequence[Revision]) -> tuple[Dot, ...]:
    """Return what a tree records of a key: its dots, and their times as a dot without a writer.

    The times tell apart the writes of a writer that was rolled back and has reused a dot.
    """
    stamp = sum([each.version.time_ns for each in revisions]) % (2**32 - 5)  # a prime
    return (*dots(revisions), ("", stamp)) if stamp else dots(revisions)


def differing(ours: bytes, theirs: bytes) -> Iterator[tuple[bytes, bool]]:
    """Yield the digit of each child in which two nodes differ, and whether theirs is empty."""
    for at in range(len(DIGITS)):
        part = slice(at * DIGEST_BYTES, (at + 1) * DIGEST_BYTES)
        if ours[part] != theirs[part]:
            yield DIGITS[at : at + 1], theirs[part] == EMPTY


class Tree:
    """The hash tree of the keys under `prefix` in `table`."""

    def __init__(self, table: Table, prefix: bytes) -> None:
        self.table = table
        name = digest(prefix)[:8]
        self.index, self.nodes = b"i" + name, b"s" + name

    def update(self, keys: Iterable[tuple[bytes, tuple[Dot, ...]]]) -> None:
        """Record the current dots of some keys; none for an absent key. This is idempotent."""
        table = self.table
        changes: dict[bytes, int] = {}
        for key, held in keys:
            placed = _place(key)
            old, new = table.get(self.index + placed), encode(held) if held else None
            if old == new:
                continue
            if new is None:
                table.delete(self.index + placed)
            else:
                table.put(self.index + placed, new)
            change = _hash(placed, old) ^ _hash(placed, new)
            for level in range(STORED_LEVELS):
                path = placed[:level]
                changes[path] = changes.get(path, 0) ^ (change << _SHIFT[placed[level]])
        for path, change in changes.items():
            node = int.from_bytes(table.get(self.nodes + path) or b"", "little") ^ change
            if node:
                table.put(self.nodes + path, node.to_bytes(NODE_BYTES, "little"))
            else:
                table.delete(self.nodes + path)

    def clear(self, limit: int) -> bool:
        """Delete up to `limit` index rows and as many nodes. Return whether the tree is gone."""
        rows = [
            address
            for start in (self.index, self.nodes)
            for address, _ in self.table.scan(start, start + b"\xff", limit)
        ]
        for address in rows:
            self.table.delete(address)
        return len(rows) < limit

    def children(self, path: bytes) -> bytes:
        """Return the digests of the 16 children of the node `path`, concatenated."""
        if len(path) < STORED_LEVELS:
            return self.table.get(self.nodes + path) or bytes(NODE_BYTES)
        node = 0
        for address, row in walk(self.table, self.index + path, page=256):
            placed = address[len(self.index) :]
            node ^= _hash(placed, row) << _SHIFT[placed[len(path)]]
        return node.to_bytes(NODE_BYTES, "little")

    def keys(self, path: bytes, limit: int) -> dict[bytes, tuple[Dot, ...]]:
        """Return up to `limit` keys under the node `path`, with their dots."""
        rows = self.table.scan(self.index + path, self.index + path + b"\xff", limit)
        start = len(self.index) + POSITION_DIGITS
        return {address[start:]: _dots(row) for address, row in rows}
