"""`Schema`: convert between Python values and stored values, and check them on the way in."""

import dataclasses
from collections.abc import Iterable, Mapping
from datetime import datetime, timezone
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from itertools import product
from types import SimpleNamespace
from typing import Any

from concur.embedded.objects.changes import Origins
from concur.embedded.objects.drafts import Draft, DraftDict, DraftList, DraftSet, sorted_keys
from concur.embedded.objects.shapes import ANY, STORABLE, Shape, Unfit, is_named
from concur.embedded.objects.stored import (
    PARSERS,
    SCALARS,
    Member,
    Record,
    StoredDict,
    StoredList,
)
from concur.machines.base import int_error
from concur.values import Map

DEPTH_MAX = 64
"""The deepest nesting of containers. It keeps encoding a snapshot within the recursion limit."""


class Unknown(SimpleNamespace):
    """A returned dataclass instance, in a program that lacks its class."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(tuple(vars(self).values()))

    def __reduce__(self) -> tuple[Any, ...]:
        return _new_unknown, (type(self).__name__, vars(self))


def _new_unknown(name: str, fields: dict[str, Any]) -> Unknown:
    return _unknown(name)(**fields)


@lru_cache(256)
def _unknown(name: str) -> type[Unknown]:
    """Return a subclass of `Unknown` whose instances print as those of the dataclass `name`."""
    return type(name, (Unknown,), {})


@dataclasses.dataclass(eq=False)
class Schema:
    """The dataclasses and enums that one class uses, and the shapes of their fields, by name.

    A replica rejects all other classes. A caller's schema is `lenient` and accepts them.
    `forms` maps the members of enums such as `StrEnum`, and their values, to all stored values that
    equal them. `own_equality` names the other classes whose instances may be equal although their
    stored forms differ, or the reverse. `origins` collects how drafts have changed. It is None for
    the calls that replicas execute themselves, which must find exactly the keys they always did.
    """

    classes: dict[str, Any] = dataclasses.field(default_factory=dict)
    fields: dict[str, dict[str, Shape]] = dataclasses.field(default_factory=dict)
    lenient: bool = False
    forms: dict[Any, list[Any]] = dataclasses.field(default_factory=dict)
    own_equality: set[str] = dataclasses.field(default_factory=set)
    origins: Origins | None = None

    def layout(self, name: str) -> list[Any] | None:
        """Return the fields or the members of the class `name`, or None if it is unknown."""
        if name in self.fields:
            return list(self.fields[name].items())
        return list(self.classes[name].__members__) if name in self.classes else None

    def classes_in(self, *shapes: Shape) -> set[str]:
        """Return the names of the classes that a value of one of `shapes` may be or contain."""
        found: set[str] = set()
        for shape in (todo := list(shapes)):
            if shape.options is None:
                return set(self.classes)
            for kind, items in shape.options.items():
                todo += items
                for name, each in self.classes.items() if kind in self.classes else ():
                    if name not in found and issubclass(each, self.classes[kind]):
                        found.add(name)
                        todo += self.fields.get(name, {}).values()
        return found

    def equal_forms(self, key: Any) -> Iterable[Any]:
        """Return the stored values that equal the stored `key`, as far as `forms` tells."""
        if type(key) is tuple:
            return product(*map(self.equal_forms, key))
        if type(key) is Record:
            names, values = [name for name, _ in key.fields], tuple(x for _, x in key.fields)
            forms = self.equal_forms(values)
            return (Record(key.kind, tuple(zip(names, each, strict=True))) for each in forms)
        return self.forms.get(key, (key,))

    # --- from Python values to stored values ------------------------------------------------------

    def freeze(self, value: Any, shape: Shape = ANY, depth: int = 0) -> Any:
        """Return `value` as a stored value. Raises Unfit unless it is storable and fits `shape`."""
        kind = type(value)
        if kind in SCALARS or kind in PARSERS:
            fits = shape.options is None or kind in shape.options
            if not (fits or any(type(each) is kind and each == value for each in shape.literals)):
                raise Unfit(f"{value!r:.40}, expected {shape.text}")
            return _scalar(value, kind)
        if depth >= DEPTH_MAX:
            raise Unfit(f"nested more than {DEPTH_MAX} levels deep, or contains itself")
        if isinstance(value, Draft):
            kind = value._kind
        elif is_named(kind):
            return self._freeze_named(value, shape, depth)
        elif kind not in (tuple, list, dict, set):
            raise Unfit(f"a {kind.__name__} cannot be stored, expected {STORABLE}")
        items = shape.of_tuple(len(value)) if kind is tuple else shape.items(kind)
        if items is None:
            raise Unfit(f"a {kind.__name__} of length {len(value)}, expected {shape.text}")
        if kind is tuple:
            return tuple(self.freeze_item(i, x, items[i], depth) for i, x in enumerate(value))
        # The untouched items of a draft were checked when they were stored.
        checked = isinstance(value, Draft) and value._schema is self and depth <= value._depth
        if checked and value._shapes == items:
            return value._freeze()
        if kind is list:
            frozen = [self.freeze_item(i, x, items[0], depth) for i, x in enumerate(value)]
            return StoredList(Map(enumerate(frozen)))
        keys = [self.freeze_key(key, items[0], depth) for key in value]
        if self.origins is not None and self.own_equality and len(set(keys)) < len(keys):
            raise Unfit("two keys that differ but have equal fields, expected them to be equal")
        if kind is set:
            keys = sorted_keys(keys) if type(value) is set else keys
            return StoredDict.of(True, [(key, None) for key in keys])
        values = [self.freeze_item(key, x, items[1], depth) for key, x in value.items()]
        return StoredDict.of(False, zip(keys, values, strict=True))

    def freeze_item(self, key: Any, value: Any, shape: Shape, depth: int) -> Any:
        """Freeze the item at `key` of a container that is at `depth`."""
        try:
            return self.freeze(value, shape, depth + 1)
        except Unfit as error:
            raise error.inside(f"[{key!r:.40}]") from None

    def freeze_key(self, key: Any, shape: Shape, depth: int) -> Any:
        """Freeze a key or a member of a container that is at `depth`."""
        try:
            return self.freeze(key, shape, depth + 1)
        except Unfit as error:
            raise Unfit(f"key or member {error}") from None

    def freeze_fields(
        self, values: Mapping[str, Any], shapes: Mapping[str, Shape], depth: int
    ) -> dict[str, Any]:
        """Freeze the attributes of an instance, which must be exactly those in `shapes`."""
        frozen = {}
        for name in {**shapes, **values}:
            try:
                if name not in shapes:
                    raise Unfit("not a declared field, expected an annotation in the class")
                if name not in values:
                    raise Unfit("missing, expected a value for every field")
                frozen[name] = self.freeze(values[name], shapes[name], depth + 1)
            except Unfit as error:
                raise error.inside(f".{name}") from None
        return frozen

    def _freeze_named(self, value: Any, shape: Shape, depth: int) -> Member | Record:
        name = type(value).__name__
        known = self.classes.get(name)
        if all(shape.items(base.__name__) is None for base in type(value).__mro__):
            raise Unfit(f"a {name}, expected {shape.text}")
        if isinstance(value, Enum):
            if value.name not in type(value).__members__:
                raise Unfit(f"a combination of {name} flags, expected a set of them")
            if not self.lenient:
                self._member(Member(name, value.name))
            return Member(name, value.name)
        names = [field.name for field in dataclasses.fields(value)]
        values = {each: getattr(value, each) for each in names if hasattr(value, each)}
        if self.lenient:
            shapes = dict.fromkeys(names, ANY)
        else:
            shapes = self._shapes(name)
            values |= getattr(value, "__dict__", {})
            if type(value) is not known:  # the previous version's class, during an upgrade
                values = _with_defaults(known, values)
        return Record(name, tuple(self.freeze_fields(values, shapes, depth).items()))

    # --- from stored values to Python values ------------------------------------------------------

    def open(self, node: Any, shape: Shape, depth: int) -> Any:
        """Return the stored value `node`, which fits `shape`, with drafts for its containers."""
        kind = type(node)
        if kind is StoredDict or kind is StoredList:
            draft = DraftList if kind is StoredList else DraftSet if node.is_set else DraftDict
            return draft._open(node, self, shape.items(draft._kind) or (ANY, ANY), depth)
        if kind is tuple:
            items = shape.of_tuple(len(node)) or (ANY,) * len(node)
            return tuple(self.open(x, items[i], depth + 1) for i, x in enumerate(node))
        if kind is Record:
            shapes = self._shapes(node.kind)
            values = {k: self.open(x, shapes.get(k, ANY), depth + 1) for k, x in node.fields}
            return self._instance(node.kind, values)
        return self._member(node) if kind is Member else node

    def thaw(self, node: Any) -> Any:
        """Return a copy of the stored value `node` made of built-in containers.

        On a replica, sets are drafts, so that they iterate in the same order everywhere.
        """
        kind = type(node)
        if kind is tuple or kind is StoredList:
            return (tuple if kind is tuple else list)(map(self.thaw, node))
        if kind is StoredDict:
            items = {self.thaw(entry.key): self.thaw(entry.value) for entry in node.walk()}
            if not node.is_set:
                return items
            return set(items) if self.lenient else self.open(node, ANY, 0)
        if kind is not Record and kind is not Member:
            return node
        values = {name: self.thaw(value) for name, value in getattr(node, "fields", ())}
        try:
            return self._member(node) if kind is Member else self._instance(node.kind, values)
        except Unfit:
            if not self.lenient:
                raise
            return node.name if kind is Member else _unknown(node.kind)(**values)

    def _shapes(self, name: str) -> dict[str, Shape]:
        if name not in self.fields:
            raise Unfit(f"a {name}, expected a dataclass that the class names in an annotation")
        return self.fields[name]

    def _instance(self, name: str, values: dict[str, Any]) -> Any:
        shapes, kind = self._shapes(name), self.classes[name]
        if values.keys() != shapes.keys():
            values = _with_defaults(kind, values)
            if odd := sorted(values.keys() ^ shapes.keys()):
                raise Unfit(f"a {name} that differs in {odd}, expected the fields {list(shapes)}")
        instance = object.__new__(kind)
        for field, value in values.items():
            object.__setattr__(instance, field, value)
        return instance

    def _member(self, node: Member) -> Any:
        members = getattr(self.classes.get(node.kind), "__members__", {})
        if node.name not in members:
            raise Unfit(f"{node.kind}.{node.name}, expected a member of an enum of the class")
        return members[node.name]


def _with_defaults(kind: Any, values: dict[str, Any]) -> dict[str, Any]:
    """Add the defaults of the dataclass `kind` for the fields that `values` lacks."""
    for field in dataclasses.fields(kind):
        if field.name not in values:
            if field.default is not dataclasses.MISSING:
                values[field.name] = field.default
            elif field.default_factory is not dataclasses.MISSING:
                values[field.name] = field.default_factory()
    return values


def _scalar(value: Any, kind: type) -> Any:
    """Return `value` exactly as a snapshot would restore it, or raise Unfit."""
    if kind is str:
        if not value.isascii():
            try:
                value.encode()
            except UnicodeEncodeError:
                raise Unfit("a string with a lone surrogate, expected valid Unicode") from None
    elif kind is int:
        if problem := int_error(value):
            raise Unfit(problem)
    elif (kind is float and value != value) or (kind is Decimal and value.is_nan()):
        raise Unfit("NaN, expected a value that equals itself")
    elif kind is datetime and not isinstance(value.tzinfo, timezone | None):
        raise Unfit("a datetime in a named time zone, expected UTC, a fixed offset or none")
    return PARSERS[kind](str(value)) if kind in PARSERS else value
