"""Keep the stored keys that a TypedDict does not declare when a method assigns a new dict."""

from collections.abc import Iterator
from typing import Any

from concur._codec.leaves import LEAVES, Unfit
from concur._codec.pairing import KEYS, Traits, pair
from concur._codec.records import record_class
from concur.embedded.objects.copies import identity
from concur.embedded.objects.drafts import Draft, DraftDict
from concur.embedded.objects.schema import Schema
from concur.embedded.objects.shapes import ANY, Shape
from concur.embedded.objects.stored import Record, StoredDict, encode, is_unset
from concur.embedded.objects.versions import displaced, replacements


def inherit(schema: Schema, value: Any, old: Any, shape: Shape, given: set[int]) -> None:
    """Fill `Schema.kept_keys` for the dicts in `value`, which fits `shape` and replaces `old`.

    `given` has the `id` of the node of each record among the call's arguments.
    """
    if type(value) in LEAVES:
        return
    old = old.fields[0][1] if is_unset(old) else old
    if id(value) in schema.thawed:  # like a draft, it has its own keys wherever it goes
        old = schema.thawed[id(value)][1]
    elif type(value) is dict and (declared := _values(shape).by_key) is not None:
        before = _items(old)
        if (key := next((k for k in KEYS if k in value and k in before), None)) is not None:
            before = before if schema.freeze(value[key]) == before[key] else {}
        kept = {k: x for k, x in before.items() if k not in declared and k not in value}
        if schema.kept_keys.setdefault(id(value), kept) != kept:
            raise Unfit("one dict replaces two whose undeclared keys differ; assign a copy to each")
    for part in _parts(schema, value, old, shape, given):
        inherit(schema, *part, given)


def _parts(
    schema: Schema, value: Any, old: Any, shape: Shape, given: set[int]
) -> Iterator[tuple[Any, Any, Shape]]:
    """Yield the parts of `value` that the call has had, what each replaces, and its shape."""
    if record := record_class(value.__class__):
        note, shapes = schema.notes.get(id(value)), schema.fields[type(value).__name__]
        if note and note.node and (old is None or id(note.node) not in given):
            old = note.node  # a stored record keeps its own, wherever it goes
        before = dict(old.fields) if type(old) is Record else {}
        for name, field in record.fields.items():
            yield getattr(value, name), before.get(field.stored), shapes.get(field.stored, ANY)
    elif isinstance(value, dict):
        keys = value._live if type(value) is DraftDict else value
        for key, (item, was) in zip(keys, replacements(schema, value, old), strict=True):
            yield item, was, _values(shape).at(key)
    elif type(value) is type(old) is tuple and shape.items(tuple) is None:
        yield from zip(value, old, shape.of_tuple(len(value)) or (), strict=False)
    elif isinstance(value, list | tuple):
        each, pairs = (shape.items(value.__class__) or (ANY,))[0], replacements(schema, value, old)
        if (declared := _values(each).by_key) and (stored := displaced(value, old)):
            try:
                pairs = _paired(schema, pairs, stored, declared)
            except Unfit:  # an item that a method adds to a stored list is new, as a record is
                if not isinstance(value, Draft) or value._base is None:
                    raise
        yield from ((item, was, each) for item, was in pairs)


def _paired(schema: Schema, pairs: list[Any], stored: list[Any], declared: Any) -> list[Any]:
    """Pair a list's new dicts as typed writes do, except those that were assigned by index."""

    def traits(node: StoredDict) -> Traits:
        own = {key: node.entries[key].value for key in declared if key in node.entries}
        return Traits(encode(node), encode(tuple(own.items())), identity(own))

    moved = {id(item._base) for item, _ in pairs if isinstance(item, Draft)}
    moved |= {id(schema.thawed[id(item)][1]) for item, _ in pairs if id(item) in schema.thawed}
    pairs = [(item, None if id(was) in moved else was) for item, was in pairs]
    olds = [each for each in stored if _items(each) and id(each) not in moved]
    news = [x for x, was in pairs if type(x) is dict and was is None and id(x) not in schema.thawed]
    try:
        found = pair([traits(schema.freeze(each)) for each in news], [*map(traits, olds)])
    except Unfit:
        extra = {key for each in olds for key in each.entries if key not in declared}
        if any(extra - each.keys() for each in news):
            raise
        return pairs
    replaced = {id(news[at]): olds[was] for at, was in found.items()}
    return [(item, replaced.get(id(item), was)) for item, was in pairs]


def _values(shape: Shape) -> Shape:
    return (shape.items(dict) or (ANY, ANY))[1]


def _items(node: Any) -> dict[Any, Any]:
    is_dict = type(node) is StoredDict and not node.is_set
    return {entry.key: entry.value for entry in node.walk()} if is_dict else {}
