"""Prune search states from which a later result can no longer be produced.

The search detects a wrong order only when a later read does not match, and until then it tries
every order of the open operations. With appends of distinct values, nearly every order gives a
distinct state, so memoisation does not help: ten open appends have 10! orders. The read, however,
reveals their order. A `Lookahead` takes the current state, the result of the next read to return,
and the commands that may still precede that read, and returns whether the result is still possible.

In a queue, the dequeues reveal the order of the enqueues. A `QueueProspect` is built from the whole
history and decides, from a state alone, whether its contents can still be dequeued as recorded.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from concur.histories.identity import identity
from concur.machines.base import Scalar, same
from concur.machines.kv import Append, Cas, Delete, Get, Put
from concur.machines.queue import Dequeue, Enqueue, Items, QueueCommand

Lookahead = Callable[[Any, Any, Any, Iterable[Any]], bool]
"""(state, read command, its result, commands that may precede it) -> False if impossible."""


def kv_lookahead(
    state: Any, reading: Any, wanted: Scalar, available: Iterable[Any], absent: Scalar = None
) -> bool:
    """The lookahead for one key of `KeyValue`. Absent keys read as `absent`.

    Consider any sequence of commands that leads to `wanted`. If none of them overwrites the value,
    the first change is an append to the current value, which gives a prefix of `wanted`. Otherwise
    the last overwrite sets `wanted` or a prefix of it.
    """
    if type(reading) is not Get:
        return True
    now = state.get(reading.key, absent)
    if same(now, wanted):
        return True
    for command in available:
        if type(command) is Append:
            start = command.value if now is None else now
            if now is not None and type(now) is type(command.value):
                start = now + command.value  # type: ignore[operator]
            if start is not now and _extends(wanted, start):
                return True
        elif type(command) is Put:
            if _extends(wanted, command.value):
                return True
        elif type(command) is Cas:
            if _extends(wanted, command.new):
                return True
        elif type(command) is not Delete or _extends(wanted, absent):
            return True
    return False


def _extends(wanted: Scalar, start: Scalar) -> bool:
    """Return whether appends can turn `start` into `wanted`. None is an absent key."""
    if start is None:
        return wanted is None or isinstance(wanted, str | bytes)
    if isinstance(start, str):
        return isinstance(wanted, str) and wanted.startswith(start)
    if isinstance(start, bytes):
        return isinstance(wanted, bytes) and wanted.startswith(start)
    return same(start, wanted)


class Fact(NamedTuple):
    """One operation of the object, as a prospect sees it. `entry` is its number in the search."""

    entry: int
    command: Any
    type: str  # ok, info, or fail
    result: Any
    opened: int
    """The number of returns before its call."""
    returned: int
    """The number of its own return; -1 if it never returned."""


class QueueProspect:
    """The prospect of one FIFO queue.

    If `a` is ahead of `b` in the queue, `b` is dequeued only after `a`. So the state is impossible
    if the dequeue of `b` returned before that of `a` was called, or if `b` is dequeued and `a`
    never is. Likewise, if the dequeue of `a` returned before that of `b` was called, `b` must not
    be enqueued before `a`.

    The argument covers only values that were enqueued once and are recorded as dequeued at most
    once, so that their operations can be matched. It skips the other values, and those that a
    dequeue without an outcome may have removed.

    `due` gives for each entry the number of the first return that depends on it. The entry must be
    linearized before that return.
    """

    def __init__(self, facts: Sequence[Fact]) -> None:
        put = Counter(identity(f.command.value) for f in facts if type(f.command) is Enqueue)
        taken: dict[Any, list[Fact]] = {}
        self._lost = False  # whether a dequeue without an outcome may have removed a value
        for fact in facts:
            if type(fact.command) is Dequeue:
                if fact.type == "info":
                    self._lost = True
                elif fact.type == "ok" and fact.result is not None:
                    taken.setdefault(identity(fact.result), []).append(fact)
        self._never = len(facts) + 1
        self._clear = {value for value, times in put.items() if times == 1}
        self._clear.difference_update(value for value, by in taken.items() if len(by) > 1)
        self._taken = {value: by[0] for value, by in taken.items() if value in self._clear}
        self.due = [self._never] * len(facts)
        for number, fact in enumerate(facts):
            if type(fact.command) is Enqueue:
                dequeue = self._taken.get(identity(fact.command.value))
                if dequeue is not None:
                    self.due[number] = dequeue.returned

    def look(self, state: Any) -> tuple[int, int]:
        """Return an entry that no continuation from `state` can explain (or -1), and a bound.

        Every entry whose `due` is below the bound must already be linearized.
        """
        latest_call = 0  # among the dequeues of the values in the queue
        for items in state.values():
            assert isinstance(items, Items)
            behind = 0
            for number in range(items.first, items.first + len(items.values)):
                value = identity(items.values[number])
                if value not in self._clear:
                    continue
                dequeue = self._taken.get(value)
                if dequeue is not None:
                    if behind > dequeue.returned:
                        return dequeue.entry, 0
                    behind = max(behind, dequeue.opened)
                    latest_call = max(latest_call, dequeue.opened)
                elif not self._lost:
                    behind = self._never
        return -1, latest_call


def is_empty_dequeue(command: QueueCommand, type_: str, result: Any) -> bool:
    """Return whether this is a dequeue that found the queue empty, and so changed nothing."""
    return type(command) is Dequeue and type_ == "ok" and result is None
