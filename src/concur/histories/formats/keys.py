"""Split `[key value]` pairs, as `jepsen.independent` writes them, into a key and a value.

A file does not declare whether its pairs are keyed. Unless `Source.keyed` is set, the first
conclusive invocation decides:

* An invocation whose value is not a pair means that pairs are plain values.
* A read with a pair means that they are keyed, since a read takes no argument. So does a
  compare-and-set with `[key [old new]]` or `[key old new]`, or a transaction with `[key steps]`.

If no invocation is conclusive, all of them have pairs, which are read as keyed. The guess is
reported.
"""

from collections.abc import Iterator
from typing import Any

from msgspec.structs import force_setattr

from concur.histories.formats.base import Source
from concur.histories.formats.members import TAKES_VALUE, needs_value
from concur.histories.formats.reading import peeked
from concur.histories.formats.values import short_json
from concur.histories.history import Event

AS_KEYS = "pairs are read as [key value]; --no-keyed reads them as values"
AS_VALUES = "pairs are read as values, since not every invocation has one"


def guess_keys(source: Source, events: Iterator[Event]) -> Iterator[Event]:
    """Return the events, with keys if their pairs have them. Reads ahead; raises BadInput."""
    if source.keyed is None:
        head, events = peeked(source, events, lambda event, _: _is_conclusive(source, event))
        calls = [event for event in head if event.type == "invoke"]
        if source.keyed is None and calls:
            source.keyed = _split(calls[-1]) is not None
            if source.keyed:
                source.note(AS_KEYS, counted=False)
            elif len(calls) > 1:
                source.note(AS_VALUES, counted=False)
    return split_keys(source, events) if source.keyed else events


def _is_conclusive(source: Source, event: Event) -> bool:
    if event.type != "invoke":
        return False
    pair = _split(event)
    if source.keyed is not None or pair is None or event.f not in TAKES_VALUE:
        return True
    if event.f == "cas":  # [nil [1 2]] and [[1 2] [3 4]] could be old and new
        return pair[0] is not None and type(pair[0]) is not tuple
    return event.f == "txn"


def _split(event: Event) -> tuple[Any, Any] | None:
    """Return key and value; None if the value does not have that shape."""
    value = event.value
    if type(value) is not tuple:
        return None
    if event.f == "cas" and len(value) == 3:
        return value[0], value[1:]
    if len(value) != 2:
        return None
    key, rest = value
    if all(map(_is_step, value)):
        return None  # a transaction of two steps, as in Jepsen's long-fork test or an `:init`
    if event.f == "cas" and event.type == "invoke":
        return value if type(rest) is tuple and len(rest) == 2 else None
    if event.f == "txn":
        steps = type(rest) is tuple and all(type(s) is tuple and len(s) == 3 for s in rest)
        if not steps:
            return None
        # A transaction names its own registers, so the outer key becomes part of their names.
        return None, tuple((_bare(f), (key, name), of) for f, name, of in rest)
    return value


def _is_step(part: Any) -> bool:
    return type(part) is tuple and len(part) == 3 and _bare(part[0]) in ("r", "w", "append")


def _bare(name: Any) -> Any:
    return name.removeprefix(":") if type(name) is str else name


def split_keys(source: Source, events: Iterator[Event]) -> Iterator[Event]:
    """Yield the events with their pairs split. Raises BadInput if a required pair is missing."""
    for event in events:
        if event.key is not None:
            raise source.bad(
                f"expected [key value] and no other key, found {short_json(event.key)}"
            )
        pair = _split(event)
        if pair is not None:
            force_setattr(event, "key", pair[0])  # only the reader has seen it; a copy is slower
            force_setattr(event, "value", pair[1])
            yield event
        elif event.type in ("fail", "info") or (
            event.type == "ok" and event.value is None and not needs_value("ok", event.f)
        ):
            yield event
        else:
            raise source.bad(
                f"expected [key value] as in the events before, found {short_json(event.value)}; "
                "--no-keyed reads pairs as values"
            )
