"""The mutex model of Knossos: a lock without an owner, which any process may release."""

from typing import Any

import msgspec

from concur.histories.history import Event
from concur.histories.models.base import Model
from concur.machines.base import MachineCommand


class Acquire(MachineCommand, frozen=True):
    """Lock the mutex. Returns whether it was free."""


class Release(MachineCommand, frozen=True):
    """Unlock the mutex. Returns whether it was locked."""


class MutexModel(Model):
    """A mutex: `acquire` and `release`. An `ok` means success, unless its value is false.

    `initial` is whether the mutex is locked, by default false. See `Model` for the parameters.
    """

    name = "mutex"
    words = ("acquire", "release")
    commands = (Acquire, Release)
    starts = False

    def starting(self, initial: Any) -> bool:
        if type(initial) is not bool:
            raise self.wrong_initial(initial, "true (locked) or false")
        return initial

    def admit(self, event: Event, asked: Event) -> Event:
        granted = event.value is not False if event.type == "ok" else None
        return msgspec.structs.replace(event, value=granted)

    def read_only(self, command: Any) -> bool:
        return False

    def command(self, f: str, key: Any, value: Any) -> Any:
        if f not in self.words:
            raise self.unknown_event(f, key, value)
        return Acquire() if f == "acquire" else Release()

    def event(self, command: Any) -> tuple[str, Any, Any]:
        return "acquire" if type(command) is Acquire else "release", None, None

    def apply(self, state: bool, command: Any) -> tuple[bool, bool]:
        locked = type(command) is Acquire
        return locked, locked is not state
