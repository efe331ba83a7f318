"""Pack a typed value in one pass, if it has exactly its declared types. No rule applies then."""

from types import UnionType
from typing import Any

from concur._codec.leaves import LEAVES, SCALARS
from concur._codec.packing import DICT, TAGS, Packer
from concur._codec.plans import Plan
from concur._codec.records import CLASS, Model
from concur._codec.restoring import check_derived, restore
from concur._codec.trees import flatten, has_origin

LEVELS_MAX = 16
_BARE = SCALARS - {int}


def pack_exact(value: Any, plan: Plan, packer: Packer, levels: int = LEVELS_MAX) -> Any:
    """Return what fitting and packing `value` would, or raise LookupError if that takes rules."""
    kind = type(value)
    if plan.kind is UnionType and plan.is_optional:
        plan = plan.parts[plan.parts[0].kind is not kind]
    if kind is not plan.kind or plan.limits or plan.is_row or not levels:
        raise LookupError
    levels -= 1
    if record := plan.record:
        if record.is_open or record.tag[0] != CLASS:
            raise LookupError
        packed: list[Any] = [DICT]
        for name, stored, part in plan.fields:
            item = getattr(value, name)
            if (
                (cls := type(item)) is not part.kind
                or part.limits
                or not (cls in _BARE or (cls is int and item.bit_length() < 64))
            ):
                item = pack_exact(item, part, packer, levels)
            packed += stored, item
        if has_origin(value, getattr(value, plan.fields[0][0])):
            raise LookupError
        if record.hooks or record.derived(value):
            values = record.values(value)
            if not LEAVES.issuperset(map(type, values.values())):  # hooks need their own copy
                raise LookupError
            check_derived(record, value, restore(record, values, (), type(record) is not Model))
        return packed
    if kind is list or kind is tuple:
        part = plan.parts[0]
        if part.kind in SCALARS and not part.limits and {*map(type, value)} <= {part.kind}:
            return packer.pack(value)
        return [TAGS[kind], *[pack_exact(item, part, packer, levels) for item in value]]
    if kind is dict and not plan.parts[0].has_records:
        pairs = [pair for item in value.items() for pair in zip(item, plan.parts, strict=True)]
        return [DICT, *[pack_exact(item, part, packer, levels) for item, part in pairs]]
    if kind is dict or kind in TAGS:
        raise LookupError
    return packer.pack(flatten(value, False))
