"""Keep code from running on state that is stored under names which the code does not have.

An edit under a pinned fingerprint may rename a field or reorder a dataclass. Lookups would then
miss what is stored. An object therefore records the *layout* of the code that last changed it. If
other code lacks one of those names, the state is searched for it.
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from concur.embedded.objects.classes import Code
from concur.embedded.objects.state import Instance
from concur.embedded.objects.stored import Member, Record, StoredDict, StoredList
from concur.values import Map

FIELD = ""
"""The field of an `Instance` that holds its layout."""


@lru_cache(256)
def layout_of(code: Code) -> tuple[str, ...]:
    """Return a description of each field, dataclass and enum member that `code` can store."""
    names = [f"the field {name}" for name in code.fields]
    for name, kind in code.schema.classes.items():
        if name in code.schema.fields:
            names.append(_dataclass(name, [*code.schema.fields[name]]))
        else:
            names += [f"the member {name}.{each.name}" for each in kind.__members__.values()]
    return tuple(sorted(set(names)))


def adapted(instance: Instance, code: Code) -> tuple[Instance, str]:
    """Return `instance` with every field of `code` and its layout, and "".

    If `code` lacks a name that the state uses, return the state as it is, and that name.
    """
    fields = dict(instance.fields.items())
    recorded, layout = fields.pop(FIELD, None), layout_of(code)
    if recorded is None or not set(recorded) <= set(layout):
        used = {f"the field {name}" for name in fields}.union(*map(_names_in, fields.values()))
        if lost := used - set(layout):
            fields[FIELD] = tuple(sorted(used)) if recorded is None else recorded
            return Instance(instance.release, Map(fields)), min(lost)
    return Instance(instance.release, Map(code.defaults | fields | {FIELD: layout})), ""


def _dataclass(name: str, fields: list[str]) -> str:
    return f"the dataclass {name}({', '.join(fields)})"


def _names_in(value: Any) -> Iterator[str]:
    todo = [value]
    while todo:
        kind = type(value := todo.pop())
        if kind is Member:
            yield f"the member {value.kind}.{value.name}"
        elif kind is Record:
            yield _dataclass(value.kind, [name for name, _ in value.fields])
            todo += [each for _, each in value.fields]
        elif kind is StoredDict:
            todo += [each for entry in value.walk() for each in (entry.key, entry.value)]
        elif kind is tuple or kind is StoredList:
            todo += value
