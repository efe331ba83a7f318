"""Validate a stream of events and collect it into a history, within a memory limit."""

import warnings
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from sys import getsizeof
from typing import Any

import msgspec

from concur.errors import BadInput, InputWarning
from concur.histories.formats.base import Rules, Source, plain
from concur.histories.history import Event, History
from concur.histories.opaque import FileHistory

PEEK_EVENTS_MAX = 1_000_000
"""The most events that are read ahead to determine the meaning of times and pairs."""


def admitted(source: Source, events: Iterable[Event]) -> Iterator[Event]:
    """Yield the events, and raise BadInput at the first that violates the `Rules` of processes.

    If all events have the same time, their positions in the file become their times.
    """
    head, events = peeked(source, iter(events), lambda event, first: event.time != first.time)
    if head and head[-1].time == head[0].time and len({event.process for event in head}) > 1:
        events = _in_file_order(source, events, head[0].time)
    del head
    rules = Rules(source)
    for event in events:
        rules.admit(event)
        yield event


def _in_file_order(source: Source, events: Iterable[Event], time: int) -> Iterator[Event]:
    source.file_order = True
    source.note(f"every event has time {time}, so the order of the file decides", counted=False)
    for index, event in enumerate(events):
        if event.time != time:
            raise source.bad(f"expected time {time} as in the {index:,} events before")
        yield msgspec.structs.replace(event, time=index)


def peeked(
    source: Source, events: Iterator[Event], enough: Callable[[Event, Event], bool]
) -> tuple[list[Event], Iterator[Event]]:
    """Read ahead until `enough(event, first event)` holds, the file ends or a limit is reached.

    Returns the events read, and an iterator over all events that keeps `source.line` in step.
    """
    head: list[Event] = []
    held: deque[tuple[Event, int]] = deque()
    for event in fitting(events, PEEK_EVENTS_MAX):
        head.append(event)
        held.append((event, source.line))
        if enough(event, head[0]):
            break

    def again() -> Iterator[Event]:
        while held:
            event, source.line = held.popleft()
            yield event

    return head, chain(again(), events)


VALUES_BYTES_MAX = 2 << 30
"""The most memory that the keys, values and errors of one history may take."""


def whole(source: Source, events: Iterator[Event], model: str = "") -> History:
    """Return the history of all `events`, with an InputWarning for each note of the reader.

    Raises BadInput if it is too large.
    """
    history = history_of(fitting(events), model)
    if next(events, None) is not None:
        raise BadInput(
            plain(f"{source.name}: more than {VALUES_BYTES_MAX} bytes of values, expected less")
        )
    if not history:
        source.note("no operations", counted=False)
    for note in source.report():
        warnings.warn(note, InputWarning, stacklevel=3)
    return history


def fitting(events: Iterator[Event], events_max: int | None = None) -> Iterator[Event]:
    """Yield events up to and including the first that exceeds the memory limit, or `events_max`."""
    room = VALUES_BYTES_MAX
    for event in islice(events, events_max):
        yield event
        key, value = event.key, event.value
        room -= _bytes(key) if key.__class__ is tuple else key.__sizeof__()
        room -= _bytes(value) if value.__class__ is tuple else value.__sizeof__()
        if event.error is not None:
            room -= getsizeof(event.error)
        if room < 0:
            return


def _bytes(value: Any) -> int:
    own = getsizeof(value)
    return own + sum(map(_bytes, value)) if value.__class__ is tuple else own


def history_of(events: Iterable[Event], model: str = "") -> History:
    """Collect events, which must obey the `Rules` of processes, into a history."""
    history = FileHistory(model)
    open_: dict[int, int] = {}
    for event in events:
        process = event.process
        if event.type == "invoke":
            open_[process] = history.invoke(process, event.f, event.key, event.value, event.time)
        else:
            history.complete(open_.pop(process), event.type, event.value, event.time, event.error)
    return history
