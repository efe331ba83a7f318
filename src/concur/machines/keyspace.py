"""The state of the Redis machine: values by key, with expiry times.

A keyspace is immutable: `bind` and `unbind` return a new one. It has two indexes, each of which
maps a bucket number to a sorted tuple of keys:

* `by_hash` buckets all keys by checksum. SCAN visits the buckets in order, so its cursor is a plain
  number, needs no server-side state, and misses no key that exists throughout the scan.
* `by_expiry` buckets the keys that have a TTL by expiry time.

**Time.** `now_ms` is the time recorded in the replicated log, and `advance` moves it. A key is
expired if and only if its expiry time is at or before `now_ms`, whether or not it has been swept.
Sweeping frees a bounded number of keys at a time, and is visible only in `len(values)`.

Time never goes back while any key has a TTL. Otherwise the time is unobservable and may go back, so
that one tick from a clock that was a year ahead does not break TTLs for the following year.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from zlib import crc32

import msgspec

from concur.messages import decode, encode
from concur.values import Map

SCAN_BUCKETS = 4096
"""Number of scan buckets. It is small enough to scan an empty store quickly. With a million keys a
bucket holds about 250, which is then the smallest step of a scan.
"""

EXPIRY_SHIFT = 6
"""Keys that expire within the same 64 ms are swept together."""

SWEEP_MAX = 1000
"""Maximum number of keys that one `advance` sweeps, which bounds its duration."""

STALE_MS = 60_000
"""Longest interval between ticks while any key has a TTL. It bounds the buckets that `due`
checks.
"""

Index = Map[int, tuple[bytes, ...]]
"""Sorted keys by bucket number. Empty buckets are removed."""


class Expiring(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A value that expires at `at_ms`."""

    value: bytes
    at_ms: int


class Keyspace(msgspec.Struct, frozen=True, array_like=True):
    """The values and their indexes. `horizon` is the first expiry bucket not yet fully swept."""

    values: Map[bytes, bytes | Expiring] = Map()
    by_hash: Index = Map()
    by_expiry: Index = Map()
    now_ms: int = 0
    horizon: int = 0


def value_at(space: Keyspace, key: bytes) -> bytes | None:
    """Return the value of `key`, or None if it is absent or expired."""
    found = space.values.get(key)
    if type(found) is Expiring:
        return found.value if found.at_ms > space.now_ms else None
    return found  # type: ignore[return-value]


def expiry_at(space: Keyspace, key: bytes) -> int | None:
    """Return the expiry time of an existing key, or None if it has no TTL."""
    found = space.values.get(key)
    return found.at_ms if type(found) is Expiring else None


def bind(space: Keyspace, key: bytes, value: bytes, at_ms: int | None = None) -> Keyspace:
    """Return a keyspace with `key` set to `value`, expiring at `at_ms` if that is given."""
    values, by_hash, by_expiry, now_ms, horizon = (
        space.values, space.by_hash, space.by_expiry, space.now_ms, space.horizon,
    )  # fmt: skip
    old = values.get(key)
    if at_ms is None and type(old) is bytes:  # fast path: overwrite without a TTL
        return Keyspace(values.put(key, value), by_hash, by_expiry, now_ms, horizon)
    if at_ms is not None and at_ms <= now_ms:
        return unbind(space, key)
    if old is None:
        by_hash = _add(by_hash, _scan_bucket(key), key)
    elif type(old) is Expiring:
        by_expiry = _remove(by_expiry, old.at_ms >> EXPIRY_SHIFT, key)
    if at_ms is not None:
        by_expiry = _add(by_expiry, at_ms >> EXPIRY_SHIFT, key)
    stored = value if at_ms is None else Expiring(value, at_ms)
    return Keyspace(values.put(key, stored), by_hash, by_expiry, now_ms, horizon)


def bind_all(space: Keyspace, pairs: dict[bytes, bytes]) -> Keyspace:
    """Return a keyspace with all `pairs` set, without TTLs."""
    values, before = space.values.exchange(pairs)  # type: ignore[arg-type]
    by_hash, by_expiry = space.by_hash, space.by_expiry
    if set(map(type, before)) != {bytes}:
        for key, old in zip(pairs, before, strict=True):
            if old is None:
                by_hash = _add(by_hash, _scan_bucket(key), key)
            elif type(old) is Expiring:
                by_expiry = _remove(by_expiry, old.at_ms >> EXPIRY_SHIFT, key)
    return Keyspace(values, by_hash, by_expiry, space.now_ms, space.horizon)


def unbind(space: Keyspace, key: bytes) -> Keyspace:
    """Return a keyspace without `key`."""
    old = space.values.get(key)
    if old is None:
        return space
    by_expiry = space.by_expiry
    if type(old) is Expiring:
        by_expiry = _remove(by_expiry, old.at_ms >> EXPIRY_SHIFT, key)
    by_hash = _remove(space.by_hash, _scan_bucket(key), key)
    return Keyspace(space.values.remove(key), by_hash, by_expiry, space.now_ms, space.horizon)


def cleared(space: Keyspace) -> Keyspace:
    """Return an empty keyspace with the same time."""
    return Keyspace(now_ms=space.now_ms, horizon=space.horizon)


# --- time ----------------------------------------------------------------------------------------


def advance(space: Keyspace, now_ms: int) -> Keyspace:
    """Move the time to `now_ms` and sweep up to `SWEEP_MAX` expired keys.

    The time does not go back while any key has a TTL.
    """
    if not len(space.by_expiry):
        return Keyspace(
            space.values, space.by_hash, space.by_expiry, now_ms, now_ms >> EXPIRY_SHIFT
        )
    now_ms = max(now_ms, space.now_ms)
    end = now_ms >> EXPIRY_SHIFT
    horizon, left = end, SWEEP_MAX
    for number in _buckets_before(space, end):
        bucket = space.by_expiry[number]
        for key in bucket[:left]:
            space = unbind(space, key)
        left -= len(bucket)
        if left < 0:
            horizon = number
            break
    return Keyspace(
        space.values, space.by_hash, space.by_expiry, now_ms, max(horizon, space.horizon)
    )


def due(space: Keyspace, now_ms: int) -> bool:
    """Return whether a tick at `now_ms` is needed: it would sweep a key, or the time is stale."""
    if not len(space.by_expiry):
        return False
    late = now_ms - space.now_ms >= STALE_MS
    return late or any(True for _ in _buckets_before(space, now_ms >> EXPIRY_SHIFT))


def _buckets_before(space: Keyspace, end: int) -> Iterator[int]:
    """Iterate over the numbers of the non-empty expiry buckets before `end`, in order."""
    by_expiry, begin = space.by_expiry, space.horizon
    numbers: Iterable[int]
    if end - begin > len(by_expiry):
        numbers = [number for number in by_expiry if number < end]
    else:
        numbers = range(begin, end)
    return (number for number in numbers if number in by_expiry)


# --- scans ----------------------------------------------------------------------------------------


def walk(space: Keyspace, cursor: int) -> Iterator[tuple[int, tuple[bytes, ...]]]:
    """Yield the number and the unexpired keys of each scan bucket from `cursor` on."""
    bucket = space.by_hash.get
    some_expire = len(space.by_expiry) > 0
    for number in range(cursor, SCAN_BUCKETS):
        keys = bucket(number)
        if keys is None:
            continue
        if some_expire:
            keys = tuple([key for key in keys if value_at(space, key) is not None])
        yield number, keys


# --- snapshots ------------------------------------------------------------------------------------


class _Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """The contents of a snapshot. The indexes are rebuilt from it."""

    now_ms: int
    horizon: int
    persistent: tuple[tuple[bytes, bytes], ...]
    expiring: tuple[tuple[bytes, bytes, int], ...]


def to_snapshot(space: Keyspace) -> bytes:
    items = space.values.items()
    persistent = tuple([(k, v) for k, v in items if type(v) is bytes])
    expiring = tuple([(k, v.value, v.at_ms) for k, v in items if type(v) is Expiring])
    return encode(_Snapshot(space.now_ms, space.horizon, persistent, expiring))


def from_snapshot(data: bytes) -> Keyspace:
    """Rebuild a keyspace from a snapshot. Raises BadInput if `data` is malformed."""
    plain: _Snapshot = decode(data, _Snapshot)
    persistent, expiring = plain.persistent, plain.expiring
    values: dict[bytes, bytes | Expiring] = dict(persistent)
    values.update((key, Expiring(value, at_ms)) for key, value, at_ms in expiring)
    return Keyspace(
        Map(values),
        _build_index((_scan_bucket(key), key) for key in sorted(values)),
        _build_index((at_ms >> EXPIRY_SHIFT, key) for key, _, at_ms in expiring),
        plain.now_ms,
        plain.horizon,
    )


def _build_index(pairs: Iterable[tuple[int, bytes]]) -> Index:
    """Build an index from (bucket number, key) pairs that are sorted by key."""
    gathered: dict[int, list[bytes]] = {}
    for number, key in pairs:
        gathered.setdefault(number, []).append(key)
    return Map({number: tuple(keys) for number, keys in gathered.items()})


def _scan_bucket(key: bytes) -> int:
    return crc32(key) % SCAN_BUCKETS


def _add(index: Index, number: int, key: bytes) -> Index:
    bucket = index.get(number)
    if bucket is None:
        return index.put(number, (key,))
    at = bisect_left(bucket, key)
    return index.put(number, (*bucket[:at], key, *bucket[at:]))


def _remove(index: Index, number: int, key: bytes) -> Index:
    bucket = index[number]
    if len(bucket) == 1:
        return index.remove(number)
    at = bisect_left(bucket, key)
    return index.put(number, bucket[:at] + bucket[at + 1 :])
