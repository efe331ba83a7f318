"""A tree is a copy of a value in which each record is a `Fields`."""

import weakref
from collections import OrderedDict, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from types import MappingProxyType
from typing import Any
from uuid import UUID

from concur._codec import enums
from concur._codec.leaves import LEAVES, REGISTERED, STORABLE, TIMES, Unfit, is_textual, plain
from concur._codec.plans import Plan
from concur._codec.records import Field, RecordClass, record_class
from concur._internal.inputs import DEPTH_MAX

COLLECTIONS = (list, tuple, set, frozenset)
_SIMPLE = LEAVES - {TIMES[0]}


class Fields(dict[Any, Any]):
    """The fields of a record that the program knows, by their stored names.

    `instance` is what the program is writing. `packed` is the record as it was read from `place`,
    without its `missing` fields and with its `unknown` ones. `is_tagged` stores its class's name.
    `unset` is the result of `RecordClass.unset`.
    """

    record: RecordClass
    plan: Plan
    instance: Any = None
    place: Any = None
    packed: list[Any] | None = None
    missing: Sequence[tuple[Field, Plan]] = ()
    unknown: Mapping[Any, Any] = MappingProxyType({})
    unset: str | None = None
    is_tagged = False
    __hash__ = object.__hash__  # type: ignore[assignment]


class Row(tuple[Any, ...]):
    """A tuple of fixed length, which `make` turns into the program's value."""

    make: Any = tuple


class Wrapped(Row):
    """Holds the one built-in value that is stored for an instance of another class."""


_origins: dict[int, tuple[Any, Fields]] = {}
"""By identity, the live instances that were read from a value with unknown fields."""

FIRST_FIELDS_MAX = 1 << 14
_first_fields: OrderedDict[int, Any] = OrderedDict()
"""By identity, the first fields of the latest of those. Copies of an instance share that object."""


def was_read(first_field: Any) -> bool:
    """Return whether this very object was read as the first field of a record."""
    return id(first_field) in _first_fields


def has_origin(instance: Any, first_field: Any) -> bool:
    """Return whether `instance`, or one that it is a copy of, is remembered."""
    return id(instance) in _origins or id(first_field) in _first_fields


def remember(instance: Any, origin: Fields) -> None:
    """Let `instance` carry the unknown fields of `origin`, if it allows weak references."""
    first = next(iter(origin.values()), None)
    if type(first) is UUID or (type(first) is str and 1 < len(first) <= 256):  # not a singleton
        _first_fields[id(first)] = first
        if len(_first_fields) > FIRST_FIELDS_MAX:
            _first_fields.popitem(last=False)
    key, forget = id(instance), _origins.pop
    with suppress(TypeError):
        _origins[key] = weakref.ref(instance, lambda _: forget(key, None)), origin


def flatten(value: Any, is_typed: bool, levels: int = DEPTH_MAX) -> Any:
    """Return the tree of `value`, or raise Unfit. Unless `is_typed`, dataclasses become dicts."""
    kind: Any = type(value)
    if kind in _SIMPLE:
        return value
    record = tree = None
    if kind is not dict and kind not in COLLECTIONS:
        if kind is Fields:
            return flatten(value.instance, is_typed, levels)
        if (record := record_class(kind)) is None:
            return _flatten_other(value, is_typed, levels)
        if not is_typed and type(record) is not RecordClass:
            raise Unfit(f"a {kind.__name__} would read back as a dict; name its class in type=")
        if is_typed:
            tree = Fields()
            tree.record, tree.instance, tree.unset = record, value, record.unset(value)
            if origin := _origins.get(id(value)):
                tree.packed, tree.unknown = origin[1].packed, origin[1].unknown
                tree.place = origin[1].place
        value = record.values(value)
    if not levels:
        raise ValueError(f"it is nested too deeply, expected at most {DEPTH_MAX} levels")
    parts = {} if tree is None else tree
    try:
        for key, part in value.items() if type(value) is dict else enumerate(value):
            if record:
                name = record.fields[key].stored if key in record.fields else key
            elif type(key) in _SIMPLE:
                name = key
            elif (name := flatten(key, False, levels - 1)) != key:
                raise Unfit("a record as a key, expected a str, a number or a tuple")
            parts[name] = part if type(part) in _SIMPLE else flatten(part, is_typed, levels - 1)
    except Unfit as error:
        raise error.inside(f".{key}" if record else f"[{key!r:.40}]") from None
    return parts if type(value) is dict else kind(parts.values())


def _flatten_other(value: Any, is_typed: bool, levels: int) -> Any:
    kind: Any = type(value)
    if isinstance(value, Enum):
        enums.reference(value)
        return value
    if is_textual(kind) or kind in REGISTERED:
        if is_typed:
            return value
        raise Unfit(
            f"found a {kind.__name__}, expected an annotation in type= that names its class"
        )
    equal = plain(value)
    if type(equal) in LEAVES:
        return equal
    if type(equal) is kind:
        raise Unfit(f"found a {kind.__name__}, expected {STORABLE}")
    tree = flatten(equal, is_typed, levels)
    if is_typed and kind is defaultdict:  # `Fitter` checks its factory, and a named tuple's class
        return defaultdict(value.default_factory, tree)
    return tuple.__new__(kind, tree) if is_typed and hasattr(kind, "_make") else tree


def records_in(tree: Any) -> Iterator[Fields]:
    """Yield the records of a tree, outermost first."""
    for part in (todo := [tree]):
        if type(part) is Fields:
            yield part
        if isinstance(part, (dict, *COLLECTIONS)):
            todo += part.values() if isinstance(part, dict) else part


def known(tree: Any) -> Any:
    """Return a hashable form of what the program knows of a tree, in which NaN equals NaN."""
    if isinstance(tree, dict):
        cls = tree.record.tag if type(tree) is Fields else dict
        return cls, frozenset(zip(tree, map(known, tree.values()), strict=True))
    if isinstance(tree, set | frozenset):
        return frozenset(map(known, tree))
    if isinstance(tree, list | tuple):
        return type(tree) is list, *map(known, tree)
    is_nan = tree.is_nan() if type(tree) is Decimal else tree != tree
    return ... if is_nan else bytes(tree) if type(tree) is bytearray else tree
