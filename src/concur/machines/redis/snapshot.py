"""The snapshot format of the Redis machine.

Version 2 is `MAGIC` and a sequence of frames (`concur.machines.frames`): for each database a
`_Database`, its `_Pages` and its `_Loose` values, and finally `_End`. The expiry index is rebuilt.

Version 1 is one `_Version1` struct, for database 0.
"""

from array import array
from collections import defaultdict
from collections.abc import Callable, Generator, Iterator
from io import BytesIO
from typing import Annotated, Any

import msgspec
from msgspec.structs import replace

from concur._internal.steps import finish
from concur.errors import BadInput
from concur.machines.frames import FRAME_ITEMS, FrameReader, join_frames, slices
from concur.machines.redis.key_table import PAGES, KeyTable, page_of
from concur.machines.redis.keyspace import Keyspace, bind, expiry_bucket, with_database
from concur.machines.redis.pages import Expiring, survey
from concur.machines.redis.values import Shared, Value
from concur.messages import decode, encode
from concur.values import Map

MAGIC = b"keyspace-2\n"


class _Frame(msgspec.Struct, frozen=True, array_like=True):
    pass


class _Database(_Frame, frozen=True, tag="database"):
    number: int
    now_ms: int
    horizon: int
    watched: Map[bytes, int]


class _Pages(_Frame, frozen=True, tag="pages"):
    numbers: list[Annotated[int, msgspec.Meta(ge=0, lt=PAGES)]]
    pages: list[bytes]


class _Loose(_Frame, frozen=True, tag="loose"):
    items: list[tuple[bytes, Value, int | None]]  # key, value and expiry time


class _End(_Frame, frozen=True, tag="end"):
    shared: Shared


class _Version1(_Frame, frozen=True):
    now_ms: int
    horizon: int
    persistent: list[tuple[bytes, bytes]]
    expiring: list[tuple[bytes, bytes, int]]


def to_snapshot(state: Keyspace) -> bytes:
    """Encode `state` in the current version."""
    return join_frames(_frames(state), MAGIC)


def to_version_1(state: Keyspace) -> bytes | None:
    """Encode `state` in version 1, or return None if it holds more than strings in database 0."""
    if state.databases or state.watched or state.shared != Shared():
        return None
    plain = _Version1(state.now_ms, state.horizon, [], [])
    for key in sorted(key for _, keys in state.values.buckets(0) for key in keys):
        found = state.values.get(key)
        if type(found) is bytes:
            plain.persistent.append((key, found))
        elif type(found) is Expiring and type(found.value) is bytes:
            plain.expiring.append((key, found.value, found.at_ms))
        else:
            return None
    return encode(plain)


def _frames(state: Keyspace) -> Iterator[Any]:
    for number, space in ((0, state), *state.databases.items()):
        yield _Database(number, space.now_ms, space.horizon, space.watched or Map())
        numbers = space.values.pages.keys()
        pages: list[Any] = space.values.pages.get_all(numbers)
        for part in slices(map(len, pages)):
            yield _Pages(numbers[part], pages[part])
        items: list[Any] = [
            encode((key, v.value, v.at_ms) if type(v) is Expiring else (key, v, None))
            for key, v in space.values.loose.items()
        ]
        for part in slices(map(len, items)):
            yield _Loose(list[Any](map(msgspec.Raw, items[part])))
    yield _End(state.shared)


def from_snapshot(data: bytes) -> Keyspace:
    """Rebuild a keyspace from a snapshot of any version. Raises BadInput if it is malformed."""
    return finish(from_snapshot_steps(BytesIO(data).read, len(data)))


def from_snapshot_steps(read: Callable[[int], bytes], size: int) -> Generator[None, None, Keyspace]:
    """Do the work of `from_snapshot` in steps, as `Machine.restore_steps` describes."""
    head = read(min(size, len(MAGIC)))
    left = size - len(head)
    if head != MAGIC:
        return (yield from _from_version_1(head + read(left)))
    state, current = Keyspace(), None
    reader = FrameReader(f"Keyspace in {size} bytes", read, left)
    while True:
        frame = reader.frame(_Database | _Pages | _Loose | _End)
        if current is not None and isinstance(frame, _Pages | _Loose):
            current.add(frame)
            yield
            continue
        if current is not None:
            space, number = (yield from current.finish()), current.head.number
            state = with_database(state, number, space)
        if type(frame) is _End and current is not None and not reader.left:
            return replace(state, shared=frame.shared)
        if type(frame) is not _Database:
            raise reader.malformed("a frame is out of place")
        current = _Restored(frame)


class _Restored:
    """A database whose frames are being read."""

    def __init__(self, head: _Database) -> None:
        self.head = head
        self.pages: Map[int, bytes] = Map()
        self.loose: Map[bytes, Any] = Map()
        self.count = self.loose_count = 0
        self.by_expiry: dict[int, array[int]] = defaultdict(lambda: array("I"))

    def add(self, frame: _Pages | _Loose) -> None:
        if isinstance(frame, _Loose):
            pairs = {k: v if at is None else Expiring(v, at) for k, v, at in frame.items}
            self.loose = self.loose.exchange(pairs)[0]
            for key, _, at_ms in frame.items:
                if at_ms is not None:
                    self._index(at_ms, page_of(key))
            return
        try:
            self.pages = self.pages.exchange(dict(zip(frame.numbers, frame.pages, strict=True)))[0]
            for number, (count, loose, times) in zip(
                frame.numbers, map(survey, frame.pages), strict=True
            ):
                self.count += count
                self.loose_count += loose
                for at_ms in times:
                    self._index(at_ms, number)
        except (ValueError, IndexError) as error:
            raise BadInput(f"malformed page of a Keyspace: {error}") from None

    def _index(self, at_ms: int, page: int) -> None:
        self.by_expiry[expiry_bucket(at_ms, page)].append(page)

    def finish(self) -> Generator[None, None, Keyspace]:
        if self.loose_count != len(self.loose):
            raise BadInput("malformed Keyspace: its pages and its values do not match")
        by_expiry: Map[int, bytes] = Map()
        expiring = 0
        while self.by_expiry:
            buckets, until = {}, expiring + 4 * FRAME_ITEMS
            while self.by_expiry and expiring < until:
                number, pages = self.by_expiry.popitem()
                buckets[number] = array("I", sorted(pages)).tobytes()
                expiring += len(pages)
            by_expiry = by_expiry.update(buckets)
            yield
        head, table = self.head, KeyTable(self.loose, self.pages, self.count)
        table.settle()
        return Keyspace(table, by_expiry, head.now_ms, head.horizon, expiring, head.watched or None)


def _from_version_1(data: bytes) -> Generator[None, None, Keyspace]:
    plain: _Version1 = decode(data, _Version1)
    table = KeyTable()
    for at in range(0, len(plain.persistent), FRAME_ITEMS):
        table, _ = table.exchange(dict(plain.persistent[at : at + FRAME_ITEMS]))
        yield
    # Some keys may have expired without being swept, and `bind` would drop them at `now_ms`.
    space = Keyspace(table, now_ms=-(1 << 63), horizon=plain.horizon)
    for at, (key, value, at_ms) in enumerate(plain.expiring):
        space = bind(space, key, value, at_ms)
        if not at % FRAME_ITEMS:
            yield
    return replace(space, now_ms=plain.now_ms)
