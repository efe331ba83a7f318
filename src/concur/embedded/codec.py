"""Encode the values that recipes store. Decoding runs no code that the data chooses.

An encoding is a version byte followed by MessagePack. Scalars stand for themselves. A container is
an array that starts with a tag, so that tuples, sets and any dict keys survive a round trip.

Version 2 adds the tags from `_DATETIME` on. A value without them is still written as version 1, so
that it keeps its bytes, and programs of earlier releases can read it.
"""

import dataclasses
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, date, datetime, timezone
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from enum import Enum
from itertools import repeat
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec

from concur._internal.nesting import check_depth, on_any_stack
from concur.embedded import enums
from concur.errors import BadInput
from concur.machines.coordination.commands import REQUEST_BYTES_MAX

_PLAIN, _RICH = b"\x01", b"\x02"
_LIST, _TUPLE, _SET, _FROZENSET, _DICT, _BIG_INT = range(6)
_DATETIME, _DATE, _DECIMAL, _UUID, _ENUM = range(6, 11)
_TAGS: dict[type, int] = {list: _LIST, tuple: _TUPLE, set: _SET, frozenset: _FROZENSET}
_CONTAINERS = {tag: kind for kind, tag in _TAGS.items()}
_SCALARS = frozenset({type(None), bool, float, str, bytes})
_TEXTS: dict[type, int] = {date: _DATE, Decimal: _DECIMAL, UUID: _UUID}
_PLAIN_DIGITS_MAX = 40
_ERRORS = (
    TypeError, ValueError, LookupError, ArithmeticError, AttributeError, RecursionError,
    msgspec.MsgspecError,
)  # fmt: skip

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode


def _parse_datetime(text: str, fold: int, zone: str | None) -> datetime:
    """Return the stored time in its zone, or at its stored offset if this host lacks the zone."""
    value = datetime.fromisoformat(text).replace(fold=fold)
    if zone is not None:
        with suppress(ZoneInfoNotFoundError, OSError):
            return value.replace(tzinfo=ZoneInfo(zone))
    return value


_PARSERS: dict[int, Callable[..., Any]] = {
    _DATETIME: _parse_datetime, _DATE: date.fromisoformat, _DECIMAL: Decimal, _UUID: UUID,
}  # fmt: skip


def encode(value: Any, kind: Any = None, *, is_new: bool = True) -> bytes:
    """Return the encoding of `value`. Raises BadInput unless `decode` will accept it.

    Parameters
    ----------
    value
        None, a bool, int, float, str, bytes, datetime, date, Decimal, UUID or member of an enum, or
        a list, tuple, dict, set, frozenset or dataclass of these. A dataclass is stored as a dict
        of its fields.
    kind : type, optional
        The type that the value must fit, such as a dataclass or `list[int]`.
    is_new : bool, default True
        Whether to limit nesting to 100 levels. Release 0.2 stored deeper values, which must remain
        usable as keys to look up, values to compare and records to continue.

    Examples
    --------
    >>> decode(encode({"at": (1, 2.5), "tags": {"a"}}))
    {'at': (1, 2.5), 'tags': {'a'}}
    """
    try:
        if is_new:
            check_depth(value)
        data = on_any_stack(_write, value, kind)
    except _ERRORS as error:
        problem = "it is nested too deeply" if isinstance(error, RecursionError) else error
        raise BadInput(f"cannot store this {type(value).__name__}: {problem}") from None
    if len(data) > REQUEST_BYTES_MAX:
        raise BadInput(
            f"cannot store this {type(value).__name__}: it is too large, with {len(data):,} bytes; "
            f"a request holds at most {REQUEST_BYTES_MAX:,}"
        )
    return data


def _write(value: Any, kind: Any) -> bytes:
    packer = _Packer()
    packed = packer.pack(value)
    if kind is not None or type(packed) is list:
        _convert(_unpack(packed, kind), kind)
    return packer.version + _encode(packed)


def decode(data: bytes, kind: Any = None) -> Any:
    """Return the value in `data`, converted to the type `kind` if that is given.

    Raises BadInput if `data` is not an encoding, or the value does not fit `kind`.
    """
    if data[:1] not in (_PLAIN, _RICH):
        raise BadInput(f"stored value {data[:20]!r}: not written by a recipe of this version")
    try:
        return on_any_stack(lambda: _convert(_unpack(_decode(data[1:]), kind), kind))
    except _ERRORS as error:
        raise BadInput(f"cannot read a stored value: {error}") from None


def encode_key(key: Any, is_new: bool = True) -> bytes:
    """Encode the key of a dict or the member of a set. Strings stay readable, and sort first."""
    try:
        hash(key)
        return key.encode() if type(key) is str else b"\xff" + _checked_key(key, is_new)
    except (TypeError, UnicodeError, OverflowError) as error:
        raise BadInput(f"cannot use this {type(key).__name__} as a key: {error}") from None


def _checked_key(key: Any, is_new: bool) -> bytes:
    data = encode(key, is_new=is_new)
    if decode(data) != key:
        raise TypeError("it would not read back equal; use a str, a number or a tuple")
    return data if data[:1] == _PLAIN else _RICH + _encode(_KeyPacker().pack(key))


def decode_key(data: bytes) -> Any:
    """Return the key that `encode_key` encoded."""
    return decode(data[1:]) if data[:1] == b"\xff" else data.decode()


class _Packer:
    """Converts one value to scalars and lists. `version` is the least that can hold it."""

    version = _PLAIN

    def pack(self, value: Any) -> Any:
        kind = type(value)
        if kind in _SCALARS:
            return value
        if kind is int:
            if value.bit_length() < 64:
                return value
            return [_BIG_INT, value.to_bytes(value.bit_length() // 8 + 1, signed=True)]
        if kind is dict:
            return [_DICT, *[self.pack(part) for pair in value.items() for part in pair]]
        if kind is list or kind is tuple:
            return [_TAGS[kind], *map(self.pack, value)]
        if kind in _TAGS:
            return [_TAGS[kind], *sorted(map(self.pack, value), key=_encode)]
        if kind is datetime or kind in _TEXTS or isinstance(value, Enum):
            self.version = _RICH
            return self.pack_rich(value)
        if dataclasses.is_dataclass(kind):
            return self.pack({f.name: getattr(value, f.name) for f in dataclasses.fields(kind)})
        raise TypeError(
            f"found a {kind.__name__}, expected None, bool, int, float, str, bytes, datetime, "
            "date, Decimal, UUID, an enum, list, tuple, dict, set or a dataclass"
        )

    def pack_rich(self, value: Any) -> list[Any]:
        if isinstance(value, Enum):
            return [_ENUM, *enums.reference(value)]
        if type(value) is not datetime:
            return [_TEXTS[type(value)], str(value)]
        zone = value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None
        if zone is None and not isinstance(value.tzinfo, timezone | None):
            raise TypeError(
                f"found the time zone {value.tzinfo!r:.60}, expected a datetime.timezone or "
                "zoneinfo.ZoneInfo(name)"
            )
        return [_DATETIME, value.isoformat(), value.fold, zone]


class _KeyPacker(_Packer):
    """Gives one encoding to equal keys of one type, whichever program writes them."""

    def pack_rich(self, value: Any) -> list[Any]:
        if isinstance(value, Enum):
            return [_ENUM, *enums.reference(value)[:2], ""]
        if type(value) is datetime:
            value = value.astimezone(UTC) if value.tzinfo else value.replace(fold=0)
        elif type(value) is Decimal:
            exact = Context(MAX_PREC, Emin=MIN_EMIN, Emax=MAX_EMAX)
            value = value.normalize(exact) if value else Decimal(0)
            if value.is_finite() and 0 <= value.adjusted() < _PLAIN_DIGITS_MAX:
                value = Decimal(f"{value:f}")  # 100 rather than 1E+2
        return super().pack_rich(value)


def _unpack(packed: Any, kind: Any) -> Any:
    if type(packed) is not list:
        return packed
    tag, parts = packed[0], [*map(_unpack, packed[1:], repeat(kind))]  # one frame for each level
    if tag in _CONTAINERS:
        return _CONTAINERS[tag](parts)
    if tag == _DICT:
        return dict(zip(parts[::2], parts[1::2], strict=True))
    if tag == _BIG_INT:
        return int.from_bytes(parts[0], signed=True)
    return enums.find(kind, *parts) if tag == _ENUM else _PARSERS[tag](*parts)


def _convert(value: Any, kind: Any) -> Any:
    if kind is None or (type(value) is kind and isinstance(value, Enum)):
        return value
    return msgspec.convert(value, kind, builtin_types=(bytes,))
