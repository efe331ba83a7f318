"""Keep the fields that only one version of a record's class has, while two versions are in use.

An instance carries the stored fields that its class lacks in its `Note`. A new instance has none,
so it inherits them from its source (`copies`), or from the record that it replaces.
"""

from collections.abc import Iterable
from itertools import zip_longest
from typing import Any

from concur._codec.leaves import LEAVES, Unfit
from concur._codec.pairing import KEYS, Traits, pair
from concur._codec.records import record_class
from concur.embedded.objects.copies import Sources, identity
from concur.embedded.objects.drafts import Draft, DraftDict, DraftList, DraftSet
from concur.embedded.objects.schema import Note, Schema
from concur.embedded.objects.stored import (
    FROZENSET,
    Record,
    StoredDict,
    StoredList,
    bare,
    encode,
    is_unset,
)


def inherit(schema: Schema, value: Any, old: Any, sources: Sources) -> None:
    """Give the records in `value`, which replaces `old`, the fields that the method does not know.

    Those that only its caller does not know go to `Schema.completions`. `value` must be storable.
    """
    if type(value) in LEAVES:
        return
    old = old.fields[0][1] if is_unset(old) else old
    if record := record_class(value.__class__):
        note = schema.notes.get(id(value), Note(value))
        old = old if _continues(schema, note, old) else None
        if not note.node and (source := sources.find(value, old)):
            note = schema.notes[id(value)] = source._replace(instance=value, derived={})
        if note.node and id(note.node) not in sources.given:
            old = note.node  # a stored record keeps its own, wherever it goes
        elif old:
            _inherit_fields(schema, note, old)
        before = dict(old.fields) if old else {}
        pairs: Any = [(getattr(value, k), before.get(f.stored)) for k, f in record.fields.items()]
    else:
        pairs = _keys(schema, value, old) + replacements(schema, value, old)
    for item, replaced in pairs:
        inherit(schema, item, replaced, sources)


def _continues(schema: Schema, note: Note, old: Any) -> bool:
    """Return whether a record is a later state of `old`, whose place it takes."""
    if type(old) is not Record or old.kind != type(note.instance).__name__:
        return False
    if old is note.node or not (dict(old.fields).keys() & KEYS or note.carried):
        return True
    return bool(_identity(schema.freeze(note.instance)) == _identity(old))


def _inherit_fields(schema: Schema, note: Note, old: Record) -> None:
    record, sent = schema.record(old.kind), dict(note.node.fields if note.node else ())
    for name, kept in old.fields:
        is_filled = name in note.filled and (name not in sent or name in note.carried)
        if is_filled and encode(bare(kept)) != note.filled[name]:
            first = schema.completions.setdefault(id(note.node), {}).setdefault(name, kept)
            if encode(first) != encode(kept):
                raise Unfit(f"a {old.kind} without {name} replaces two that differ in it")
    if not record.is_open:
        chosen = {k: x for k, x in note.unknown.items() if k not in note.carried}
        unknown = {**note.unknown, **dict(old.fields[len(record.fields) :]), **chosen}
        schema.notes[id(note.instance)] = note._replace(unknown=unknown)


def _identity(node: Record) -> Any:
    return identity(dict(bare(node.fields)))


def _keys(schema: Schema, value: Any, old: Any) -> list[tuple[Any, Any]]:
    """Like `replacements`, for the keys of a dict and the members of a set."""
    if isinstance(value, DraftDict | DraftSet) and value._base is old is not None:
        return _paired(schema, value._live_keys(), value._removed, False)
    if not isinstance(value, dict | set | frozenset):
        return []
    if type(old) is Record and old.kind == FROZENSET:
        return _paired(schema, [*value], old.fields[0][1], False)
    return _paired(schema, [*value], old.entries if type(old) is StoredDict else (), False)


def replacements(schema: Schema, value: Any, old: Any) -> list[tuple[Any, Any]]:
    """Return the items of a container that a call has had, each with the one that it replaces."""
    if isinstance(value, Draft) and value._base is not None:
        old = value._base
    if isinstance(value, dict):
        items = (
            value._live if type(value) is DraftDict else {schema.freeze(k): value[k] for k in value}
        )
        entries: Any = old.entries if type(old) is StoredDict else {}
        return [(x, entries[k].value if k in entries else None) for k, x in items.items()]
    if type(value) is DraftList and value._base is not None:
        if value._node is old:  # only assigned by index
            moved = {id(schema.notes.get(id(x), Note(x)).node) for x in value._live.values()}
            places = [(x, old.items[at]) for at, x in value._live.items()]
            return [(x, None if id(was) in moved else was) for x, was in places]
        return _paired(schema, [*value._live.values()], displaced(value, old), False)
    if type(value) is type(old) is tuple and len({*map(type, value)}) > 1:
        return list(zip_longest(value, old))
    if isinstance(value, list | tuple):
        return _paired(schema, list(value), displaced(value, old), True)
    return []


def displaced(value: Any, old: Any) -> list[Any]:
    """Return the stored items that the list or tuple `value` may have moved or dropped."""
    if type(value) is not DraftList or value._base is None:
        return list(old) if type(old) in (tuple, StoredList) else []
    old, start, end = value._base, value._node.start, value._node.start + len(value)
    left = {*value._live, *range(old.start, start), *range(end, old.start + len(old.items))}
    return [old.items[at] for at in sorted(left) if at in old.items]


def _paired(
    schema: Schema, items: list[Any], stored: Iterable[Any], is_whole: bool
) -> list[tuple[Any, Any]]:
    """Pair items as typed writes do. Raises Unfit if that takes a guess, and the list `is_whole`.

    Otherwise the method has added and removed items one by one, so an unpaired one is new.
    """
    notes = [schema.notes.get(id(each), Note(each)) for each in items]
    known = {id(note.node) for note in notes}
    records = [each for each in stored if type(each) is Record and each.kind in schema.fields]
    olds, kept = [each for each in records if id(each) not in known], set(map(id, records))
    news = [x for x in notes if id(x.node) not in kept and record_class(x.instance.__class__)]
    filled = {name: data for note in news for name, data in note.filled.items()}

    def traits(node: Record) -> Traits:
        own = tuple(x for x in node.fields[: len(schema.fields[node.kind])] if x[0] not in filled)
        return Traits(encode(node), encode(bare(own)), _identity(node))

    def has_more(node: Record) -> bool:
        is_wider = len(node.fields) > len(schema.fields[node.kind])
        return is_wider or any(encode(x) != filled[k] for k, x in bare(node.fields) if k in filled)

    try:
        found = pair([traits(schema.freeze(x.instance)) for x in news], [*map(traits, olds)])
    except Unfit:
        if is_whole and sum(map(has_more, olds)) > sum(bool(x.unknown or x.carried) for x in news):
            raise
        found = {}
    replaced = {id(news[at].instance): olds[was] for at, was in found.items()}
    return [(each, replaced.get(id(each))) for each in items]
