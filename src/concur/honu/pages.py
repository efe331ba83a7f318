"""The folded rows of a store, as pages in its engine that form a Merkle tree.

A leaf holds neighbouring rows of one *kind*, which is the first byte of their keys. An inner page
holds the first key and the hash of each child. The root names the top page of each kind, and the
cursor up to which the log is folded. Every page is compared with its parent's hash when it is read,
so a changed, missing or stale page is one case, and a key's absence is verified like its value.

    engine key    0x80 + 2 * level + copy, then the page's first key
    page          the number of rows, a checksum of each, then the rows as a msgpack map
    hash          of the page, then of its checksums alone
"""

import struct
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import accumulate, groupby
from operator import add
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from xxhash import xxh3_64_digest as digest
from xxhash import xxh3_64_intdigest as int_digest

from concur._internal.loggers import get_logger
from concur.errors import BadInput
from concur.honu.engines.base import Engine, Snapshot, is_damage
from concur.honu.errors import StorageError
from concur.honu.log import Cursor
from concur.parts.engine import Row, Table

log = get_logger("concur.honu")

FORMAT = 1
ROOTS = b"\x80", b"\xff"
END = b"\x80"
"""Above the key of every row."""
PAGE_BYTES = 3960
"""With its key, a page fits into one 4 KiB page of SQLite or LMDB. A larger row has its own."""
CACHE_BYTES = 8 << 20
"""Of leaves, and again of inner pages. Decoded, they take about twice as much."""
CHUNK_BYTES = 2 << 20
"""How much of a large update is in memory at once."""
SINGLE_KINDS = b"dfh"
"""The leaves of values, the feed and the history are stored once, and all other pages twice."""

Rows = dict[bytes, bytes]
Writes = dict[bytes, bytes | None]
Trees = dict[int, tuple[int, bytes, bytes]]
"""For each kind, the level, first key and hash of its top page."""
Checkpoint = tuple[int, Cursor]
"""A position of the feed, and a cursor of the log before the next change."""


class Root(msgspec.Struct, frozen=True, array_like=True):
    """The state at `cursor`, where the feed ended at `head` with the hash `chain`.

    The log is kept from the first of `checkpoints` on. `data_bytes` is the size of current values.
    """

    cursor: Cursor
    head: int
    checkpoints: tuple[Checkpoint, ...]
    trees: Trees = {}
    chain: int = 0
    data_bytes: int = 0
    generation: int = 0


class Mended(NamedTuple):
    """What could be restored of a damaged page, and the ranges in which rows are missing."""

    first: bytes
    rows: Rows
    gaps: list[Row]


class _Outdated(Exception):
    """A fold has replaced the root from which a read began."""


class _Cache(dict[bytes, Any]):
    """Decoded pages by their hash, so that none is ever stale. The oldest leave first."""

    def __init__(self) -> None:
        self._order: deque[tuple[bytes, int]] = deque()
        self._size = 0

    def add(self, hash: bytes, page: Any, size: int) -> None:
        self._order.append((hash, size + 256))
        self._size += size + 256
        self[hash] = page
        while self._size > CACHE_BYTES and self._order:
            hash, size = self._order.popleft()
            self._size -= size
            self.pop(hash, None)


_encode = msgspec.msgpack.Encoder().encode
_rows = msgspec.msgpack.Decoder(Rows).decode


class Pages:
    """Reads the rows in `engine`, for one thread at a time. Another may fold meanwhile.

    Reads omit the rows that damage has destroyed; see `mended`.
    """

    def __init__(self, engine: Snapshot, path: Path, root: Root | None = None) -> None:
        self.engine, self.path = engine, path
        self.root = root or self._read_root()
        self.mended: dict[bytes, Mended] = {}
        """The damaged pages that the next fold replaces, by their hash."""
        self.logged: Callable[[bytes, bytes, Root], Rows] = lambda start, stop, root: {}
        """Returns the rows of a range that the log still has."""
        self.on_damage: Callable[[bytes], object] = lambda first: None
        self._leaves, self._inner = _Cache(), _Cache()

    def _read_root(self) -> Root:
        copies = [_fetch(self.engine, key) for key in ROOTS]
        if not (intact := [data[8:] for data in copies if data[:8] == digest(data[8:])]):
            raise self._damaged("the root page is missing or changed")
        if intact[0][0] > FORMAT:
            raise BadInput(f"{self.path}: has pages of format {intact[0][0]}; upgrade Concur")
        roots = [msgspec.msgpack.decode(data[1:], type=Root) for data in intact]
        return max(roots, key=lambda root: root.generation)

    def refresh(self) -> bool:
        """Move to the engine's latest root. Return whether that is a new one."""
        root = self._read_root()
        if is_new := root.generation > self.root.generation:
            self.root, self.mended = root, {}
        return is_new

    def close(self, unusable: Any) -> None:
        """Drop the caches, and put `unusable` in the root's place."""
        self.root, self._leaves, self._inner = unusable, _Cache(), _Cache()

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None."""
        while (top := self.root.trees.get(key[0])) and key >= top[1]:
            level, first, hash = top
            try:
                while level:
                    keys, hashes = self._inner.get(hash) or self._load(level, first, hash)
                    at = bisect_right(keys, key) - 1
                    level, first, hash = level - 1, keys[at], hashes[at]
                rows: Rows = self._leaves.get(hash) or self._load(0, first, hash)
                return rows.get(key)
            except _Outdated:
                pass
        return None

    def scan(self, start: bytes, stop: bytes, limit: int) -> list[Row]:
        """Return the first `limit` rows with `start <= key < stop`."""
        found: list[Row] = []
        try:
            for first, hash in self._walk(start, stop):
                rows = [*self._page(0, first, hash).items()]
                found += rows if start <= first else rows[bisect_left(rows, (start,)) :]
                if len(found) >= limit:
                    break
        except _Outdated:
            return self.scan(start, stop, limit)
        return found[: min(limit, bisect_left(found, (stop,)))]

    def verify(self) -> None:
        """Read every page, while nothing folds. Raises StorageError if one cannot be restored."""
        for first, hash in self._walk(b"", END):
            self._page(0, first, hash)
            if hash in self.mended and self.mended[hash].gaps:
                raise self._damaged(f"the page at {first!r:.60} does not match its hash")

    def _walk(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the first key and the hash of each leaf that may have rows in a range."""
        for kind, top in self.root.trees.items():
            if top[1] < stop and (not start or start[0] <= kind):
                yield from self._descend(*top, start, stop)

    def _descend(
        self, level: int, first: bytes, hash: bytes, start: bytes, stop: bytes
    ) -> Iterator[tuple[bytes, bytes]]:
        if not level:
            yield first, hash
            return
        keys, hashes = self._page(level, first, hash)
        for at in range(bisect_right(keys, start, 1) - 1, bisect_left(keys, stop)):
            yield from self._descend(level - 1, keys[at], hashes[at], start, stop)

    def _page(self, level: int, first: bytes, hash: bytes) -> Any:
        """Return the rows of a leaf, or the keys and the hashes of an inner page."""
        return (self._inner if level else self._leaves).get(hash) or self._load(level, first, hash)

    def _load(self, level: int, first: bytes, hash: bytes) -> Any:
        data = _fetch(self.engine, b"%c%b" % (0x80 + 2 * level, first))
        if digest(data) == hash[:8]:
            return self._cache(level, hash, _rows(data[1 + 8 * data[0] :]), len(data))
        if self.refresh():
            raise _Outdated
        if hash not in self.mended:
            self.mended[hash] = mended = self._mend(level, first, hash, data)
            result = "rows are lost" if mended.gaps else "it was restored"
            log.warning("%s: the page at %r is damaged, and %s", self.path, first, result)
            self.on_damage(first)
        rows = self.mended[hash].rows
        return ([*rows], [*rows.values()]) if level else rows

    def _cache(self, level: int, hash: bytes, rows: Rows, size: int) -> Any:
        page = ([*rows], [*rows.values()]) if level else rows
        (self._inner if level else self._leaves).add(hash, page, size)
        return page

    def _mend(self, level: int, first: bytes, hash: bytes, data: bytes) -> Mended:
        """Restore a page from its copy, or else from its intact rows and the log."""
        for address in _addresses(level, first)[1:]:
            if digest(copy := _fetch(self.engine, address)) == hash[:8]:
                return Mended(first, _rows(copy[1 + 8 * copy[0] :]), [])
            if self.refresh():
                raise _Outdated
            raise self._damaged(f"both copies of the page at {first!r:.60} differ from its hash")
        stop = bytes([first[0] + 1])
        stop = next((key for key, _ in self._walk(first, stop) if key > first), stop)
        logged, found = self.logged(first, stop, self.root), {}
        sums = data[: 1 + 8 * int.from_bytes(data[:1])]
        with suppress(msgspec.DecodeError):
            found = _rows(data[len(sums) :])
        if digest(sums) != hash[8:]:
            for rows in (found, logged):
                if len(rows) < 256 and _pack(rows)[1] == hash:
                    return Mended(first, rows, [])
            return Mended(first, logged, [(first, stop)])
        known = {int_digest(v, int_digest(k)): (k, v) for k, v in (*found.items(), *logged.items())}
        slots = [known.get(each) for each in struct.unpack_from(f"<{sums[0]}Q", sums, 1)]
        gaps, start, is_missing = [], first, False
        for row in (*slots, (stop, b"")):
            if row and is_missing:
                gaps.append((start, row[0]))
            start, is_missing = (row[0] + b"\0", False) if row else (start, True)
        return Mended(first, dict(filter(None, slots)), gaps)

    def _damaged(self, evidence: str) -> StorageError:
        return StorageError(
            f"{self.path}: is damaged, or mixes the files of two copies ({evidence}); restore a "
            "backup to a new directory"
        )


class PageWriter(Pages):
    """Changes the rows of `pages` in `table`, a transaction of its engine, and reads the result."""

    def __init__(self, pages: Pages, table: Table) -> None:
        super().__init__(table, pages.path, pages.root)
        self._leaves, self._inner, self.logged = pages._leaves, pages._inner, pages.logged
        self.mended, self._table = pages.mended.copy(), table
        self.data_bytes = self.root.data_bytes

    def update(self, writes: Iterable[tuple[bytes, bytes | None]]) -> None:
        """Apply `writes`, which are sorted by key. None deletes a row."""
        for chunk in _chunks(writes):
            keys, trees = [*chunk], dict(self.root.trees)
            level, first, hash = trees.pop(keys[0][0], (0, b"", b""))
            tops = self._rewrite(level, first, hash, keys, chunk)
            while len(tops) > 1:
                level += 1
                tops = self._store(level, tops)
            trees |= {key[0]: (level, key, top) for key, top in tops.items()}
            self.root = msgspec.structs.replace(self.root, trees=dict(sorted(trees.items())))

    def finish(self, **fields: Any) -> Root:
        """Store and return the new root, with these `fields`."""
        fields |= {"generation": self.root.generation + 1, "data_bytes": self.data_bytes}
        root = msgspec.structs.replace(self.root, **fields)
        data = bytes([FORMAT]) + _encode(root)
        for key in ROOTS:
            self._table.put(key, digest(data) + data)
        return root

    def _rewrite(
        self, level: int, first: bytes, hash: bytes, keys: list[bytes], writes: Writes
    ) -> Rows:
        """Apply the writes of `keys` below a page. Return the pages that replace it."""
        rows: Rows
        if level:
            firsts, hashes = self._page(level, first, hash)
            rows, done = dict(zip(firsts, hashes, strict=True)), 0
            while done < len(keys):
                at = bisect_right(firsts, keys[done], 1)
                end = bisect_left(keys, firsts[at], done) if at < len(firsts) else len(keys)
                child = firsts[at - 1]
                rows |= self._rewrite(level - 1, child, rows.pop(child), keys[done:end], writes)
                done = end
        else:
            rows, growth = self._page(0, first, hash).copy() if hash else {}, 0
            for key in keys:
                growth -= len(rows.pop(key, b""))
                if (value := writes[key]) is not None:
                    rows[key] = value
                    growth += len(value)
            self.data_bytes += growth * keys[0].startswith(b"d")
        (self._inner if level else self._leaves).pop(hash, None)
        pages = self._store(level, rows, b"" if hash in self.mended else hash)
        for address in _addresses(level, first) if hash and first not in pages else ():
            self._table.delete(address)
        return pages

    def _store(self, level: int, rows: Rows, stored: bytes = b"") -> Rows:
        """Write `rows` as pages, except the one with the hash `stored`. Return their entries."""
        pages = {}
        for part in _split(rows):
            first = next(iter(part))
            data, hash = _pack(part)
            pages[first] = hash
            for address in _addresses(level, first) if hash != stored else ():
                self._table.put(address, data)
            if level or first[0] not in b"fhv":
                self._cache(level, hash, part, len(data))
        return pages


def exists(engine: Snapshot) -> bool:
    """Return whether `create` has finished in `engine`."""
    return any(engine.get(key) is not None for key in ROOTS)


def create(engine: Engine, cursor: Cursor, head: int = 0, rows: Iterable[Row] = ()) -> None:
    """Store the sorted `rows` as the state at `cursor`, in several commits. The root comes last."""
    pages = Pages(engine, engine.directory, Root(cursor, head, ((head, cursor),)))
    try:
        size = 0
        for chunk in _chunks(rows):
            writer = PageWriter(pages, engine.begin())
            writer.update(chunk.items())
            engine.commit()
            pages.root, size = writer.root, size + writer.data_bytes
        pages.root = msgspec.structs.replace(pages.root, data_bytes=size)
        PageWriter(pages, engine.begin()).finish()
        engine.commit()
    except BaseException:
        engine.rollback()
        raise


def _fetch(engine: Snapshot, address: bytes) -> bytes:
    """Return a page as the engine has it, or nothing if the engine itself finds it damaged."""
    try:
        data = engine.get(address)
    except StorageError as error:
        if not is_damage(error.__cause__ or error):
            raise
        return b""
    return data if isinstance(data, bytes) else b""


def _addresses(level: int, first: bytes) -> tuple[bytes, ...]:
    if not level and first[0] in SINGLE_KINDS:
        return (b"\x80" + first,)
    return b"%c%b" % (0x80 + 2 * level, first), b"%c%b" % (0x81 + 2 * level, first)


def _pack(rows: Rows) -> tuple[bytes, bytes]:
    """Return the page of the sorted `rows`, and its hash."""
    each = map(int_digest, rows.values(), map(int_digest, rows))
    sums = struct.pack(f"<B{len(rows)}Q", len(rows), *each)
    data = sums + _encode(rows)
    return data, digest(data) + digest(sums)


def _split(rows: Rows) -> Iterator[Rows]:
    """Divide `rows` into sorted parts of about equal size, each of which fits a page."""
    keys = sorted(rows)
    values = [*map(rows.__getitem__, keys)]
    sizes = accumulate(map(add, map(len, keys), map(len, values)), initial=0)
    ends, done = [*map(add, sizes, range(0, 16 * len(keys) + 1, 16))], 0  # with their framing
    while done < len(keys):
        left = ends[-1] - ends[done]
        even = bisect_left(ends, ends[done] + left // -(-left // PAGE_BYTES), done)
        end = max(min(even, bisect_right(ends, ends[done] + PAGE_BYTES, done) - 1), done + 1)
        yield dict(zip(keys[done:end], values[done:end], strict=True))
        done = end


def _chunks(writes: Iterable[tuple[bytes, bytes | None]]) -> Iterator[Writes]:
    """Divide sorted `writes` into parts of one kind and about `CHUNK_BYTES` at most."""
    for _, group in groupby(writes, lambda write: write[0][0]):
        chunk: Writes = {}
        size = 0
        for key, value in group:
            if size > CHUNK_BYTES:
                yield chunk
                chunk, size = {}, 0
            chunk[key] = value
            size += 100 + len(value or b"")
        yield chunk
