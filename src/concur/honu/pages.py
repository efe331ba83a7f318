"""The folded rows of a store, as pages in its engine that form a Merkle tree.

A leaf holds neighbouring rows of one *kind*, which is the first byte of their keys. An inner page
holds the first key and the hash of each child. The root names the top page of each kind, and the
cursor up to which the log is folded. Every page is compared with its parent's hash when it is read,
so a changed, missing or stale page is one case, and a key's absence is verified like its value.

    engine key    0x80 + 2 * level + copy, then the page's first key
    page          in msgpack: an 8-byte checksum of each row, the keys, and the values
    hash          of the page, then of its checksums alone
"""

from bisect import bisect_left, bisect_right
from collections import OrderedDict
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
from concur.honu.engines.base import RECOVERY, Engine, Snapshot, is_damage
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
LEAF_CACHE_BYTES = 16 << 20
INNER_CACHE_BYTES = 16 << 20
ADMISSION_ODDS = 13
CHUNK_BYTES = 1 << 20
"""How much of a large update is in memory at once."""
SINGLE_KINDS = b"dfh"
"""The leaves of values, the feed and the history are stored once, and all other pages twice."""
UNCACHED_KINDS = b"h"

Rows = dict[bytes, bytes]
Writes = dict[bytes, bytes | None]
Page = tuple[bytes, list[bytes], list[bytes]]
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
    data: bytes
    gaps: list[Row]


class _Outdated(Exception):
    """A fold has replaced the root from which a read began."""


class _Cache(OrderedDict[bytes, Any]):
    """Pages by their hash, so that none is ever stale. The oldest leave first."""

    def __init__(self, room_bytes: int, weigh: Callable[[Any], int] = len) -> None:
        self._room, self._weigh, self._offers = room_bytes, weigh, 0

    def add(self, hash: bytes, page: Any) -> None:
        size = self._weigh(page)  # another thread may run during a call, so none is within a sum
        if self.setdefault(hash, page) is page:
            self._room -= size + 200
        while self._room < 0 and self:
            size = self._weigh(self.popitem(False)[1])
            self._room += size + 200

    def offer(self, hash: bytes, page: bytes) -> None:
        """Add `page` if there is room, and else now and then: most would leave again unread."""
        self._offers += 1
        if self._room > 2 * PAGE_BYTES or not self._offers % ADMISSION_ODDS:
            self.add(hash, bytes(memoryview(page)))  # an encoder's result has spare capacity

    def discard(self, hash: bytes) -> None:
        if page := self.pop(hash, None):
            size = self._weigh(page)
            self._room += size + 200


_encode = msgspec.msgpack.Encoder().encode
_decode: Callable[[bytes], Page] = msgspec.msgpack.Decoder(Page).decode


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
        self._leaves = _Cache(LEAF_CACHE_BYTES)
        self._inner = _Cache(INNER_CACHE_BYTES, lambda page: PAGE_BYTES + 100 * len(page[1]))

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
        self.root, self._leaves, self._inner = unusable, _Cache(0), _Cache(0)

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None."""
        while (top := self.root.trees.get(key[0])) and key >= top[1]:
            level, first, hash = top
            try:
                while level:
                    _, keys, hashes = self._inner.get(hash) or self._page(level, first, hash)
                    at = bisect_right(keys, key) - 1
                    level, first, hash = level - 1, keys[at], hashes[at]
                _, keys, values = _decode(self._leaves.get(hash) or self._load(0, first, hash))
                at = bisect_right(keys, key)
                return values[at - 1] if at and keys[at - 1] == key else None
            except _Outdated:
                pass
        return None

    def scan(self, start: bytes, stop: bytes, limit: int) -> list[Row]:
        """Return the first `limit` rows with `start <= key < stop`."""
        found: list[Row] = []
        try:
            for first, hash in self._walk(start, stop):
                _, keys, values = _decode(self._leaves.get(hash) or self._load(0, first, hash))
                found += zip(keys, values)  # noqa: B905  (the keyword makes a scan slower)
                if first < start:
                    del found[: bisect_left(keys, start)]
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
        _, keys, hashes = self._page(level, first, hash)
        for at in range(bisect_right(keys, start, 1) - 1, bisect_left(keys, stop)):
            if level == 1:
                yield keys[at], hashes[at]
            else:
                yield from self._descend(level - 1, keys[at], hashes[at], start, stop)

    def _page(self, level: int, first: bytes, hash: bytes) -> Page:
        if not level:
            return _decode(self._leaves.get(hash) or self._load(0, first, hash))
        page: Page | None = self._inner.get(hash)
        if page is None:
            page = _decode(self._load(level, first, hash))
            self._inner.add(hash, page)
        return page

    def _load(self, level: int, first: bytes, hash: bytes) -> bytes:
        data = _fetch(self.engine, b"%c%b" % (0x80 + 2 * level, first))
        if digest(data) == hash[:8]:
            if not level and first[0] not in UNCACHED_KINDS:
                self._leaves.offer(hash, data)
            return data
        if self.refresh():
            raise _Outdated
        if hash not in self.mended:
            self.mended[hash] = mended = self._mend(level, first, hash, data)
            result = "rows are lost" if mended.gaps else "it was restored"
            log.warning("%s: the page at %r is damaged, and %s", self.path, first, result)
            self.on_damage(first)
        return self.mended[hash].data

    def _mend(self, level: int, first: bytes, hash: bytes, data: bytes) -> Mended:
        """Restore a page from its copy, or else from its intact rows and the log."""
        for address in _addresses(level, first)[1:]:
            if digest(copy := _fetch(self.engine, address)) == hash[:8]:
                return Mended(first, copy, [])
            if self.refresh():
                raise _Outdated
            raise self._damaged(f"both copies of the page at {first!r:.60} differ from its hash")
        stop = bytes([first[0] + 1])
        stop = next((key for key, _ in self._walk(first, stop) if key > first), stop)
        logged, sums, found = [*self.logged(first, stop, self.root).items()], b"", []
        with suppress(msgspec.DecodeError):
            sums, keys, values = _decode(data)
            found = [*zip(keys, values, strict=False)]
        if digest(sums) != hash[8:]:
            for data in map(_pack, (found, logged)):
                if digest(data) == hash[:8]:
                    return Mended(first, data, [])
            return Mended(first, data, [(first, stop)])
        known = {digest(value, int_digest(key)): (key, value) for key, value in found + logged}
        slots = [known.get(sums[at : at + 8]) for at in range(0, len(sums), 8)]
        gaps, start, is_missing = [], first, False
        for row in (*slots, (stop, b"")):
            if row and is_missing:
                gaps.append((start, row[0]))
            start, is_missing = (row[0] + b"\0", False) if row else (start, True)
        return Mended(first, _pack([row for row in slots if row]), gaps)

    def _damaged(self, evidence: str) -> StorageError:
        return StorageError(
            f"{self.path}: is damaged, or mixes the files of two copies ({evidence}); {RECOVERY}"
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
        for chunk in chunks(writes):
            keys, trees = [*chunk], dict(self.root.trees)
            level, first, hash = trees.pop(keys[0][0], (0, b"", b""))
            tops = self._rewrite(level, first, hash, keys, chunk)
            while len(tops) > 1:
                level += 1
                tops = self._store(level, _decode(_pack([*tops.items()])))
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
        old, names, values = self._page(level, first, hash) if hash else (b"", [], [])
        if level:
            children: Writes = {}
            done = 0
            while done < len(keys):
                at = bisect_right(names, keys[done], 1)
                end = bisect_left(keys, names[at], done) if at < len(names) else len(keys)
                children[child := names[at - 1]] = None
                children |= self._rewrite(level - 1, child, values[at - 1], keys[done:end], writes)
                done = end
            keys, writes, names, values = sorted(children), children, names.copy(), values.copy()
        sums, at, growth = bytearray(old), 0, 0
        for key in keys:
            at = bisect_left(names, key, at)
            if at < len(names) and names[at] == key:
                growth -= len(names.pop(at)) + len(values.pop(at))
                del sums[8 * at : 8 * at + 8]
            if (value := writes[key]) is not None:
                growth += len(key) + len(value)
                names.insert(at, key)
                values.insert(at, value)
                sums[8 * at : 8 * at] = digest(value, int_digest(key))
        if not level and keys[0].startswith(b"d"):
            self.data_bytes += growth
        (self._inner if level else self._leaves).discard(hash)
        pages = self._store(
            level, (bytes(sums), names, values), b"" if hash in self.mended else hash
        )
        for address in _addresses(level, first) if hash and first not in pages else ():
            self._table.delete(address)
        return pages

    def _store(self, level: int, rows: Page, stored: bytes = b"") -> Rows:
        """Write `rows` as pages, except the one with the hash `stored`. Return their entries."""
        pages, whole = {}, _encode(rows)
        for part in (rows,) if len(whole) <= PAGE_BYTES and rows[0] else _split(*rows):
            first, data = part[1][0], whole if part is rows else _encode(part)
            pages[first] = hash = digest(data) + digest(part[0])
            for address in _addresses(level, first) if hash != stored else ():
                self._table.put(address, data)
            if not level and first[0] not in UNCACHED_KINDS:
                self._leaves.offer(hash, data)
        return pages


def exists(engine: Snapshot) -> bool:
    """Return whether `create` has finished in `engine`."""
    return any(engine.get(key) is not None for key in ROOTS)


def create(engine: Engine, cursor: Cursor, head: int = 0, rows: Iterable[Row] = ()) -> None:
    """Store the sorted `rows` as the state at `cursor`, in several commits. The root comes last."""
    pages = Pages(engine, engine.directory, Root(cursor, head, ((head, cursor),)))
    try:
        size = 0
        for chunk in chunks(rows):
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


def _pack(rows: list[Row]) -> bytes:
    sums = b"".join([digest(value, int_digest(key)) for key, value in rows])
    return _encode((sums, [key for key, _ in rows], [value for _, value in rows]))


def _split(sums: bytes, keys: list[bytes], values: list[bytes]) -> Iterator[Page]:
    """Divide rows into parts of about equal size, each of which fits a page."""
    sizes = accumulate(map(add, map(len, keys), map(len, values)), initial=0)
    ends, done = [*map(add, sizes, range(0, 16 * len(keys) + 1, 16))], 0  # with their framing
    while done < len(keys):
        left = ends[-1] - ends[done]
        even = bisect_left(ends, ends[done] + left // -(-left // PAGE_BYTES), done)
        end = max(min(even, bisect_right(ends, ends[done] + PAGE_BYTES, done) - 1), done + 1)
        yield sums[8 * done : 8 * end], keys[done:end], values[done:end]
        done = end


def chunks(writes: Iterable[tuple[bytes, bytes | None]]) -> Iterator[Writes]:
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
