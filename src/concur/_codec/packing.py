"""Convert between trees and bytes. Decoding runs no code that the data chooses.

An encoding is a version byte followed by MessagePack. Scalars stand for themselves. A container is
an array that starts with a tag, so that tuples, sets and any dict keys survive a round trip.

Version 2 adds the tags from `_DATETIME` on. A value without them is still written as version 1, so
that it keeps its bytes, and programs of earlier releases can read it.

A dict may repeat its first key, if that is a str. Every release decodes the last value, so earlier
ones can hold notes: a type's stamp as bytes, and then a str such as "age,+card,@User". That lists a
model's unset fields, the fields that readers of other classes have filled in, and the writer.
Release 0.4 takes all three for unset fields, and ignores the names that its model lacks.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from enum import Enum
from itertools import chain
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec

from concur._codec import enums
from concur._codec.leaves import PARSERS, SCALARS, TIMES
from concur._codec.records import CLASS
from concur._codec.trees import Fields, Named, Row, Wrapped, records_in
from concur._codec.writers import DICT_WRITER, EVERY_CLASS

PLAIN, _RICH = b"\x01", b"\x02"
_LIST, _TUPLE, _SET, _FROZENSET, DICT, _BIG_INT = range(6)
_DATETIME, _DATE, _DECIMAL, _UUID, _ENUM = range(6, 11)
TAGS: dict[type, int] = {list: _LIST, tuple: _TUPLE, set: _SET, frozenset: _FROZENSET}
_CONTAINERS = {tag: kind for kind, tag in TAGS.items()}
_SCALARS = SCALARS - {int}
_TEXTS: dict[type, int] = {TIMES[1]: _DATE, Decimal: _DECIMAL, UUID: _UUID}
_PLAIN_DIGITS_MAX = 40

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode


def _parse_datetime(text: str, fold: int, zone: str | None) -> datetime:
    """Return the stored time in its zone, or at its stored offset if this host lacks the zone."""
    value: datetime = TIMES[0].fromisoformat(text).replace(fold=fold)
    if zone is not None:
        with suppress(ZoneInfoNotFoundError, OSError):
            return value.replace(tzinfo=ZoneInfo(zone))
    return value


_PARSERS: dict[int, Callable[..., Any]] = {tag: PARSERS[kind] for kind, tag in _TEXTS.items()}
_PARSERS[_DATETIME] = _parse_datetime


class _Kept(NamedTuple):
    """An unknown field. It stays packed, since this program may lack its enums and time zones."""

    packed: Any
    version: bytes
    marks: list[str]  # its entries in the record's note


def _with_note(packed: list[Any], note: bytes | str | None) -> list[Any]:
    """Insert `note`, if there is one, into a packed record, and return the record."""
    if note is not None and len(packed) > 1 and type(packed[1]) is str:
        packed[1:1] = packed[1], note
    return packed


def _note_of(packed: list[Any]) -> Any:
    """Return the first note of a packed dict, or None."""
    return (
        packed[2] if len(packed) > 3 and type(packed[1]) is str and packed[1] == packed[3] else None
    )


def mark_filled(packed: list[Any], name: str) -> None:
    """Note in a packed record that the field `name` is from a reader, and not from its writer."""
    if _note_of(packed) is None:
        _with_note(packed, f"+{name}")
    else:
        packed[2] = f"+{name},{packed[2]}"


def is_filled(packed: list[Any] | None, name: Any) -> bool:
    """Return whether `mark_filled` was called for the field `name`."""
    return f"+{name}" in (_note_of(packed or []) or "").split(",")


def stamped(packed: list[Any], stamp: bytes) -> list[Any]:
    """Insert its type's `stamp` into a packed record, and return the record.

    Any other writer drops the stamp, and a replica can test for it by comparing bytes.
    """
    return _with_note(packed, stamp)


def without_writers(data: bytes) -> bytes:
    """Return an encoding without the names of its writers, so no longer than release 0.4's."""
    todo = [root := _decode(data[1:])]
    for packed in todo:
        if type(packed) is not list:
            continue
        at = 4 if type(_note_of(packed)) is bytes else 2  # a stamp comes first
        if packed[0] == DICT and (note := _note_of(packed[at - 2 : at + 2])):
            rest = note.partition("@")[0].removesuffix(",")
            packed[at : at + 2] = (rest, packed[1]) if rest else ()
        todo += packed
    return data[:1] + _encode(root)


Inherited = Mapping[Fields, tuple[Mapping[Any, Any], str | None]]
"""The unknown fields and the writer that written records take over from stored ones."""


class Packer:
    """Converts one tree to scalars and lists. `version` is the least that can hold it.

    If it `signs`, each dict and record names its writer.
    """

    version = PLAIN

    def __init__(self, signs: bool = False, inherited: Inherited | None = None) -> None:
        self._signs, self._inherited = signs, inherited or {}

    def noted(self, packed: list[Any], writer: str | None, unset: str | None = None) -> list[Any]:
        """Insert the note into a packed dict, and return the dict."""
        if writer is None or not self._signs:
            return _with_note(packed, unset)
        return _with_note(packed, f"{unset},@{writer}" if unset else "@" + writer)

    def encode(self, tree: Any) -> bytes:
        packed = self.pack(tree)
        return self.version + _encode(packed)

    def pack(self, value: Any) -> Any:
        kind = type(value)
        if kind in _SCALARS:
            return value
        if kind is int:
            if value.bit_length() < 64:
                return value
            return [_BIG_INT, value.to_bytes(value.bit_length() // 8 + 1, signed=True)]
        if kind is dict or kind is Named or kind is Fields:
            writer, unset = getattr(value, "writer", DICT_WRITER), None
            if kind is Fields:
                value, writer, unset = self._whole(value)
            parts = chain.from_iterable(value.items())
            packed = [DICT, *[x if type(x) in _SCALARS else self.pack(x) for x in parts]]
            return self.noted(packed, writer, unset)
        if kind is list or kind is tuple or kind is Row:
            return [_LIST if kind is list else _TUPLE, *map(self.pack, value)]
        if kind in TAGS:  # records are dicts to a reader without a type, and no set holds those
            members = sorted(map(self.pack, value), key=_encode)
            has_records = list in map(type, members) and [*records_in(value)]
            return [_LIST if has_records else TAGS[kind], *members]
        if kind in PARSERS or isinstance(value, Enum):
            self.version = _RICH
            return self.pack_rich(value)
        if kind is Wrapped:
            return self.pack(value[0])
        if kind is _Kept:
            self.version = max(self.version, value.version)
            return value.packed
        if isinstance(value, tuple):  # this and the rest are results of a type's conversions
            return self.pack(tuple(value))
        return msgspec.to_builtins(value, builtin_types=(bytearray,), enc_hook=str)

    def _whole(self, fields: Fields) -> tuple[dict[Any, Any], str | None, str | None]:
        """Return all items of a record, its writer, and its unset fields."""
        tag = [fields.record.tag] * (fields.is_tagged or fields.record.tag[0] != CLASS)
        unknown, writer = self._inherited.get(fields, (fields.unknown, fields.writer))
        unset = fields.unset
        if names := [mark for x in unknown.values() if type(x) is _Kept for mark in x.marks]:
            unset = ",".join(filter(None, [unset, *names]))
        return {**dict(tag), **fields, **unknown}, writer, unset

    def pack_rich(self, value: Any) -> list[Any]:
        if isinstance(value, Enum):
            return [_ENUM, *enums.reference(value)]
        if type(value) in _TEXTS:
            return [_TEXTS[type(value)], str(value)]
        zone = value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None
        return [_DATETIME, value.isoformat(), value.fold, zone]


class KeyPacker(Packer):
    """Gives one encoding to equal keys of one type, whichever program writes them."""

    def pack_rich(self, value: Any) -> list[Any]:
        if isinstance(value, Enum):
            return [_ENUM, *enums.reference(value)[:2], ""]
        if type(value) is TIMES[0]:
            value = value.astimezone(UTC) if value.tzinfo else value.replace(fold=0)
        elif type(value) is Decimal:
            exact = Context(MAX_PREC, Emin=MIN_EMIN, Emax=MAX_EMAX)
            value = value.normalize(exact) if value else Decimal(0)
            if value.is_finite() and 0 <= value.adjusted() < _PLAIN_DIGITS_MAX:
                value = Decimal(f"{value:f}")  # 100 rather than 1E+2
        return super().pack_rich(value)


class Unpacker:
    """Decodes `data` to scalars and lists, which are `packed`, and then those to plain values.

    `dicts` has the packed form of each dict, by identity.
    """

    def __init__(self, data: bytes, kind: Any) -> None:
        self.version, self._kind = data[:1], kind
        if self.version not in (PLAIN, _RICH):
            raise ValueError(f"{data[:20]!r} was not written by a recipe of this version")
        self.dicts: dict[int, list[Any]] = {}
        self._unnamed: str | None = None
        self.packed = packed = _decode(data[1:])
        if type(packed) is list and packed[0] == DICT and type(_note_of(packed)) is bytes:
            del packed[1:3]  # the stamp
            self._unnamed = EVERY_CLASS

    def notes(self, packed: list[Any]) -> tuple[str | None, str]:
        """Return the writer of a packed dict, and the rest of its note."""
        unset, is_signed, writer = (_note_of(packed) or "").partition("@")
        return writer if is_signed else self._unnamed, unset.removesuffix(",")

    def kept(self, packed: list[Any]) -> dict[Any, _Kept]:
        """Return the items of a packed dict, in a form that is written back unchanged."""
        pairs = zip(packed[1::2], packed[2::2], strict=True)
        marks = [*filter(None, self.notes(packed)[1].split(","))]
        return {
            self.unpack(key): _Kept(part, self.version, [x for x in marks if x.lstrip("+") == key])
            for key, part in pairs
        }

    def unpack(self, packed: Any) -> Any:
        if type(packed) is not list:
            return packed
        tag, parts = packed[0], [*map(self.unpack, packed[1:])]  # one frame for each level
        if tag in _CONTAINERS:
            return _CONTAINERS[tag](parts)
        if tag == DICT:
            value = dict(zip(parts[::2], parts[1::2], strict=True))
            self.dicts[id(value)] = packed
            return value
        if tag == _BIG_INT:
            return int.from_bytes(parts[0], signed=True)
        return enums.find(self._kind, *parts) if tag == _ENUM else _PARSERS[tag](*parts)
