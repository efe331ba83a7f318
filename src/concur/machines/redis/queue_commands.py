"""The commands of the Redis machine that job queues need, which came with feature level 3.

Scores, ranges and the ids of stream entries are text, as in Redis: `b"1.5"`, `b"(3"`, `b"-inf"`,
`b"1700000000000-0"`.
"""

from typing import Annotated, Literal

import msgspec

from concur.features import ANNOUNCED
from concur.machines.base import INT_MAX
from concur.machines.redis import commands
from concur.machines.redis.commands import (
    NOW_MAX,
    WRITTEN_MAX,
    Bytes,
    Command,
    Existence,
    Key,
    Keys,
    Number,
    Pairs,
    Pattern,
    Written,
)

Count = Annotated[int, msgspec.Meta(ge=0, le=INT_MAX)]
Members = Annotated[tuple[Bytes, ...], msgspec.Meta(max_length=WRITTEN_MAX)]
By = Literal["rank", "score", "lex"]


class _Level3(Command, frozen=True):
    feature_level = ANNOUNCED


class LiftLimits(_Level3, frozen=True):
    """Let hashes and lists grow beyond `ELEMENTS_MAX` from now on. Returns None.

    Earlier releases refuse to, so a gateway sends it only when a collection comes near that size.
    """


class Length(_Level3, frozen=True):
    """SCARD, ZCARD or XLEN: return the number of elements."""

    key: Key
    kind: Literal["set", "zset", "stream"]


class ScanMembers(_Level3, frozen=True):
    """SSCAN or ZSCAN: like `Scan`, for members. In a sorted set, each is followed by its score."""

    key: Key
    kind: Literal["set", "zset"]
    cursor: Count
    match: Pattern = b"*"
    count: Annotated[int, msgspec.Meta(ge=1, le=INT_MAX)] = 10


class RemoveMembers(_Level3, frozen=True):
    """SREM or ZREM: remove `items`, and return how many of them were members."""

    key: Key
    kind: Literal["set", "zset"]
    items: Members


class AnyExists(_Level3, frozen=True):
    """Return whether any of `keys` exists. A blocking pop asks this instead of writing."""

    keys: Written


class PopFirst(_Level3, frozen=True):
    """One attempt of BLPOP, BRPOP, BZPOPMIN or BZPOPMAX, on the first of `keys` that exists.

    Returns `(key, element)`, `(key, member, score)`, or None.
    """

    keys: Written
    end: Literal["left", "right", "min", "max"]


# --- lists ----------------------------------------------------------------------------------------


class ListPushExisting(_Level3, frozen=True):
    """RPUSHX or LPUSHX: like `ListPush`, but return 0 if the list is absent."""

    key: Key
    items: Members
    left: bool = False


class ListMove(_Level3, frozen=True):
    """LMOVE: pop from the first of `keys` and push to the second. Returns the element or None."""

    keys: tuple[Key, Key]
    from_left: bool = False
    to_left: bool = True


class ListSet(_Level3, frozen=True):
    """LSET: replace the element at `index`. Returns None."""

    key: Key
    index: Number
    item: Bytes


class ListInsert(_Level3, frozen=True):
    """LINSERT: insert `item` beside the first `pivot`. Returns the length, or -1 without one."""

    key: Key
    pivot: Bytes
    item: Bytes
    before: bool = False


class ListRemove(_Level3, frozen=True):
    """LREM: remove `count` elements equal to `item`: from the right if negative, and all if 0.

    Returns how many it removed.
    """

    key: Key
    count: Number
    item: Bytes


class ListFind(_Level3, frozen=True):
    """LPOS: return the indexes of `count` elements equal to `item`, or of all if that is 0.

    It begins at match number `rank`, which counts from the right if negative, and compares at most
    `compared_max` elements unless that is 0.
    """

    key: Key
    item: Bytes
    rank: Number = 1
    count: Count = 1
    compared_max: Count = 0


# --- sets -----------------------------------------------------------------------------------------


class SetAdd(_Level3, frozen=True):
    """SADD: add `items`, and return how many were new."""

    key: Key
    items: Members


class SetContains(_Level3, frozen=True):
    """SMISMEMBER: return for each of `items` whether it is a member."""

    key: Key
    items: Members


class SetMembers(_Level3, frozen=True):
    """SMEMBERS: return all members, sorted."""

    key: Key


class SetMove(_Level3, frozen=True):
    """SMOVE: move `item` from the first of `keys` to the second. Returns whether it was there."""

    keys: tuple[Key, Key]
    item: Bytes


class SetPick(_Level3, frozen=True):
    """SRANDMEMBER: return `count` members, by `seed`. They may repeat if `count` is negative."""

    key: Key
    count: Number
    seed: Count


class SetPop(_Level3, frozen=True):
    """SPOP: remove and return `count` members. `seed` picks them."""

    key: Key
    count: Count
    seed: Count


# --- sorted sets ----------------------------------------------------------------------------------


class SortedAdd(_Level3, frozen=True):
    """ZADD: set the scores of members, and return how many were new.

    Parameters
    ----------
    key : bytes
        The key.
    items : tuple of (bytes, bytes)
        Each score with its member.
    only : {"", "nx", "xx"}, default ""
        Only add members ("nx"), or only update them ("xx").
    compare : {"", "gt", "lt"}, default ""
        Update a score only if it rises ("gt") or falls ("lt").
    changed : bool, default False
        Also count the members whose score changed.
    increment : bool, default False
        Add to the score. The result is then the new score, or None if a condition failed.
    """

    key: Key
    items: Annotated[tuple[tuple[Bytes, Bytes], ...], msgspec.Meta(max_length=WRITTEN_MAX)]
    only: Existence = ""
    compare: Literal["", "gt", "lt"] = ""
    changed: bool = False
    increment: bool = False


class SortedScores(_Level3, frozen=True):
    """ZMSCORE: return the score, or None, for each of `items`."""

    key: Key
    items: Members


class SortedRank(_Level3, frozen=True):
    """ZRANK, or ZREVRANK with `reverse`: return the rank of `item`, or None if it is absent."""

    key: Key
    item: Bytes
    reverse: bool = False


class SortedRange(_Level3, frozen=True):
    """ZRANGE: return the members from `low` to `high`, each followed by its score with `scores`.

    With `reverse`, the highest comes first, and has rank 0. It skips `offset` members and returns
    at most `count`, unless that is negative.
    """

    key: Key
    by: By
    low: Bytes
    high: Bytes
    reverse: bool = False
    scores: bool = False
    offset: Number = 0
    count: Number = -1


class SortedCount(_Level3, frozen=True):
    """ZCOUNT or ZLEXCOUNT: return the number of members from `low` to `high`."""

    key: Key
    by: By
    low: Bytes
    high: Bytes


class SortedRemoveRange(_Level3, frozen=True):
    """ZREMRANGEBYSCORE and its kin: remove the members from `low` to `high`; return how many."""

    key: Key
    by: By
    low: Bytes
    high: Bytes


class SortedPop(_Level3, frozen=True):
    """ZPOPMIN, or ZPOPMAX with `highest`: remove `count` members; return each and its score."""

    key: Key
    count: Count = 1
    highest: bool = False


# --- streams --------------------------------------------------------------------------------------


class StreamAdd(_Level3, frozen=True):
    """XADD: append an entry, and return its id.

    Parameters
    ----------
    key : bytes
        The key.
    items : tuple of bytes
        The entry's fields and values, alternating.
    now_ms : int
        The Unix time in milliseconds for an automatic id.
    id : bytes, default b"*"
        The id, which has to exceed all earlier ones. `b"*"` and `b"5-*"` choose the next.
    length_max, id_min : optional
        Trim the stream afterwards, as `StreamTrim` does.
    existing : bool, default False
        Return None instead of creating the stream.
    """

    key: Key
    items: Pairs
    now_ms: Annotated[int, msgspec.Meta(ge=0, le=NOW_MAX)]
    id: Key = b"*"
    length_max: Count | None = None
    id_min: Key | None = None
    existing: bool = False


class StreamTrim(_Level3, frozen=True):
    """XTRIM: remove the oldest entries beyond `length_max` or below `id_min`; return how many."""

    key: Key
    length_max: Count | None = None
    id_min: Key | None = None


class StreamDelete(_Level3, frozen=True):
    """XDEL: remove the entries with the ids `items`, and return how many existed."""

    key: Key
    items: Written


class StreamRange(_Level3, frozen=True):
    """XRANGE, or XREVRANGE with `reverse`: return up to `count` entries as (id, fields) pairs.

    The result is None if `count` is 0 and the stream exists.
    """

    key: Key
    low: Key = b"-"
    high: Key = b"+"
    count: Count | None = None
    reverse: bool = False


class StreamRead(_Level3, frozen=True):
    """XREAD: for each of `keys`, return its id in `after` and the entries that follow that id.

    `b"$"` stands for the stream's last id. `count` limits the entries of each, unless it is 0.
    """

    keys: Written
    after: Keys
    count: Count = 0


READS = (
    *commands.READS, Length, ScanMembers, AnyExists, ListFind, SetContains, SetMembers, SetPick,
    SortedScores, SortedRank, SortedRange, SortedCount, StreamRange, StreamRead,
)  # fmt: skip
WRITES = (
    *commands.WRITES, LiftLimits, RemoveMembers, PopFirst, ListPushExisting, ListMove, ListSet,
    ListInsert, ListRemove, SetAdd, SetMove, SetPop, SortedAdd, SortedRemoveRange, SortedPop,
    StreamAdd, StreamTrim, StreamDelete,
)  # fmt: skip
