"""Find the record that a new instance is a copy of, so that it keeps the fields that it lacks.

Python does not tell where `dataclasses.replace`, `deepcopy` or `model_copy` took an instance from.
But they pass the very objects in its fields on, whereas each read decodes its own.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Enum
from functools import cached_property
from typing import Any, NamedTuple
from uuid import UUID

from concur._codec.leaves import Unfit
from concur._codec.pairing import KEYS
from concur._codec.records import record_class
from concur.embedded.objects.drafts import Draft, DraftDict, DraftSet
from concur.embedded.objects.schema import Note, Schema
from concur.embedded.objects.stored import Record, encode


def identity(fields: Mapping[str, Any]) -> Any:
    """Return what tells a record from others: one of `KEYS`, or a first field that is a name."""
    first = next(iter(fields.values()), None)
    name = first if type(first) in (str, UUID) else None
    return next((fields[key] for key in KEYS if key in fields), name)


def fields_of(value: Any) -> dict[str, Any]:
    """Return the fields of a record by name."""
    return record_class(type(value)).values(value)  # type: ignore[union-attr,arg-type]


def traces(value: Any) -> set[int]:
    """Return the `id` of each field of a record, except for objects that Python shares anyway."""
    return {id(each) for each in fields_of(value).values() if not _is_shared(each)}


def _is_shared(value: Any) -> bool:
    if isinstance(value, str | bytes | tuple) and len(value) < 2:
        return True
    return isinstance(value, Enum | None) or (isinstance(value, int) and -5 <= value <= 256)


class Likeness(NamedTuple):
    """Whether two records have one `identity`, and how many `traces` and fields they share."""

    has_identity: bool
    traces: int
    equal: int
    different: int

    @classmethod
    def of(cls, value: Any, source: Any) -> "Likeness":
        own, other = fields_of(value), fields_of(source)
        equal = sum(x is other.get(k) or x == other.get(k) for k, x in own.items())
        has_identity = identity(own) is identity(other) is not None
        return cls(has_identity, len(traces(value) & traces(source)), equal, len(own) - equal)

    @property
    def is_copy(self) -> bool:
        if self.traces:
            return self.has_identity or self.different <= 1
        return self.has_identity and not self.different


class Sources:
    """The records that a call has read. `given` are the nodes of its arguments, by `id`."""

    def __init__(self, schema: Schema, given: Collection[int], state: Any) -> None:
        notes = self._notes = schema.notes
        self.given, self._state = given, state
        self._kinds = {type(note.instance) for note in notes.values() if note.filled}
        self._kinds |= {kind for name, kind in schema.classes.items() if name in schema.wider}
        self._read = [x for x in notes.values() if type(x.instance) in self._kinds]
        self._index: dict[int, list[Note]] = defaultdict(list)
        for note in self._read:
            for trace in self._keys(note.instance):
                self._index[trace].append(note)

    def _keys(self, value: Any) -> set[int]:
        return {*traces(value), id(identity(fields_of(value)))} - {id(None)}

    @cached_property
    def _dropped(self) -> dict[int, Note]:
        """The arguments that the call has not stored, and the records that it has removed."""
        held = records_in(self._state, unread=False)
        kept = {id(self._notes.get(id(each), Note(each)).node) for each in held}
        return {id(note.node): note for note in self._read if id(note.node) not in kept}

    @cached_property
    def _untraceable(self) -> list[Note]:
        """The dropped records whose copies may share neither a trace nor an identity with them."""
        return [
            note
            for node, note in self._dropped.items()
            if node in self.given or (note.unknown and not self._keys(note.instance))
        ]

    def find(self, value: Any, replaced: Record | None) -> Note | None:
        """Return the source of the new instance `value`. Raises Unfit rather than lose a field."""
        if type(value) not in self._kinds:
            return None
        related = [note for key in self._keys(value) for note in self._index.get(key, ())]
        ranked = self._ranked(value, related, replaced)
        ranked = ranked or self._ranked(value, self._untraceable, replaced)
        if ranked:
            best = ranked[max(ranked)]
            if len({_chosen(note) for note in best} - {()}) <= 1:
                return max(best, key=lambda note: (_chosen(note), id(note.node) in self.given))
        elif replaced or not any(
            id(note.node) in self._dropped and _may_be_edit(value, note)
            for note in related + self._untraceable
        ):
            return None
        raise Unfit(
            f"cannot tell whether a new {type(value).__name__} is a copy of one with fields that "
            "the running version lacks; call upgrade() first"
        )

    def _ranked(
        self, value: Any, notes: Iterable[Note], replaced: Record | None
    ) -> dict[Likeness, list[Note]]:
        ranked = defaultdict(list)
        for note in (each for each in notes if type(each.instance) is type(value)):
            like, is_dropped = Likeness.of(value, note.instance), id(note.node) in self._dropped
            if is_dropped and id(note.node) in self.given:
                is_source = like.equal > 0
            elif replaced and not like.has_identity:  # one value of another record is not enough
                is_source = note.node is replaced or (like.is_copy and not like.different)
            else:
                is_moved = is_dropped and (like.has_identity or not like.different)
                is_source = like.is_copy or is_moved
            if is_source:
                ranked[like].append(note)
        return ranked


def _may_be_edit(value: Any, note: Note) -> bool:
    """Return whether `value` has something of a removed record with unknown fields."""
    if type(note.instance) is not type(value) or not note.unknown:
        return False
    like = Likeness.of(value, note.instance)
    return like.traces > 0 or (identity(fields_of(value)) is None and like.equal >= like.different)


def _chosen(note: Note) -> tuple[Any, ...]:
    return tuple(sorted((k, encode(x)) for k, x in note.unknown.items() if k not in note.carried))


def records_in(value: Any, unread: bool = True) -> Iterator[Any]:
    """Yield the records in a storable value; without `unread`, only those that a call has had."""
    for each in (todo := [value]):
        if record := record_class(each.__class__):
            yield each
            todo += record.values(each).values()
        elif isinstance(each, Draft) and not unread:
            todo += each._live.values()
            todo += each._live_keys() if isinstance(each, DraftDict | DraftSet) else ()
        elif isinstance(each, list | tuple | set | frozenset | dict):
            todo.extend(each.items() if isinstance(each, dict) else each)
