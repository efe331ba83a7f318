"""The LIFO stack model: push, pop (null if the stack is empty) and peek."""

from typing import Any

from concur.histories.models.base import Model, frozen, is_storable, values_of
from concur.machines.base import MachineCommand


class Push(MachineCommand, frozen=True):
    """Push `value`."""

    value: Any


class Pop(MachineCommand, frozen=True):
    """Remove and return the top value, or None if the stack is empty."""


class Peek(MachineCommand, frozen=True):
    """Return the top value, or None if the stack is empty."""


class StackModel(Model):
    """A stack: `push` with a value, `pop` and `peek`.

    `initial` is a list of values, bottom first, by default empty. See `Model` for the parameters.
    """

    name = "stack"
    commands = (Push, Pop, Peek)
    starts = ()
    if_empty = ("pop", "peek")
    blind = ("push",)

    def starting(self, initial: Any) -> tuple[Any, ...]:
        return values_of(self, initial)

    def read_only(self, command: Any) -> bool:
        return type(command) is Peek

    def command(self, f: str, key: Any, value: Any) -> Any:
        if f == "push" and value is not None and is_storable(value):
            return Push(frozen(value))
        if f == "pop":
            return Pop()
        if f == "peek":
            return Peek()
        raise self.unknown_event(f, key, value)

    def event(self, command: Any) -> tuple[str, Any, Any]:
        if isinstance(command, Push):
            return "push", None, command.value
        return ("pop" if isinstance(command, Pop) else "peek"), None, None

    def apply(self, state: tuple[Any, ...], command: Any) -> tuple[tuple[Any, ...], Any]:
        if isinstance(command, Push):
            return (*state, command.value), None
        if not state:
            return state, None
        return (state[:-1] if isinstance(command, Pop) else state), state[-1]
