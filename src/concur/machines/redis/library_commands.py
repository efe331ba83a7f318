"""The commands of the Redis machine for algebra, bits and copies, which need feature level 4.

A command that stores its result names the destination first in `keys`, so that it conflicts with
the commands on any key that it touches.
"""

from typing import Annotated, ClassVar, Literal

import msgspec

from concur.machines.redis.commands import DATABASES, LENGTH_MAX, Bytes, Key, Number
from concur.machines.redis.group_commands import Level4
from concur.machines.redis.queue_commands import By, Count

Keys = Annotated[tuple[Key, ...], msgspec.Meta(min_length=1)]
Database = Annotated[int, msgspec.Meta(ge=0, lt=DATABASES)]


class Combine(Level4, frozen=True):
    """SUNION, ZINTER and their kin: return the members, each followed by its score with `scores`.

    For the kind "zset", the members of a set have the score 1. `weights` has a factor for each
    source, or is empty.
    """

    keys: Keys
    kind: Literal["set", "zset"]
    operation: Literal["union", "inter", "diff"]
    weights: tuple[Bytes, ...] = ()
    aggregate: Literal["sum", "min", "max"] = "sum"
    scores: bool = False


class CombineCount(Combine, frozen=True):
    """SINTERCARD or ZINTERCARD: count the members of a `Combine`, up to `limit` unless it is 0."""

    limit: Count = 0


class CombineStore(Combine, frozen=True):
    """SUNIONSTORE and its kin: store the result of a `Combine`, and return its size."""


class SortedRangeStore(Level4, frozen=True):
    """ZRANGESTORE: store the result of a `SortedRange`, and return its size."""

    keys: tuple[Key, Key]
    by: By
    low: Bytes
    high: Bytes
    reverse: bool = False
    offset: Number = 0
    count: Number = -1


class PopMany(Level4, frozen=True):
    """LMPOP or ZMPOP: like `PopFirst`, for up to `count` elements, which follow the key."""

    keys: Keys
    end: Literal["left", "right", "min", "max"]
    count: Count = 1


class Pick(Level4, frozen=True):
    """HRANDFIELD or ZRANDMEMBER: like `SetPick`. With `values`, a value or score follows each."""

    key: Key
    kind: Literal["hash", "zset"]
    count: Number
    seed: Count
    values: bool = False


class RandomKey(Level4, frozen=True):
    """RANDOMKEY: return the key that `seed` picks, or None if there is none."""

    seed: Count


class KeyUsage(Level4, frozen=True):
    """MEMORY USAGE: return the bytes that a key adds to `Usage`, or None if it is absent."""

    key: Key


class Mark(Level4, frozen=True):
    """For WAIT: add one to `Shared.watches`, and return it. It conflicts with every command."""

    keys: ClassVar[tuple[bytes, ...]] = ()


class Copy(Level4, frozen=True):
    """COPY: copy a value and its TTL, unless the destination exists. Returns whether it did."""

    keys: tuple[Key, Key]
    overwrite: bool = False


class Transfer(Copy, frozen=True):
    """Like `Copy`, between two databases. With `move` it is MOVE, which deletes the original."""

    target: Database = 0
    source: Database = 0
    move: bool = False


class SetRange(Level4, frozen=True):
    """SETRANGE: write `value` at `offset`, after padding with zeros. Returns the length."""

    key: Key
    offset: Count
    value: Bytes


Field = tuple[
    Literal["get", "set", "incrby"], bool, Annotated[int, msgspec.Meta(ge=1, le=64)], Count, Number,
    Literal["wrap", "sat", "fail"],
]  # fmt: skip
"""An operation on an integer: (verb, is signed, bits, offset in bits, operand, on overflow)."""


class GetBits(Level4, frozen=True):
    """GETBIT or BITFIELD_RO: return the value of each of `fields`, whatever its verb."""

    key: Key
    fields: tuple[Field, ...]


class SetBits(GetBits, frozen=True):
    """SETBIT or BITFIELD: apply `fields` in order. Returns old values, sums, or None on failure."""


class BitCount(Level4, frozen=True):
    """BITCOUNT: count the set bits from `start` to `stop`, in units of `unit` bits."""

    key: Key
    start: Number = 0
    stop: Number | None = None
    unit: Literal[1, 8] = 8


class BitPosition(BitCount, frozen=True):
    """BITPOS: return the offset of the first `bit` in that range, or -1."""

    bit: bool = True


class BitCombine(Level4, frozen=True):
    """BITOP: store the bitwise combination of strings, and return its length."""

    keys: Keys
    operation: Literal["and", "or", "xor", "not"]


def reach(command: object) -> int:
    """Return the length that one of `GROWING` may give a string, or the most if that is unknown."""
    if type(command) is SetBits:
        ends = [at + bits for verb, _, bits, at, _, _ in command.fields if verb != "get"]
        return (max(ends, default=0) + 7) // 8
    return command.offset + len(command.value) if type(command) is SetRange else LENGTH_MAX


READS = (Combine, CombineCount, Pick, RandomKey, KeyUsage, GetBits, BitCount, BitPosition)
GROWING = (CombineStore, SortedRangeStore, Copy, Transfer, SetRange, SetBits, BitCombine)
WRITES = (*GROWING, PopMany, Mark)
