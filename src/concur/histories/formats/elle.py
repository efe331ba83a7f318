"""Accept the short forms of transactional histories that Elle accepts.

* Setup operations, such as `:init`, are skipped, and counted by name.
* A history of completions alone gets its invocations. It has sessions, but no times.
* In a history without `:process`, completions cannot be paired with certainty, so it has neither
  sessions nor times. Each transaction gets a negative process number of its own.
"""

import re
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from concur.histories.formats.base import Source
from concur.histories.formats.members import NO_PROCESS
from concur.histories.formats.reading import peeked
from concur.histories.history import Event
from concur.histories.transactions.levels import UNTIMED_FIRST_NS, UNTIMED_NS
from concur.histories.transactions.transaction import KINDS, READ

SETUP = re.compile(r"init|set-?up|tear-?down|clean-?up|create-|drop-|await")
"""Matches the start of the names of setup operations. Other unknown operations are errors."""


def as_transactions(source: Source, events: Iterator[Event]) -> Iterator[Event]:
    """Yield a history of transactions in its full form, and any other history unchanged."""
    head, events = peeked(source, events, lambda event, _: not _is_setup(event))
    if not head or head[-1].f != "txn":
        yield from events
        return
    first, events = head[-1], _without_setup(source, events)
    if first.type == "invoke" and first.process != NO_PROCESS:
        yield from events
        return
    missing = "processes" if first.process == NO_PROCESS else "invocations"
    source.note(f"no {missing}, so the levels that need them do not apply", counted=False)
    source.file_order = False
    for number, event in enumerate(_completions(source, events, first.process == NO_PROCESS)):
        process = -1 - number if first.process == NO_PROCESS else event.process
        event = replace(event, process=process, time=UNTIMED_NS)
        call_ns = UNTIMED_NS if number else UNTIMED_FIRST_NS
        yield replace(event, type="invoke", time=call_ns, error=None)
        yield event


def _is_setup(event: Event) -> bool:
    """Return whether an event is named like a setup step and has no writes to check."""
    return SETUP.match(event.f) is not None and not _writes(event)


def _without_setup(source: Source, events: Iterator[Event]) -> Iterator[Event]:
    for event in events:
        if event.f == "txn" or not _is_setup(event):
            yield event
        else:
            source.note(f"skipped events of the setup operation {event.f[:40]!r}")


def _completions(source: Source, events: Iterator[Event], anonymous: bool) -> Iterator[Event]:
    """Yield the completions, and then an `info` for the writes of each invocation without one."""
    pending: dict[Any, list[tuple[Event, int]]] = {}
    for event in events:
        if (event.process == NO_PROCESS) != anonymous:
            raise source.bad("expected a process in every event or in none")
        if event.type != "invoke":
            if calls := pending.get(_writes(event)):
                calls.pop()
            yield event
        elif anonymous:
            pending.setdefault(_writes(event), []).append((event, source.line))
        else:
            raise source.bad("found an invoke, but the first transaction had none: is it cut off?")
    for calls in pending.values():
        for event, source.line in calls:
            yield replace(event, type="info")


def _writes(event: Event) -> tuple[Any, ...]:
    steps = event.value if type(event.value) is tuple else ()
    triples = (step for step in steps if type(step) is tuple and len(step) == 3)
    return tuple(step for step in triples if KINDS.get(step[0], READ) != READ)
