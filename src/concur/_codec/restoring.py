"""Restore a record: its fields are as stored, and its other attributes are derived from those.

Hooks such as `__post_init__` run, and their changes to the fields are undone. If there were any,
what the hooks derived may rest on them, so they run again on a stand-in whose fields never change.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import lru_cache
from operator import is_
from typing import Any

from concur._codec.leaves import LEAVES, Unfit
from concur._codec.records import Model, RecordClass, record_class

READS_MAX = 10_000
"""Ends a hook that loops until a field of the stand-in changes."""


def restore(
    record: RecordClass, values: Mapping[str, Any], free: Collection[str] = (), strict: bool = False
) -> Any:
    """Return an instance with the fields `values`, of which hooks may change those in `free`.

    If a hook raises, the instance keeps what was derived until then; `strict` raises Unfit instead.
    """
    instance = record.new(values)
    if not record.hooks:
        return instance
    saved = _Saved(instance, {k: v for k, v in values.items() if k not in free})
    for hook in record.hooks:
        try:
            hook(instance)
        except Exception as error:
            if strict:
                raise Unfit(f"{record.cls.__name__} rejects its fields: {error}") from None
    if saved.undo() and record.derived(instance):
        with suppress(Exception):
            _derive_again(record, instance, saved)
        saved.undo()
    return instance


def check_derived(record: RecordClass, written: Any, restored: Any) -> None:
    """Raise Unfit if `written` has state outside its fields that matters, and `restored` lacks."""
    derived = record.derived(restored)
    for name, value in record.derived(written).items():
        if type(value) in LEAVES and name in derived and derived[name] == value:
            continue
        if record.init_vars:
            is_lost = not hasattr(restored, name) or (
                type(value).__eq__ is not object.__eq__ and getattr(restored, name) != value
            )
        elif type(record) is Model:
            is_lost = name not in derived or derived[name] != value
        else:  # it matters if the class's own `==` looks at it
            twin = record.new(record.values(written))
            for other, each in (record.derived(written) | {name: derived.get(name)}).items():
                if other != name or name in derived:
                    record.set_attribute(twin, other, each)
            is_lost = twin != written
            record.set_attribute(twin, name, value)
            is_lost = is_lost and twin == written
        if is_lost:
            problem = Unfit("not a field, and reading would not restore it; make it a field")
            raise problem.inside(f".{name}")


class _Saved:
    """The contents of every mutable part of an instance's `fields`."""

    def __init__(self, instance: Any, fields: dict[str, Any]) -> None:
        self._parts: list[tuple[Any, Any]] = [(instance, fields)]
        for value in (todo := list(fields.values())):
            if (kind := type(value)) in LEAVES:
                continue
            if kind is tuple or kind is frozenset:
                todo += value
            elif (record := record_class(kind)) or kind in (list, dict, set):
                contents = record.values(value) if record else value.copy()
                self._parts.append((value, contents))
                todo += contents.values() if type(contents) is dict else contents

    def undo(self) -> bool:
        """Put the contents back in place, and return whether any had changed."""
        changed = False
        for part, contents in self._parts:
            if record := record_class(type(part)):
                for name, value in contents.items():
                    if getattr(part, name, self) is not value:
                        record.set_field(part, name, value)
                        changed = True
            elif len(part) != len(contents) or not all(map(is_, _items(part), _items(contents))):
                part.clear()
                (part.extend if type(part) is list else part.update)(contents)
                changed = True
        return changed


def _items(container: Any) -> Any:
    if type(container) is set:
        return sorted(container, key=id)
    return (*container, *container.values()) if type(container) is dict else container


def _derive_again(record: RecordClass, instance: Any, saved: _Saved) -> None:
    reads = iter(range(READS_MAX))

    def read(name: str) -> Any:
        next(reads)
        saved.undo()
        return getattr(instance, name)

    stand_in = object.__new__(_stand_in_class(record))
    state = vars(stand_in)
    state.update(__read__=read, __pydantic_fields_set__=set(), __pydantic_extra__=None)
    own = set(state)
    try:
        for hook in record.hooks:
            hook(stand_in)
    finally:
        state["__read__"] = instance.__getattribute__  # a derived closure may hold the stand-in
    for name in state.keys() - own:
        record.set_attribute(instance, name, state[name])


@lru_cache(256)
def _stand_in_class(record: RecordClass) -> type:
    """Return a copy of a class. A subclass would show in the registries of the user's program."""

    def fixed(name: str) -> property:
        return property(lambda self: self.__read__(name), lambda self, value: None)

    members = {
        name: member
        for base in reversed(record.cls.__mro__)
        for name, member in vars(base).items()
        if name != "__slots__" and not hasattr(member, "__objclass__")  # bound to the C layout
    }
    members |= {name: fixed(name) for name in record.fields}
    return type(record.cls.__name__, (), members | {"__class__": record.cls})
