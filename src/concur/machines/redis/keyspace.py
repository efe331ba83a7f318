"""The state of the Redis machine: values by key, with expiry times.

A keyspace is immutable: `bind` and `unbind` return a new one. `values` is a `KeyTable`, whose keys
fall into scan buckets by checksum. SCAN visits the buckets in order, so its cursor is a plain
number, needs no server-side state, and misses no key that exists throughout the scan. `by_expiry`
buckets the keys that have a TTL by expiry time.

**Databases.** The machine's state is the keyspace of database 0. It also holds the other
`databases`, which have the same time, and the state that all of them share.

**Watches.** `watched` has a stamp for each key that WATCH named and that has not been written
since. The stamp is odd if the key existed, so a deletion, an expiry or a flush invalidates it
without touching it. Other keys carry no version, and a write only has to drop its key's stamp.

**Time.** `now_ms` is the time recorded in the replicated log, and `advance` moves it. A key is
expired if and only if its expiry time is at or before `now_ms`, whether or not it has been swept.
Sweeping frees a bounded number of keys at a time, and is visible only in `len(values)`.

Time never goes back while any key has a TTL. Otherwise the time is unobservable and may go back, so
that one tick from a clock that was a year ahead does not break TTLs for the following year.
"""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from typing import Any

import msgspec
from msgspec.structs import replace

from concur._internal.steps import Steps
from concur.machines.redis.key_table import PAGES, KeyTable, page_of
from concur.machines.redis.pages import Expiring
from concur.machines.redis.values import Shared, Value
from concur.values import Map

EXPIRY_SHIFT = 6
"""Keys that expire within the same 64 ms are swept together."""

EXPIRY_SHARDS = 16
"""Buckets per interval. A write copies its bucket, and all keys may expire at once."""

SWEEP_MAX = 1000
"""Maximum number of keys that one `advance` sweeps, which bounds its duration."""

STALE_MS = 60_000
"""Longest interval between ticks while any key has a TTL. It bounds the buckets that `due`
checks.
"""

WATCHED_MAX = 1 << 14
"""Maximum number of stamps in a database. Beyond it the older half is dropped, which makes the
transactions that still watch those keys fail.
"""

Index = Map[int, bytes]
"""The page number of each key in a bucket, as a sorted `array("I")`. Empty buckets are removed."""


class Keyspace(msgspec.Struct, frozen=True, array_like=True):
    """The values and their indexes. `horizon` is the first 64 ms interval not fully swept."""

    values: KeyTable = KeyTable()
    by_expiry: Index = Map()
    now_ms: int = 0
    horizon: int = 0
    expiring: int = 0  # number of keys in `by_expiry`
    watched: Map[bytes, int] | None = None  # None rather than empty, which is quicker to test
    databases: "Map[int, Keyspace]" = Map()
    shared: Shared = Shared()
    lifted: bool = False  # whether `LiftLimits` has run
    quota: int = 0  # of all databases, in bytes; 0 if there is none


Applied = tuple[Keyspace, Any]
Handlers = dict[type, Callable[[Keyspace, Any], Applied | Steps[Applied]]]
"""The function that applies each type of command. One that may take long is a generator."""


def value_at(space: Keyspace, key: bytes) -> Value | None:
    """Return the value of `key`, or None if it is absent or expired."""
    found = space.values.get(key)
    if type(found) is Expiring:
        return found.value if found.at_ms > space.now_ms else None
    return found  # type: ignore[return-value]


def plain_strings(space: Keyspace, keys: Iterable[bytes]) -> list[bytes] | None:
    """Return the values of `keys` if all are strings without a TTL, or else None."""
    found = space.values.get_all(keys)
    return found if set(map(type, found)) == {bytes} else None  # type: ignore[return-value]


def key_counts(space: Keyspace) -> tuple[int, int]:
    """Return the number of keys and of those with a TTL, including any not yet swept."""
    return len(space.values), space.expiring


def key_total(state: Keyspace) -> int:
    """Return the number of keys in all databases, including any not yet swept."""
    return state.values.count + sum([space.values.count for space in state.databases.values()])


def expiry_at(space: Keyspace, key: bytes) -> int | None:
    """Return the expiry time of an existing key, or None if it has no TTL."""
    found = space.values.get(key)
    return found.at_ms if type(found) is Expiring else None


def bind(space: Keyspace, key: bytes, value: Value, at_ms: int | None = None) -> Keyspace:
    """Return a keyspace with `key` set to `value`, expiring at `at_ms` if that is given."""
    if space.watched is not None:
        space = _unwatch(space, (key,))
    values = space.values
    if at_ms is None and not space.expiring:  # fast path: no TTL to add or to remove
        return replace(space, values=values.put(key, value))
    old = values.get(key)
    if at_ms is not None and at_ms <= space.now_ms:
        return unbind(space, key)
    by_expiry, expiring = space.by_expiry, space.expiring
    if type(old) is Expiring:
        by_expiry = _remove(by_expiry, old.at_ms, key)
        expiring -= 1
    if at_ms is not None:
        by_expiry = _add(by_expiry, at_ms, key)
        expiring += 1
    values = values.put(key, value if at_ms is None else Expiring(value, at_ms))
    return replace(space, values=values, by_expiry=by_expiry, expiring=expiring)


def rebind(space: Keyspace, key: bytes, value: Value) -> Keyspace:
    """Replace the value of `key` and keep its expiry time, unless it has already expired."""
    at_ms = expiry_at(space, key)
    return bind(space, key, value, at_ms if at_ms is None or at_ms > space.now_ms else None)


def bind_all(space: Keyspace, pairs: dict[bytes, bytes]) -> Keyspace:
    """Return a keyspace with all `pairs` set, without TTLs."""
    if space.watched is not None:
        space = _unwatch(space, pairs)
    values, before = space.values.exchange(pairs)
    by_expiry, expiring = space.by_expiry, space.expiring
    if expiring:
        for key, old in zip(pairs, before, strict=True):
            if type(old) is Expiring:
                by_expiry = _remove(by_expiry, old.at_ms, key)
                expiring -= 1
    return replace(space, values=values, by_expiry=by_expiry, expiring=expiring)


def unbind(space: Keyspace, key: bytes) -> Keyspace:
    """Return a keyspace without `key`."""
    old = space.values.get(key)
    if old is None:
        return space
    by_expiry, expiring = space.by_expiry, space.expiring
    if type(old) is Expiring:
        by_expiry = _remove(by_expiry, old.at_ms, key)
        expiring -= 1
    return replace(space, values=space.values.remove(key), by_expiry=by_expiry, expiring=expiring)


def cleared(space: Keyspace) -> Keyspace:
    """Return a keyspace without keys. The other databases keep theirs."""
    return replace(space, values=KeyTable(), by_expiry=Map(), expiring=0)


def settle(space: Keyspace) -> None:
    """Detach `space` from its later versions, so that keeping it does not keep them alive."""
    space.values.settle()
    for other in space.databases.values():
        other.values.settle()


# --- databases ------------------------------------------------------------------------------------


def database(state: Keyspace, number: int) -> Keyspace:
    """Return the keyspace of a database, which is empty if it has never been written."""
    found = state.databases.get(number) if number else state
    if found is None:
        horizon = state.now_ms >> EXPIRY_SHIFT
        return Keyspace(now_ms=state.now_ms, horizon=horizon, lifted=state.lifted)
    return found


def with_database(state: Keyspace, number: int, space: Keyspace) -> Keyspace:
    """Return `state` with `space`, a later version of `database(state, number)`, in its place."""
    return replace(state, databases=state.databases.put(number, space)) if number else space


def lifted(state: Keyspace) -> Keyspace:
    """Return `state` with `lifted` set in all databases."""
    others = Map({n: replace(space, lifted=True) for n, space in state.databases.items()})
    return replace(state, databases=others, lifted=True)


def with_shared(state: Keyspace, **changes: Any) -> Keyspace:
    """Return `state` with `changes` to the fields of `shared`."""
    return replace(state, shared=replace(state.shared, **changes))


# --- watches --------------------------------------------------------------------------------------


def stamp_of(space: Keyspace, key: bytes) -> int | None:
    """Return the stamp of `key`, or None if it is not watched or has changed since."""
    stamp = None if space.watched is None else space.watched.get(_watch_name(key))
    return stamp if stamp is not None and stamp & 1 == (value_at(space, key) is not None) else None


def watch(space: Keyspace, keys: Iterable[bytes], number: int) -> Keyspace:
    """Give a stamp to each of `keys` that has none. `number` must increase with each call."""
    watched = space.watched or Map()
    if len(watched) > WATCHED_MAX:
        newest = sorted(watched.items(), key=lambda item: item[1])[-(WATCHED_MAX // 2) :]
        space = replace(space, watched=(watched := Map(newest)))
    watched = watched.update(
        (_watch_name(key), 2 * number + (value_at(space, key) is not None))
        for key in keys
        if stamp_of(space, key) is None
    )
    return replace(space, watched=watched or None)


def _unwatch(space: Keyspace, keys: Iterable[bytes]) -> Keyspace:
    watched = space.watched
    assert watched is not None
    for key in keys:
        watched = watched.discard(key if len(key) < _NAME_BYTES else _watch_name(key))
    return space if watched is space.watched else replace(space, watched=watched or None)


_NAME_BYTES = 128


def _watch_name(key: bytes) -> bytes:
    """Return `key` or, to bound the memory of `watched`, a hash that no short key can equal."""
    return key if len(key) < _NAME_BYTES else sha256(key).digest().ljust(_NAME_BYTES)


# --- time ----------------------------------------------------------------------------------------


def has_ttls(state: Keyspace) -> bool:
    """Return whether a key of any database has a TTL."""
    return any(space.expiring for space in (state, *state.databases.values()))


def advance(state: Keyspace, now_ms: int) -> Keyspace:
    """Move the time of all databases to `now_ms` and sweep up to `SWEEP_MAX` expired keys.

    The time does not go back while any key has a TTL.
    """
    if now_ms < state.now_ms and has_ttls(state):
        now_ms = state.now_ms
    state, left = _advance(state, now_ms, SWEEP_MAX)
    for number, before in state.databases.items():
        space, left = _advance(before, now_ms, left)
        state = with_database(state, number, space)
    return state


def _advance(space: Keyspace, now_ms: int, left: int) -> tuple[Keyspace, int]:
    """Advance one database, sweeping up to `left` keys. Also return how many more may be swept."""
    horizon = now_ms >> EXPIRY_SHIFT
    if not space.expiring:
        return replace(space, now_ms=now_ms, horizon=horizon), left
    for number in _buckets_before(space, horizon):
        pages = memoryview(space.by_expiry[number]).cast("I")
        for key in _keys_of(space, number, pages[:left])[:left]:
            space = unbind(space, key)
        left -= len(pages)
        if left < 0:
            horizon = number // EXPIRY_SHARDS
            break
    return replace(space, now_ms=now_ms, horizon=max(horizon, space.horizon)), max(left, 0)


def due(state: Keyspace, now_ms: int) -> bool:
    """Return whether a tick at `now_ms` is needed: it would sweep a key, or the time is stale."""
    late, end = now_ms - state.now_ms >= STALE_MS, now_ms >> EXPIRY_SHIFT
    return any(
        late or any(True for _ in _buckets_before(space, end))
        for space in (state, *state.databases.values())
        if space.expiring
    )


def _buckets_before(space: Keyspace, end: int) -> Iterator[int]:
    """Iterate over the numbers of the non-empty expiry buckets before the interval `end`."""
    by_expiry, begin, end = space.by_expiry, space.horizon * EXPIRY_SHARDS, end * EXPIRY_SHARDS
    if end - begin > len(by_expiry):
        return (number for number in by_expiry if number < end)
    return (number for number in range(begin, end) if number in by_expiry)


def _keys_of(space: Keyspace, number: int, pages: Iterable[int]) -> list[bytes]:
    """Return the keys in `pages` that belong to the expiry bucket `number`."""
    return [
        key
        for page in dict.fromkeys(pages)
        for key in space.values.keys_in(page)
        if (at_ms := expiry_at(space, key)) is not None and expiry_bucket(at_ms, page) == number
    ]


def expiry_bucket(at_ms: int, page: int) -> int:
    """Return the number of the bucket for a key in `page` that expires at `at_ms`."""
    return (at_ms >> EXPIRY_SHIFT) * EXPIRY_SHARDS + page * EXPIRY_SHARDS // PAGES


def _add(index: Index, at_ms: int, key: bytes) -> Index:
    page = page_of(key)
    number = expiry_bucket(at_ms, page)
    pages = memoryview(index.get(number, b"")).cast("I")
    at = bisect_left(pages, page)
    return index.put(number, b"".join((pages[:at], array("I", (page,)), pages[at:])))


def _remove(index: Index, at_ms: int, key: bytes) -> Index:
    page = page_of(key)
    number = expiry_bucket(at_ms, page)
    pages = memoryview(index[number]).cast("I")
    if len(pages) == 1:
        return index.remove(number)
    at = bisect_left(pages, page)
    return index.put(number, b"".join((pages[:at], pages[at + 1 :])))


# --- scans ----------------------------------------------------------------------------------------


def walk(space: Keyspace, cursor: int) -> Iterator[tuple[int, tuple[bytes, ...]]]:
    """Yield the number and the unexpired keys of each scan bucket from `cursor` on."""
    for number, keys in space.values.buckets(cursor):
        if space.expiring:
            keys = [key for key in keys if value_at(space, key) is not None]
        yield number, tuple(keys)
