"""A subclass of a model is checked by its own rules."""

from typing import Any

import pytest

from concur.histories import History, check
from concur.histories.models import KvModel, PriorityQueueModel, QueueModel, StackModel
from concur.machines.base import MachineCommand
from concur.machines.kv import Append, Put
from concur.machines.queue import Dequeue
from tests.histories.helpers import Call, history_of


class Clear(MachineCommand, frozen=True):
    """Remove all values."""


def serial(*steps: tuple[str, Any, Any]) -> History:
    """Return the history of one process, given each operation's name, value and result."""
    return history_of(
        [
            Call(0, f, "k", value, 2 * at, 2 * at + 1, result=result)
            for at, (f, value, result) in enumerate(steps)
        ]
    )


@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize(("base", "insert"), [(StackModel, "push"), (PriorityQueueModel, "insert")])
def test_an_added_command_takes_effect(base: Any, insert: str, is_first: bool) -> None:
    class Clearable(base):
        commands = (Clear, *base.commands) if is_first else (*base.commands, Clear)

        def command(self, f: str, key: Any, value: Any) -> Any:
            return Clear() if f == "clear" else super().command(f, key, value)

        def apply(self, state: Any, command: Any) -> Any:
            return ((), None) if type(command) is Clear else super().apply(state, command)

    for seen in (1, None):
        history = serial((insert, 1, None), ("clear", None, None), ("peek", None, seen))
        assert check(history, Clearable()).valid is (seen is None)


def test_the_lookahead_of_a_store_does_not_overrule_a_subclass() -> None:
    class Prepending(KvModel):
        def apply(self, state: Any, command: Any) -> Any:
            if type(command) is Append:
                command = Put(command.key, command.value + state.get(command.key, ""))
            return super().apply(state, command)

    for seen in ("ba", "ab"):
        history = serial(("append", "a", None), ("append", "b", None), ("get", None, seen))
        assert check(history, Prepending()).valid is (seen == "ba")


def test_the_lookahead_of_a_queue_does_not_overrule_a_subclass() -> None:
    class Skipping(QueueModel):
        def apply(self, state: Any, command: Any) -> Any:
            if type(command) is Dequeue:
                state, _ = super().apply(state, command)
            return super().apply(state, command)

    for seen in (2, 1):
        history = serial(("enqueue", 1, None), ("enqueue", 2, None), ("dequeue", None, seen))
        assert check(history, Skipping()).valid is (seen == 2)
