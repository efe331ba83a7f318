"""The commands of the Redis machine. Field types declare the limits, so decoding enforces them."""

from typing import Annotated, Literal

import msgspec

from concur.features import ANNOUNCED, COLLECTIONS, FIRST, LATEST, QUOTAS
from concur.machines.base import INT_MAX, INT_MIN, LongRunning, MachineCommand

LENGTH_MAX = 8 << 20
"""Maximum bytes in a value. A value must fit in one message."""

KEY_LENGTH_MAX = 64 << 10
"""Maximum bytes in a key, which bounds the time to compare, sort and match keys."""

PATTERN_LENGTH_MAX = 1 << 10
"""Maximum bytes in a glob pattern."""

MATCH_COST_MAX = 1 << 25
"""Maximum pattern-matching work of one command, as counted by `globs.Glob.cost`.

It bounds how long the command blocks all others.
"""

REPLY_LENGTH_MAX = 32 << 20
"""Maximum total bytes of the values or keys in one result."""

COUNT_MAX = 1 << 16
"""Maximum number of keys in a read command, or of commands in an `Exec`."""

WRITTEN_MAX = 10_000
"""Maximum number of keys in a write command, or in a transaction that is not long."""

LONG_COMMANDS_MAX, LONG_KEYS_MAX = 1_000_000, 5_000_000
"""Maximum commands in a long transaction, and keys that it names or elements that it reads. Other
writes wait for it.
"""

LONG_ELEMENTS_MAX = 2_000_000
"""Maximum elements that one `Unlimited` command reads. Its result is encoded in one step."""

KEYS_MAX = 100_000
"""Largest store, in keys, on which `KeysLike` runs. It sorts them in one step."""

TIME_MAX = 1 << 61
"""Maximum TTL in milliseconds. Added to the current time, it still fits in 64 bits."""

WALKS_MAX = 16
"""Maximum number of KEYS and SCAN commands in one transaction."""

NOW_MAX = 1 << 43
"""Latest time that a `Tick` may carry, in Unix milliseconds: the year 2248."""

ELEMENTS_MAX = 1 << 16
"""Maximum number of elements that one command reads or removes. Until `LiftLimits`, it is also the
maximum size of a hash or list.
"""

DATABASES = 16
"""Number of databases that clients can select."""

SCRIPTS = DATABASES
"""The database that holds the script cache: sources by their SHA-1. FLUSHALL leaves it alone."""

MESSAGE_LENGTH_MAX = LENGTH_MAX
"""Maximum bytes in a published message."""

LEVEL_2_MESSAGE_LENGTH_MAX = 1 << 20
"""Maximum bytes in a message that feature level 2 can decode."""

MESSAGES_MAX, MESSAGES_BYTES_MAX = 1 << 14, 16 << 20
"""Number and total bytes of the latest messages, which are kept for the gateways to deliver."""

Bytes = Annotated[bytes, msgspec.Meta(max_length=LENGTH_MAX)]
Key = Annotated[bytes, msgspec.Meta(max_length=KEY_LENGTH_MAX)]
Keys = Annotated[tuple[Key, ...], msgspec.Meta(max_length=COUNT_MAX)]
Written = Annotated[tuple[Key, ...], msgspec.Meta(max_length=WRITTEN_MAX)]
Pairs = Annotated[tuple[Bytes, ...], msgspec.Meta(max_length=2 * WRITTEN_MAX)]
Pattern = Annotated[bytes, msgspec.Meta(max_length=PATTERN_LENGTH_MAX)]
Number = Annotated[int, msgspec.Meta(ge=INT_MIN, le=INT_MAX)]
Time = Annotated[int, msgspec.Meta(ge=-TIME_MAX, le=TIME_MAX)]
Existence = Literal["", "nx", "xx"]
Call = tuple[bytes, bytes]
"""An encoded command, and the digest of the result that it must have, or b"" for any result."""
Calls = Annotated[tuple[Call, ...], msgspec.Meta(max_length=COUNT_MAX)]
Pages = Annotated[tuple[bytes, ...], msgspec.Meta(max_length=WRITTEN_MAX)]
"""Calls, as encoded `ExecIf` commands that are each compressed with zlib."""


class Command(MachineCommand, frozen=True, gc=False):
    feature_level = LATEST  # the safe assumption about a command that declares none


class _Level1(Command, frozen=True):
    feature_level = FIRST


class _Level2(Command, frozen=True):
    feature_level = COLLECTIONS


# --- read commands --------------------------------------------------------------------------------


class Get(_Level1, frozen=True):
    """GET: return the value of `key`, or None if it is absent."""

    key: Key


class MGet(_Level1, frozen=True):
    """MGET: return the value, or None, for each of `keys`."""

    keys: Keys


class Exists(_Level1, frozen=True):
    """EXISTS: return how many of `keys` exist. A repeated key counts each time."""

    keys: Keys


class StrLen(_Level1, frozen=True):
    """STRLEN: return the length in bytes of the value of `key`, or 0 if it is absent."""

    key: Key


class ExpireTime(_Level1, frozen=True):
    """PEXPIRETIME: return when `key` expires, in Unix ms; -1 if it has no TTL, -2 if absent."""

    key: Key


class DbSize(_Level1, frozen=True):
    """DBSIZE: return the number of keys, including expired keys that have not been swept yet."""


class Overdue(Command, frozen=True):
    """Return whether the log's time is so far behind `now_ms` that a `Tick` is due."""

    feature_level = ANNOUNCED

    now_ms: Annotated[int, msgspec.Meta(ge=0, le=NOW_MAX)]


class KeyOverdue(Overdue, frozen=True):
    """Return whether `key` exists by the log's time, but has expired by `now_ms`."""

    key: Key


class DeleteOverdue(KeyOverdue, frozen=True):
    """Delete `key` if it has expired by `now_ms`. Returns None."""


class Scan(_Level1, frozen=True):
    """SCAN: return `(next_cursor, *keys)` for the keys from `cursor` on that fit the glob `match`.

    It examines about `count` keys, or fewer if the pattern is expensive. A scan starts with cursor
    0 and is complete when the next cursor is 0. With `kind`, only keys of that type are returned.
    """

    cursor: Annotated[int, msgspec.Meta(ge=0, le=INT_MAX)]
    match: Pattern = b"*"
    count: Annotated[int, msgspec.Meta(ge=1, le=INT_MAX)] = 10
    kind: Literal["", "string", "hash", "list", "set", "zset", "stream"] = ""


class KeysLike(_Level1, frozen=True):
    """KEYS: return all keys that fit the glob `match`, sorted."""

    match: Pattern


class TypeOf(_Level2, frozen=True):
    """TYPE: return "string", "hash", "list", "set", "zset", "stream", or "none" if absent."""

    key: Key


class GetRange(_Level2, frozen=True):
    """GETRANGE: return the bytes `start` to `stop`, both included, of the value of `key`."""

    key: Key
    start: Number
    stop: Number


# --- write commands -------------------------------------------------------------------------------


class Set(_Level1, frozen=True):
    """SET without options: set `key` to `value` and clear any TTL. Returns None."""

    key: Key
    value: Bytes


class SetWith(_Level1, frozen=True):
    """SET with options. Returns whether the key was set, or its previous value with `get`.

    Parameters
    ----------
    key, value : bytes
        The key and its new value.
    only : {"", "nx", "xx"}, default ""
        Set the key only if it is absent ("nx"), or only if it exists ("xx").
    at_ms : int, optional
        Expire the key at this Unix time in milliseconds. By default it never expires.
    ttl_ms : int, optional
        Expire the key this many milliseconds after the last `Tick`. Overrides `at_ms`.
    keep_ttl : bool, default False
        Keep the expiry time of an existing key.
    get : bool, default False
        Return the previous value, or None if the key was absent.
    """

    key: Key
    value: Bytes
    only: Existence = ""
    at_ms: Number | None = None
    ttl_ms: Time | None = None
    keep_ttl: bool = False
    get: bool = False


class MSet(_Level1, frozen=True):
    """MSET: set the keys in `pairs`, where keys and values alternate. Returns whether it did.

    With `absent` (MSETNX), nothing is set if any of the keys exists.
    """

    pairs: Pairs
    absent: bool = False


class Delete(_Level1, frozen=True):
    """DEL: delete `keys`, and return how many of them existed."""

    keys: Written


class GetDelete(_Level1, frozen=True):
    """GETDEL: delete `key`, and return its value or None."""

    key: Key


class IncrBy(_Level1, frozen=True):
    """INCRBY: add `by` to the decimal integer at `key` (0 if absent), and return the sum."""

    key: Key
    by: Number


class Append(_Level1, frozen=True):
    """APPEND: append `value` to the value of `key`, and return the new length in bytes."""

    key: Key
    value: Bytes


class Cas(_Level1, frozen=True):
    """Set `key` to `new` if its value is `old`, keeping its TTL. Returns whether it did.

    None means absent: `old=None` creates the key, and `new=None` deletes it.
    """

    key: Key
    old: Bytes | None
    new: Bytes | None


class Expire(_Level1, frozen=True):
    """PEXPIRE, PEXPIREAT or PERSIST: set or clear a TTL. Returns whether it did.

    Parameters
    ----------
    key : bytes
        The key.
    at_ms : int, optional
        Expire the key at this Unix time in milliseconds.
    ttl_ms : int, optional
        Expire the key this many milliseconds after the last `Tick`. Overrides `at_ms`. If both are
        None, the TTL is cleared.
    only : {"", "nx", "xx", "gt", "lt", "xx-lt"}, default ""
        Act only if the key has no TTL ("nx"), has one ("xx"), would now expire later ("gt") or
        earlier ("lt"), or has a TTL and would now expire earlier ("xx-lt").
    """

    key: Key
    at_ms: Number | None = None
    ttl_ms: Time | None = None
    only: Literal["", "nx", "xx", "gt", "lt", "xx-lt"] = ""


class FlushAll(_Level1, frozen=True, omit_defaults=True):
    """FLUSHALL: delete all keys of all databases. Returns None.

    With `only_first` it is FLUSHDB of database 0, in a form that replicas execute during a rolling
    upgrade: a release with one database ignores the field, but would skip a `FlushDb`.
    """

    only_first: bool = False


class FlushDb(_Level2, frozen=True):
    """FLUSHDB: delete all keys of one database. Returns None."""


class GetExpire(_Level2, frozen=True):
    """GETEX: return the value of `key` or None, and set or clear its TTL as `Expire` does."""

    key: Key
    at_ms: Number | None = None
    ttl_ms: Time | None = None


class IncrByFloat(_Level2, frozen=True):
    """INCRBYFLOAT: add the decimal number `by` to the one at `key`, and return the sum as bytes."""

    key: Key
    by: Bytes


class Rename(_Level2, frozen=True):
    """RENAME: move the value and TTL of the first of `keys` to the second. Returns whether it did.

    With `absent` (RENAMENX), an existing key is not overwritten.
    """

    keys: tuple[Key, Key]
    absent: bool = False


class Tick(_Level1, frozen=True):
    """Advance the machine's time to `now_ms` (Unix ms) and sweep expired keys. Returns None."""

    now_ms: Annotated[int, msgspec.Meta(ge=0, le=NOW_MAX)]


class Exec(_Level1, frozen=True):
    """EXEC: run the encoded commands `bodies` atomically, and return their encoded results."""

    bodies: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=COUNT_MAX)]


class ExecIf(_Level2, frozen=True):
    """EXEC after WATCH: run `calls` atomically, and return the results of those that expect none.

    If a call has another result than it expects, nothing changes and the result is None.
    """

    calls: Calls


class Watch(_Level2, frozen=True):
    """WATCH: return a stamp for each of `keys`, which `Stamps` returns until the key changes."""

    keys: Written


class Stamps(_Level2, frozen=True):
    """Return the stamp of each of `keys`, or None if it has changed since the last `Watch`."""

    keys: Written


class Commit(_Level2, frozen=True):
    """Commit scripts that were evaluated elsewhere (see `concur.machines.redis.transactions`).

    Returns `(outcomes, fresh)`. An attempt's outcome is None if a guard failed, True if another
    gateway has claimed its keys, False if it read a stale value, or else a result as of `ExecIf`.
    `fresh` has current values for the next evaluation.

    Parameters
    ----------
    attempts : tuple of (guards, calls)
        For each script or transaction, the checks of its watched keys and its commands.
    now_ms : int
        The time at which they were evaluated.
    owner : bytes
        The gateway that evaluated them.
    claim_ms : int
        For how long to claim the keys of failed attempts. With 0, the claims stay as they are.
    """

    attempts: Annotated[tuple[tuple[Calls, Calls], ...], msgspec.Meta(max_length=WRITTEN_MAX)]
    now_ms: Annotated[int, msgspec.Meta(ge=0, le=NOW_MAX)]
    owner: Annotated[bytes, msgspec.Meta(max_length=32)]
    claim_ms: Annotated[int, msgspec.Meta(ge=0, le=10_000)]


class LongExec(Command, LongRunning, frozen=True):
    """`LiftLimits`, and one long transaction of the calls in `pages`, which are `Unlimited`.

    Its submitters have no time to look inside. It therefore counts as a write, may hold commands up
    to its own feature level, and says whether it `grows` the store.
    """

    feature_level = QUOTAS
    pages: Pages
    grows: bool = True


class LongCommit(Commit, LongRunning, frozen=True):
    """`LiftLimits`, and a `Commit` with the limits of a long transaction. It counts as a write."""

    feature_level = QUOTAS
    attempts: Annotated[tuple[tuple[Calls, Pages], ...], msgspec.Meta(max_length=WRITTEN_MAX)]  # type: ignore[assignment]


class Unlimited(Command, frozen=True):
    """Run the encoded command `body` without count limits (`concur.machines.redis.unlimited`)."""

    feature_level = QUOTAS
    body: bytes


class InDatabase(_Level2, frozen=True):
    """Run the encoded command `body` in database `number` instead of 0, and return its result."""

    number: Annotated[int, msgspec.Meta(ge=1, le=SCRIPTS)]
    body: bytes


class Publish(_Level2, frozen=True):
    """PUBLISH: append `message` to those that the gateways deliver. Returns None."""

    channel: Pattern
    message: Annotated[bytes, msgspec.Meta(max_length=MESSAGE_LENGTH_MAX)]


class Published(_Level2, frozen=True):
    """Return the number of messages published so far."""


class SetQuota(Command, frozen=True):
    """CONFIG SET maxmemory: have growth refused beyond `size` bytes, or never with 0."""

    feature_level = QUOTAS
    size: Annotated[int, msgspec.Meta(ge=0, le=INT_MAX)]


class Usage(Command, frozen=True):
    """Return the size of all databases and the quota, in bytes."""

    feature_level = QUOTAS


# --- hashes ---------------------------------------------------------------------------------------


class HashGet(_Level2, frozen=True):
    """HMGET: return the value, or None, for each of `fields`."""

    key: Key
    fields: Keys


class HashItems(_Level2, frozen=True):
    """HGETALL: return the fields that fit `match`, sorted, their values, or both alternating.

    With a `cursor` it is HSCAN. Unless that is 0 and the hash can be read whole, the result is then
    the next cursor, followed by about `count` fields with their values.
    """

    key: Key
    part: Literal["fields", "values", "both"] = "both"
    match: Pattern = b"*"
    cursor: Annotated[int, msgspec.Meta(ge=0, le=INT_MAX)] | None = None
    count: Annotated[int, msgspec.Meta(ge=1, le=INT_MAX)] = 10


class HashLength(_Level2, frozen=True):
    """HLEN: return the number of fields."""

    key: Key


class HashFieldLength(_Level2, frozen=True):
    """HSTRLEN: return the length in bytes of the value of `field`, or None if it is absent."""

    key: Key
    field: Key


class HashSet(_Level2, frozen=True):
    """HSET: set the (field, value) `items`, or only `absent` ones. Returns how many were new."""

    key: Key
    items: Annotated[tuple[tuple[Key, Bytes], ...], msgspec.Meta(max_length=WRITTEN_MAX)]
    absent: bool = False


class HashDelete(_Level2, frozen=True):
    """HDEL: delete `fields`, and return how many of them existed."""

    key: Key
    fields: Written


class HashIncrBy(_Level2, frozen=True):
    """HINCRBY: like `IncrBy`, for a field."""

    key: Key
    field: Key
    by: Number


class HashIncrByFloat(_Level2, frozen=True):
    """HINCRBYFLOAT: like `IncrByFloat`, for a field."""

    key: Key
    field: Key
    by: Bytes


# --- lists ----------------------------------------------------------------------------------------


class ListLength(_Level2, frozen=True):
    """LLEN: return the number of elements."""

    key: Key


class ListRange(_Level2, frozen=True):
    """LRANGE: return the elements `start` to `stop`, both included. The last has index -1."""

    key: Key
    start: Number
    stop: Number


class ListPush(_Level2, frozen=True):
    """RPUSH, or LPUSH with `left`: add `items` one by one, and return the new length."""

    key: Key
    items: Annotated[tuple[Bytes, ...], msgspec.Meta(max_length=WRITTEN_MAX)]
    left: bool = False


class ListPop(_Level2, frozen=True):
    """RPOP, or LPOP with `left`: remove and return up to `count` elements; None if absent."""

    key: Key
    count: Annotated[int, msgspec.Meta(ge=0, le=INT_MAX)] = 1
    left: bool = False


class ListTrim(_Level2, frozen=True):
    """LTRIM: keep only the elements that `ListRange` would return. Returns None."""

    key: Key
    start: Number
    stop: Number


READS = (
    Get, MGet, Exists, StrLen, ExpireTime, DbSize, Scan, KeysLike, TypeOf, GetRange, Stamps,
    Published, HashGet, HashItems, HashLength, HashFieldLength, ListLength, ListRange, Overdue,
    KeyOverdue, Usage,
)  # fmt: skip
WRITES = (
    Set, SetWith, MSet, Delete, GetDelete, IncrBy, Append, Cas, Expire, FlushAll, Tick, Exec,
    FlushDb, GetExpire, IncrByFloat, Rename, ExecIf, Watch, Commit, InDatabase, Publish, HashSet,
    HashDelete, HashIncrBy, HashIncrByFloat, ListPush, ListPop, ListTrim, DeleteOverdue, SetQuota,
    LongExec, LongCommit, Unlimited,
)  # fmt: skip
