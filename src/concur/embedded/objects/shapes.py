"""`Shape`: a type annotation in a form that is cheap to check and equal in all Python versions."""

import dataclasses
import typing
from collections import abc
from enum import Enum
from types import UnionType
from typing import Any, NamedTuple

from concur._codec.leaves import PARSERS, SCALARS, STORABLE, Unfit, is_textual
from concur._codec.records import Mapped, record_class
from concur.embedded.objects.stored import Member

_CONTAINERS: dict[Any, tuple[type, ...]] = {
    **{kind: (kind,) for kind in (tuple, list, dict, set, frozenset)},
    abc.Mapping: (dict,),
    abc.Set: (set,),
    abc.Sequence: (list, tuple),
    abc.Collection: (list, set, tuple),
    abc.Iterable: (list, set, tuple),
}


class Shape(NamedTuple):
    """The values that an annotation allows.

    `options` maps each allowed built-in type, and the name of each allowed dataclass or enum, to
    the shapes of its items; None allows everything. `tuple[int, ...]` has one shape for all items,
    and `tuple[int, str]` is listed under the key `(tuple, 2)`. The shape of the values of a
    TypedDict has its `required` keys, and a shape for each key in `by_key`.
    """

    text: str
    options: "dict[Any, tuple[Shape, ...]] | None" = None
    literals: tuple[Any, ...] = ()
    by_key: "dict[str, Shape] | None" = None
    required: tuple[str, ...] = ()

    def at(self, key: Any) -> "Shape":
        """Return the shape of a dict's value at `key`, given that of all its values."""
        return self if self.by_key is None else self.by_key.get(key, ANY)

    def items(self, kind: Any) -> "tuple[Shape, ...] | None":
        """Return the shapes of the items of a `kind` of value, or None if it is not allowed."""
        return (ANY, ANY) if self.options is None else self.options.get(kind)

    def of_tuple(self, length: int) -> "tuple[Shape, ...] | None":
        """Return a shape for each item of a tuple, or None if that tuple is not allowed."""
        if (repeated := self.items(tuple)) is not None:
            return repeated[:1] * length
        return self.items((tuple, length))


ANY = Shape("Any")


def is_named(kind: Any, extended: bool = True) -> bool:
    """Return whether `kind` is a record class or an enum. Those are stored under their names.

    `extended` is as in `Schema`.
    """
    is_record: Any = record_class if extended else dataclasses.is_dataclass
    return isinstance(kind, type) and bool(is_record(kind) or issubclass(kind, Enum))


def shape_of(annotation: Any, named: list[type], aliases: tuple[Any, ...] = ()) -> Shape:
    """Return the shape of `annotation`, and append the classes that it uses to `named`.

    A recursive alias is unchecked where it refers to itself, as are enums if `aliases` has `Enum`.
    Raises Unfit for an unsupported type.
    """
    if isinstance(annotation, Unfit):
        raise Unfit(*annotation.args)
    origin = typing.get_origin(annotation) or annotation or type(None)
    arguments = typing.get_args(annotation)
    if origin in (Any, object, *aliases) or isinstance(origin, typing.TypeVar | typing.ForwardRef):
        return ANY
    if origin in (typing.Annotated, typing.Required, typing.NotRequired):
        return shape_of(arguments[0], named, aliases)
    is_pydantic = getattr(origin, "__module__", "").startswith("pydantic.")
    if is_pydantic and not (is_named(origin) or is_textual(origin)):
        named.append(origin)
        return ANY  # EmailStr, JsonValue and the like only select a validator
    if inner := getattr(origin, "__supertype__", None) or getattr(origin, "__value__", None):
        return shape_of(inner, named, (*aliases, origin))  # NewType, or a `type` statement
    if origin is typing.Literal and all(type(value) in SCALARS for value in arguments):
        return Shape(" | ".join(sorted(map(ascii, arguments))), {}, arguments)
    if origin is typing.Literal and all(isinstance(value, Enum) for value in arguments):
        named += [typing.Literal, *map(type, arguments)]
        members = tuple(Member(type(each).__name__, each.name) for each in arguments)
        text = " | ".join(sorted(f"{each.kind}.{each.name}" for each in members))
        return ANY if Enum in aliases else Shape(text, {}, members)
    if origin in (typing.Union, UnionType):
        return _union([shape_of(argument, named, aliases) for argument in arguments])
    if is_named(origin):
        named.append(origin)
        if Enum in aliases and issubclass(origin, Enum):
            return ANY
        return Shape(origin.__name__, {origin.__name__: ()})
    if hasattr(origin, "__required_keys__"):
        named.append(origin)
        record = Mapped(origin)
        by_key = {k: shape_of(x, named, (*aliases, origin)) for k, x in record.hints.items()}
        required = tuple(sorted(field.name for field in record.match(())[1]))
        text = ", ".join(f"{k}{'?' * (k not in required)}: {x.text}" for k, x in by_key.items())
        values = ANY._replace(by_key=by_key, required=required)
        return Shape(f"{{{text}}}", {dict: (shape_of(str, named), values)})
    if origin in SCALARS or origin in PARSERS:
        kinds = (float, int) if origin is float else (origin,)
        return Shape(origin.__name__.removesuffix("Type"), dict.fromkeys(kinds, ()))
    if is_textual(origin):
        named.append(origin)
        return Shape(origin.__name__, {origin: ()})
    if origin not in _CONTAINERS:
        name = getattr(origin, "__name__", origin)
        raise Unfit(f"{name} cannot be stored, expected {STORABLE}")
    named += [frozenset] * (origin is frozenset)
    items = tuple(shape_of(item, named, aliases) for item in arguments if item is not ...)
    text = ", ".join([item.text for item in items] + ["..."] * (... in arguments))
    text = f"{origin.__name__}[{text}]" if items else origin.__name__
    if origin is tuple and items and ... not in arguments:
        return Shape(text, {(tuple, len(items)): items})
    return Shape(text, dict.fromkeys(_CONTAINERS[origin], (*items, ANY, ANY)[:2]))


def _union(shapes: list[Shape]) -> Shape:
    text = " | ".join(sorted(shape.text for shape in shapes))
    options: dict[Any, tuple[Shape, ...]] = {}
    for shape in shapes:
        if shape.options is None:
            return ANY
        for kind, items in shape.options.items():
            if options.setdefault(kind, items) != items:
                raise Unfit(f"{text} is ambiguous, expected one type for each kind of container")
    return Shape(text, options, tuple(value for shape in shapes for value in shape.literals))
