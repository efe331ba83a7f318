"""The commands of the Redis machine. Field types declare the limits, so decoding enforces them."""

from typing import Annotated, Literal

import msgspec

from concur.machines.base import INT_MAX, INT_MIN, MachineCommand

LENGTH_MAX = 8 << 20
"""Maximum bytes in a value. A value must fit in one message."""

KEY_LENGTH_MAX = 64 << 10
"""Maximum bytes in a key, which bounds the time to compare, sort and match keys."""

PATTERN_LENGTH_MAX = 1 << 10
"""Maximum bytes in a glob pattern."""

MATCH_COST_MAX = 1 << 25
"""Maximum pattern-matching work of one command, as counted by `concur.machines.globs.Glob.cost`.

It bounds how long the command blocks all others.
"""

REPLY_LENGTH_MAX = 32 << 20
"""Maximum total bytes of the values or keys in one result."""

COUNT_MAX = 1 << 16
"""Maximum number of keys in a read command, or of commands in a transaction."""

WRITTEN_MAX = 10_000
"""Maximum number of keys in a write command or a transaction. A replica executes either in one step
and sends nothing meanwhile.
"""

KEYS_MAX = 100_000
"""Largest store, in keys, on which `KeysLike` runs. It blocks all other commands while it does."""

TIME_MAX = 1 << 61
"""Maximum Unix time or TTL in milliseconds. The sum of the two still fits in 64 bits."""

WALKS_MAX = 16
"""Maximum number of KEYS and SCAN commands in one transaction."""

NOW_MAX = 1 << 43
"""Latest time that a `Tick` may carry, in Unix milliseconds: the year 2248."""

Bytes = Annotated[bytes, msgspec.Meta(max_length=LENGTH_MAX)]
Key = Annotated[bytes, msgspec.Meta(max_length=KEY_LENGTH_MAX)]
Keys = Annotated[tuple[Key, ...], msgspec.Meta(max_length=COUNT_MAX)]
Written = Annotated[tuple[Key, ...], msgspec.Meta(max_length=WRITTEN_MAX)]
Pairs = Annotated[tuple[Bytes, ...], msgspec.Meta(max_length=2 * WRITTEN_MAX)]
Pattern = Annotated[bytes, msgspec.Meta(max_length=PATTERN_LENGTH_MAX)]
Number = Annotated[int, msgspec.Meta(ge=INT_MIN, le=INT_MAX)]
Time = Annotated[int, msgspec.Meta(ge=-TIME_MAX, le=TIME_MAX)]
Existence = Literal["", "nx", "xx"]


class Command(MachineCommand, frozen=True, gc=False):
    pass


# --- read commands --------------------------------------------------------------------------------


class Get(Command, frozen=True):
    """GET: return the value of `key`, or None if it is absent."""

    key: Key


class MGet(Command, frozen=True):
    """MGET: return the value, or None, for each of `keys`."""

    keys: Keys


class Exists(Command, frozen=True):
    """EXISTS: return how many of `keys` exist. A repeated key counts each time."""

    keys: Keys


class StrLen(Command, frozen=True):
    """STRLEN: return the length in bytes of the value of `key`, or 0 if it is absent."""

    key: Key


class ExpireTime(Command, frozen=True):
    """PEXPIRETIME: return when `key` expires, in Unix ms; -1 if it has no TTL, -2 if absent."""

    key: Key


class DbSize(Command, frozen=True):
    """DBSIZE: return the number of keys, including expired keys that have not been swept yet."""


class Scan(Command, frozen=True):
    """SCAN: return `(next_cursor, *keys)` for the keys from `cursor` on that fit the glob `match`.

    It examines about `count` keys, or fewer if the pattern is expensive. A scan starts with cursor
    0 and is complete when the next cursor is 0.
    """

    cursor: Annotated[int, msgspec.Meta(ge=0, le=INT_MAX)]
    match: Pattern = b"*"
    count: Annotated[int, msgspec.Meta(ge=1, le=INT_MAX)] = 10


class KeysLike(Command, frozen=True):
    """KEYS: return all keys that fit the glob `match`, sorted."""

    match: Pattern


# --- write commands -------------------------------------------------------------------------------


class Set(Command, frozen=True):
    """SET without options: set `key` to `value` and clear any TTL. Returns None."""

    key: Key
    value: Bytes


class SetWith(Command, frozen=True):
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
    at_ms: Time | None = None
    ttl_ms: Time | None = None
    keep_ttl: bool = False
    get: bool = False


class MSet(Command, frozen=True):
    """MSET: set the keys in `pairs`, where keys and values alternate. Returns whether it did.

    With `absent` (MSETNX), nothing is set if any of the keys exists.
    """

    pairs: Pairs
    absent: bool = False


class Delete(Command, frozen=True):
    """DEL: delete `keys`, and return how many of them existed."""

    keys: Written


class GetDelete(Command, frozen=True):
    """GETDEL: delete `key`, and return its value or None."""

    key: Key


class IncrBy(Command, frozen=True):
    """INCRBY: add `by` to the decimal integer at `key` (0 if absent), and return the sum."""

    key: Key
    by: Number


class Append(Command, frozen=True):
    """APPEND: append `value` to the value of `key`, and return the new length in bytes."""

    key: Key
    value: Bytes


class Cas(Command, frozen=True):
    """Set `key` to `new` if its value is `old`, keeping its TTL. Returns whether it did.

    None means absent: `old=None` creates the key, and `new=None` deletes it.
    """

    key: Key
    old: Bytes | None
    new: Bytes | None


class Expire(Command, frozen=True):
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
    at_ms: Time | None = None
    ttl_ms: Time | None = None
    only: Literal["", "nx", "xx", "gt", "lt", "xx-lt"] = ""


class FlushAll(Command, frozen=True):
    """FLUSHALL: delete all keys. Returns None."""


class Tick(Command, frozen=True):
    """Advance the machine's time to `now_ms` (Unix ms) and sweep expired keys. Returns None."""

    now_ms: Annotated[int, msgspec.Meta(ge=0, le=NOW_MAX)]


class Exec(Command, frozen=True):
    """EXEC: run the encoded commands `bodies` atomically, and return their encoded results."""

    bodies: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=COUNT_MAX)]


READS = (Get, MGet, Exists, StrLen, ExpireTime, DbSize, Scan, KeysLike)
WRITES = (
    Set, SetWith, MSet, Delete, GetDelete, IncrBy, Append, Cas, Expire, FlushAll, Tick, Exec,
)  # fmt: skip
