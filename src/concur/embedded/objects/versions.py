"""Keep the fields that only one version of a record's class has, while two versions are in use.

An instance carries the stored fields that its class lacks in its `Note`. A new instance has none,
so it inherits them from the record that it replaces.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any
from uuid import UUID

from concur._codec.leaves import LEAVES, Unfit
from concur._codec.pairing import KEYS, Traits, pair
from concur._codec.records import record_class
from concur.embedded.objects.drafts import Draft, DraftDict, DraftList, DraftSet
from concur.embedded.objects.schema import Note, Schema
from concur.embedded.objects.stored import Record, StoredDict, StoredList, encode


def inherit(schema: Schema, value: Any, old: Any, given: Collection[int]) -> None:
    """Give the records in `value`, which replaces `old`, the fields that their writer did not know.

    `given` has the `id` of each record in the call's arguments. `value` must be storable.
    """
    if type(value) in LEAVES:
        return
    if record := record_class(value.__class__):
        note = schema.notes.get(id(value), Note(value))
        if note.node and id(value) not in given:  # a stored record keeps its own, wherever it goes
            old = note.node
        elif type(old) is Record and old.kind == type(value).__name__:
            _inherit_fields(schema, note, old)
        before = dict(old.fields) if type(old) is Record else {}
        pairs: Any = [(getattr(value, k), before.get(f.stored)) for k, f in record.fields.items()]
    else:
        pairs = _replacements(schema, value, old)
    for item, replaced in pairs:
        inherit(schema, item, replaced, given)


def _inherit_fields(schema: Schema, note: Note, old: Record) -> None:
    value, before = note.instance, dict(old.fields)
    record, now = schema.record(old.kind), schema.freeze(value)
    if _identity(now) != _identity(old) and (before.keys() & KEYS or note.carried):
        return
    for field, (name, each) in zip(record.fields.values(), now.fields, strict=False):
        was_sent = note.node and name in dict(note.node.fields) and name not in note.carried
        if not was_sent and note.filled.get(name) == encode(each):
            kept = schema.open(before[name], schema.fields[old.kind][name], 0)
            record.set_field(value, field.name, kept)
    if not record.is_open:
        chosen = {k: x for k, x in note.unknown.items() if k not in note.carried}
        unknown = {**note.unknown, **dict(old.fields[len(record.fields) :]), **chosen}
        schema.notes[id(value)] = note._replace(unknown=unknown)


def _identity(node: Any) -> Any:
    """Return what tells a record from others: one of `KEYS`, or a first field that is a name."""
    fields = dict(node.fields) if type(node) is Record else {}
    first = next(iter(fields.values()), None)
    return next(
        (fields[k] for k in KEYS if k in fields), first if type(first) in (str, UUID) else None
    )


def _replacements(schema: Schema, value: Any, old: Any) -> list[tuple[Any, Any]]:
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
        start, end = value._node.start, value._node.start + len(value)
        if value._node is old:  # only assigned by index
            moved = {id(schema.notes.get(id(x), Note(x)).node) for x in value._live.values()}
            places = [(x, old.items[at]) for at, x in value._live.items()]
            return [(x, None if id(was) in moved else was) for x, was in places]
        left = {*value._live, *range(old.start, start), *range(end, old.start + len(old.items))}
        return _paired(schema, [*value._live.values()], map(old.items.get, sorted(left)), False)
    if type(value) is DraftSet and schema.wider:
        members = [
            key
            for number, (was, key) in value._keys.items()
            if number == id(key) and value._entry(was)
        ]
        return _paired(schema, members, value._removed, False)
    if type(value) is type(old) is tuple and len({*map(type, value)}) > 1:
        return list(zip(value, old, strict=False))
    if isinstance(value, list | tuple):
        return _paired(schema, list(value), old if type(old) in (tuple, StoredList) else (), True)
    return []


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
        return Traits(encode(node), encode(own), _identity(node))

    def has_more(node: Record) -> bool:
        is_wider = len(node.fields) > len(schema.fields[node.kind])
        return is_wider or any(encode(x) != filled[k] for k, x in node.fields if k in filled)

    try:
        found = pair([traits(schema.freeze(x.instance)) for x in news], [*map(traits, olds)])
    except Unfit:
        if is_whole and sum(map(has_more, olds)) > sum(bool(x.unknown or x.carried) for x in news):
            raise
        found = {}
    replaced = {id(news[at].instance): olds[was] for at, was in found.items()}
    return [(each, replaced.get(id(each))) for each in items]


def settle_defaults(schema: Schema, upcoming: Schema, result: Any) -> bool:
    """Give the records in `result` the next version's fields whose defaults vary, such as an id.

    Otherwise each reader would draw its own. Returns whether any record lacked one.
    """
    lacked = False
    for value in _records_in(result):
        note = schema.notes.get(id(value), Note(value))
        if names := varying_fields(upcoming, value.__class__) - note.unknown.keys():
            with suppress(Unfit):  # the caller reports that the versions do not match
                after = Schema.like(upcoming, extended=True, notes=schema.notes).freeze(value)
                added = {name: each for name, each in after.fields if name in names}
                schema.notes[id(value)] = note._replace(unknown={**note.unknown, **added})
                lacked = True
    return lacked


@lru_cache(1024)
def varying_fields(upcoming: Schema, kind: type) -> set[str]:
    """Return the fields that the next version adds to the class `kind` with a default factory."""
    old, new = record_class(kind), record_class(upcoming.classes.get(kind.__name__))
    if not old or not new:
        return set()
    varying = {f.stored for f in new.fields.values() if f.default and not f.default.is_constant}
    return varying - {f.stored for f in old.fields.values()}


def _records_in(value: Any) -> Iterator[Any]:
    for each in (todo := [value]):
        if record := record_class(each.__class__):
            yield each
            todo += record.values(each).values()
        elif isinstance(each, list | tuple | set | dict):
            todo.extend(each.items() if isinstance(each, dict) else each)
