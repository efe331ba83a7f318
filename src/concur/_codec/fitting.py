"""Fit a tree to a type, and build the program's value from it. Reads and writes both do this."""

from collections import defaultdict
from contextlib import suppress
from datetime import date
from enum import Enum
from types import UnionType
from typing import Annotated, Any, Literal
from uuid import UUID

import msgspec

from concur._codec.leaves import LEAVES, REGISTERED, Unfit, is_textual, plain
from concur._codec.packing import Packer, Unpacker, note_of
from concur._codec.plans import Plan, plan_of
from concur._codec.records import CLASS, Default, Mapped, Model, RecordClass, Renamed
from concur._codec.restoring import restore
from concur._codec.trees import COLLECTIONS, Fields, Row, Wrapped, flatten, known, records_in

_ANY = plan_of(Any)


class Fitter:
    """Fits what `source` has read, or without a source, what the program writes.

    If `is_lenient`, fields that do not fit stay as they are. `has_unknown` tells that a record had
    unknown fields, and `has_generated` that another reader might fill a missing field differently.
    `must_build` tells that a write needs `build`, which lets classes object if it `validates`.
    """

    has_unknown = has_generated = must_build = False
    _in_union = False  # within an alternative, and not yet within a record

    def __init__(
        self, source: Unpacker | None = None, is_lenient: bool = False, validates: bool = False
    ) -> None:
        self.source, self.is_lenient, self.validates = source, is_lenient, validates
        self.built: list[tuple[Any, Fields]] = []

    def fit(self, value: Any, plan: Plan, exact: bool = False) -> Any:
        """Return the tree of `value` as a `plan`. If `exact`, it must stay equal. Raises Unfit."""
        kind, actual = plan.kind, type(value)
        if plan.record:
            return self._record(value, plan, plan.record, exact)
        if kind is Any:
            if exact and not self.source and [*records_in(value)]:
                raise Unfit("a record would read back as a dict; name its class in the annotation")
            return value if self.source else flatten(value, False, -1)
        if kind is UnionType:
            return self._union(value, plan, exact)
        if kind is Literal:
            for each in plan.arguments:
                if (type(each) is actual or isinstance(value, Enum)) and each == value:
                    return each
            raise Unfit(f"{value!r:.40}, expected one of {plan.arguments!r:.80}")
        if plan.custom or actual in REGISTERED:
            return self._custom(value, plan)
        if plan.base:
            return self._derived(value, plan, plan.base, exact)
        if actual is Fields:
            value = self.fit(value, _ANY, exact)
        if kind is dict or kind in COLLECTIONS or plan.is_row:
            return self._container(plain(value), plan, exact)
        if actual not in LEAVES and is_textual(actual):
            if self._in_union or _convert(Packer().pack(value), kind, plan) != value:
                raise Unfit(f"this {actual.__name__} is stored as a str, and would not read back")
            return value
        if actual is kind and not plan.limits:
            return value
        result = _convert(value, kind, plan)
        if self.source:  # so that `Formerly` converts an int even where a float would equal it
            is_changed = exact and actual is not kind
        else:
            is_changed = (exact or kind is float) and known(result) != known(value)
        if is_changed:
            raise Unfit(f"{value!r:.40} would read back as {result!r:.40}")
        return result

    def _custom(self, value: Any, plan: Plan) -> Wrapped:
        if self._in_union:
            raise Unfit("a registered class in a union, expected it alone or with None")
        if self.source:
            return _wrapped(value, plan)
        if not plan.custom or type(value) is not plan.kind:
            raise Unfit(f"a {type(value).__name__}, expected a {plan.kind.__name__}")
        return _wrapped(flatten(plan.custom.dump(value), False), plan)

    def _derived(self, value: Any, plan: Plan, base: Plan, exact: bool) -> Wrapped:
        if type(value) is plan.kind is defaultdict and value.default_factory is not plan.factory:
            raise Unfit("this defaultdict would read back with another factory; declare a dict")
        tree = self.fit(value, base, exact)
        if base.kind is not dict and known(read := plain(plan.make(tree))) != known(tree):
            raise Unfit(f"{value!r:.40} would read back as {read!r:.40}")
        return _wrapped(tree, plan)

    def _container(self, value: Any, plan: Plan, exact: bool) -> Any:
        kind, parts, actual = plan.kind, plan.parts, type(value)
        if self.source and actual is list and kind in (set, frozenset) and plan.has_records:
            actual = kind
        if actual is not kind or plan.limits:
            _convert(value, dict if kind is dict else list, plan)
            if exact and not issubclass(kind, actual) and {kind, actual} != {set, frozenset}:
                raise Unfit(f"a {actual.__name__} would read back as a {kind.__name__}")
        if plan.is_row:
            if actual in (set, frozenset):
                raise Unfit("a set, expected items in order")
            optional = len(getattr(kind, "_field_defaults", ()))
            if not 0 <= len(parts) - len(value) <= optional:
                raise Unfit(f"{len(value)} items, expected {len(parts)}")
        items = {}
        try:
            for key, item in value.items() if kind is dict else enumerate(value):
                name = self.build(self.fit(key, parts[0], exact)) if kind is dict else key
                items[name] = self.fit(item, parts[key if plan.is_row else -1], exact)
        except Unfit as error:
            raise error.inside(f"[{key!r:.40}]") from None
        if not plan.is_row:
            return items if kind is dict else kind(items.values())
        row = Row(items.values())
        if kind is not tuple:
            row.make = lambda values: kind(*values)
        return row

    def _union(self, value: Any, plan: Plan, exact: bool) -> Any:
        if value is None and any(arm.kind is type(None) for arm in plan.parts):
            return None
        if plan.present:
            return self.fit(value, plan.present, exact)
        if hasattr(value, "_fields") and sum(a.is_row or a.kind is tuple for a in plan.parts) > 1:
            raise Unfit("a named tuple may read back as another tuple here; use a dataclass")
        if type(value) is Fields or (type(value) is dict and CLASS in value):
            arms = sorted(plan.parts, key=lambda arm: not arm.record)
        else:
            arms = sorted(plan.parts, key=lambda arm: arm.kind is not type(value))
        errors, outer = [], self._in_union
        for strictly in dict.fromkeys((True, exact)):
            readings = []
            for arm in arms:
                self._in_union = True
                try:
                    tree = self.fit(value, arm, strictly)
                except Unfit as error:
                    errors.append(error)
                    continue
                finally:
                    self._in_union = outer
                if arm.record and type(value) is dict:
                    readings.append(tree)
                    continue
                if readings:
                    break
                if any(_may_confuse(arm, other) for other in arms if other is not arm):
                    for fields in [tree] if arm.record else records_in(tree):
                        fields.is_tagged = fields.instance is not None
                return tree
            if readings:
                return _closest(readings)
        raise max(errors, key=lambda error: len(error.path))

    def _record(self, value: Any, plan: Plan, record: RecordClass, exact: bool) -> Fields:
        tree = Fields()
        if type(value) in (list, tuple) and record.is_array_like:
            order = [record.tag[0]] * (record.tag[0] != CLASS) + [x for _, x, _ in plan.fields]
            value = dict(zip(order, value, strict=False))
        if type(value) is Fields and type(record) is not Mapped:
            if value.record.origin is record.origin:
                vars(tree).update(vars(value))
            elif exact or self._in_union or not _converts(value.record, record):
                found = value.record.cls.__name__
                raise Unfit(f"a {found}, expected exactly a {record.cls.__name__}; use a union")
            else:
                tree.instance = value.instance
            exact = exact or type(value.record) is not RecordClass
        elif not isinstance(value, dict) or (type(record) is Model and not self.source):
            raise Unfit(f"a {type(value).__name__}, expected a {record.cls.__name__}")
        elif self.source:
            tree.packed = self.source.dicts.get(id(value))
            tree.unset = note_of(tree.packed or []) if type(record) is Model else None
        tree.record, tree.plan, (label, tag) = record, plan, record.tag
        if label in value:
            value = dict(value)
            if (found := value.pop(label)) != tag:
                raise Unfit(f"a {found!s:.40}, expected a {tag}")
        names, missing, unknown = record.match(value, is_new=not self.source)
        is_dict = not self.source and type(value) is not Fields
        outer, self._in_union = self._in_union, self._in_union and is_dict
        for field, part in zip(record.fields.values(), plan.parts, strict=True):
            try:
                if field.name in names:
                    item = value[names[field.name]]
                    if type(item) is not part.kind or part.kind not in LEAVES or part.limits:
                        item = self._field(item, part, field.convert, exact)
                    tree[field.stored] = item
                elif field in missing:
                    if not (field.default or record.hooks or self.is_lenient):
                        raise Unfit("missing, expected a stored value or a default")
                    tree.missing = [*tree.missing, (field, part)]
            except Unfit as error:
                raise error.inside(f".{field.name}") from None
        self._in_union = outer
        if record.is_open:
            tree |= self.fit({name: value[name] for name in unknown}, _ANY, exact)
        elif unknown:
            kept = self.source.kept(tree.packed) if self.source and tree.packed else value
            tree.unknown = {name: kept[name] for name in unknown}
        self.has_unknown |= bool(tree.unknown)
        if record.hooks or type(tree.instance) is not record.cls or record.derived(tree.instance):
            self.must_build = True
        return tree

    def _field(self, value: Any, plan: Plan, convert: Any, exact: bool) -> Any:
        convert = self.source and convert
        try:
            return self.fit(value, plan, exact or bool(convert))
        except Renamed:
            raise
        except Unfit as error:
            problem = error
        if convert:
            try:
                return Fitter().fit(flatten(convert(value), True), plan)
            except Exception as error:
                problem = Unfit(f"cannot convert {value!r:.40}: {error}")
        if self.is_lenient:
            return value
        raise problem

    def build(self, tree: Any) -> Any:
        """Return the value of a fitted tree, and add missing fields to the tree."""
        kind = type(tree)
        if kind not in _BRANCHES:
            return tree
        parts: dict[Any, Any] = {}
        try:
            for key, part in tree.items() if isinstance(tree, dict) else enumerate(tree):
                parts[key] = self.build(part) if type(part) in _BRANCHES else part
        except Unfit as error:
            raise error.inside(f".{key}" if kind is Fields else f"[{key!r:.40}]") from None
        if kind is Fields:
            return self._instance(tree, parts)
        return parts if kind is dict else getattr(tree, "make", kind)(parts.values())

    def _instance(self, tree: Fields, parts: dict[str, Any]) -> Any:
        record = tree.record
        values = {k: parts.pop(f.stored) for k, f in record.fields.items() if f.stored in parts}
        values |= parts
        absent = [(field, plan) for field, plan in tree.missing if field.stored not in tree]
        for field, _ in absent:
            if field.default:
                values[field.name] = field.default.make(values)
        is_new = not self.source and tree.instance is None  # a dict, written in place of a record
        free = record.fields if is_new else [field.name for field, _ in absent]
        written = tree.instance if record.origin in type(tree.instance).__mro__ else None
        instance = restore(record, values, free, self.validates, written)
        defaulted = [name for name in free if getattr(instance, name, None) is values.get(name)]
        record.mark_unset(instance, ",".join([tree.unset or "", *defaulted]))
        if is_new and type(record) is not Mapped:
            tree.missing, absent = (), [*zip(record.fields.values(), tree.plan.parts, strict=True)]
        final = record.values(instance) if absent else values
        for field, plan in absent:
            with suppress(Unfit):  # a default need not be storable
                tree[field.stored] = Fitter().fit(flatten(final[field.name], True), plan)
                self.has_generated |= not _is_literal(field.default, final[field.name])
        self.built.append((instance, tree))
        return instance


_BRANCHES = frozenset({Fields, Row, Wrapped, dict, *COLLECTIONS})


def _wrapped(tree: Any, plan: Plan) -> Wrapped:
    wrapped = Wrapped([tree])
    wrapped.make = lambda values: plan.make(*values)
    return wrapped


def _is_literal(default: Default | None, value: Any) -> bool:
    """Return whether every reader fills in `value`. A time or an id may be drawn at import."""
    if isinstance(value, date | UUID) or (type(value) is float and value != round(value, 4)):
        return False
    return bool(default and default.is_constant and default.make({}) == value)


def _converts(written: RecordClass, declared: RecordClass) -> bool:
    """Return whether a dataclass may stand for another class. A subclass would lose its methods."""
    return (
        type(written) is RecordClass
        and type(declared) is not Model
        and not issubclass(written.cls, declared.cls)
        and written.fields.keys() <= declared.fields.keys()
    )


def _closest(readings: list[Fields]) -> Fields:
    """Choose the class for a dict in a union. It may have been stored before the union existed."""
    distances = [len(each.missing) + len(each.unknown) for each in readings]
    best = [each for each, far in zip(readings, distances, strict=True) if far == min(distances)]
    if len(best) > 1 and any(type(each.record) is not Mapped for each in best):
        names = " and ".join(each.record.cls.__name__ for each in best)
        raise Renamed(f"fits {names} equally; store its class's name under {CLASS!r}")
    return best[0]


def _may_confuse(arm: Plan, other: Plan) -> bool:
    """Return whether the records of one alternative of a union might be read as another."""
    if other.record or (other.base or other).kind is dict:
        return bool(arm.record) or arm.kind not in COLLECTIONS
    if other.kind in COLLECTIONS:
        return not arm.record
    return other.kind not in LEAVES


def _parse(kind: Any, text: Any) -> Any:
    return kind(text) if type(text) is str and is_textual(kind) else text


def _convert(value: Any, kind: Any, plan: Plan) -> Any:
    try:
        limited = Annotated[kind, *plan.limits] if plan.limits else kind
        return msgspec.convert(value, limited, builtin_types=(bytes,), dec_hook=_parse)
    except (msgspec.ValidationError, TypeError, OverflowError) as error:
        raise Unfit(str(error)) from None
