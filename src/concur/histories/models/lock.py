"""The model of a lock with an owner: only the holder can release it.

The value of an operation selects one of two kinds of lock:

* *No value*, or an integer that stands for the process: the process is the owner. An `ok` means
  success, and an `ok` with false means failure. An acquire fails if the lock is held, even by the
  caller (it is not reentrant). A release fails if the caller is not the holder.
* *A string*: `acquire` names an owner and returns a fencing token, or null if the lock is held.
  `release` takes [owner, token]. This is `concur.machines.Lock`, which Concur's own runs record.

As in every model, an operation of type `fail` is ignored. `holder` returns the current holder, or
null if the lock is free.
"""

from typing import Any, ClassVar

import msgspec

from concur.histories.history import Event
from concur.histories.models.base import Model
from concur.histories.places import bad_event
from concur.machines.base import MachineCommand
from concur.machines.lock import Acquire, Holder, Lock, LockState, Release


class Take(MachineCommand, frozen=True):
    """Acquire the lock for `process`. Returns whether it was free."""

    process: int


class Give(MachineCommand, frozen=True):
    """Release the lock if `process` holds it. Returns whether it did."""

    process: int


class LockModel(Model, Lock):
    """A lock with an owner: `acquire`, `release` and `holder`.

    `initial` is the process or owner that holds the lock, by default null (free). See `Model` for
    the parameters.
    """

    name = "lock"
    words = ("acquire", "release")
    commands: ClassVar[tuple[type[msgspec.Struct], ...]] = (  # type: ignore[assignment]
        Acquire,
        Release,
        Holder,
        Take,
        Give,
    )

    def starting(self, initial: Any) -> LockState:
        if initial is not None and type(initial) not in (int, str):
            raise self.wrong_initial(initial, "null, a process or an owner's name")
        return LockState(initial, 0)

    def admit(self, event: Event, asked: Event) -> Event:
        value = asked.value
        if event.type == "invoke":
            return event if value is not None else _with(event, event.process)
        if event.type != "ok":
            return event
        if type(value) is int:
            return _with(event, event.value is not False)
        if asked.f == "acquire" and event.value is not None and type(event.value) is not int:
            raise bad_event(
                event.index,
                f"acquire of {value!r} returned {event.value!r}, "
                "expected a token or null; omit the value if the process is the owner",
            )
        if asked.f == "release" and event.value in (None, value):
            return _with(event, True)
        return event

    def command(self, f: str, key: Any, value: Any) -> Any:
        if f == "acquire" and type(value) is int:
            return Take(value)
        if f == "release" and type(value) is int:
            return Give(value)
        return super().command(f, key, value)

    def event(self, command: Any) -> tuple[str, Any, Any]:
        if isinstance(command, Take):
            return "acquire", None, command.process
        if isinstance(command, Give):
            return "release", None, command.process
        return super().event(command)

    def apply(self, state: LockState, command: Any) -> tuple[LockState, Any]:
        if isinstance(command, Take):
            if state.owner is not None:
                return state, False
            process: Any = command.process  # the machine's own owners are strings
            return LockState(process, state.token), True
        if isinstance(command, Give):
            owner: Any = state.owner
            if type(owner) is not int or owner != command.process:
                return state, False
            return LockState(None, state.token), True
        after, result = super().apply(state, command)
        if type(command) is Holder and state.token == 0:
            result = state.owner  # without a token
        return after, result


def _with(event: Event, value: Any) -> Event:
    return msgspec.structs.replace(event, value=value)
