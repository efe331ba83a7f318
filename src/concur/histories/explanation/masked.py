"""Operations whose return time is kept and whose result is masked.

Masking only weakens a history: a masked result matches any outcome, so every linearization of the
original is still one. It keeps more than erasing the whole outcome does, and locks need that. A
release with no return time could free the lock long after it actually returned, so a contradiction
would have to include every earlier release.
"""

from typing import Any

import msgspec

from concur.histories.history import Operation
from concur.histories.linearizability.specification import Specification
from concur.histories.models.base import Sentinel

MASKED: Any = Sentinel("MASKED")
"""The result of an `ok` operation that matches any outcome."""


def masked(op: Operation) -> Operation:
    return msgspec.structs.replace(op, type="ok", result=MASKED, error=None)


class Masked:
    """Wrap a specification so that it accepts `MASKED` for any result.

    The wrapper is a distinct type, so `check` skips the polynomial algorithms, which need results.
    """

    def __init__(self, machine: Specification) -> None:
        self.machine = machine

    def __getattr__(self, name: str) -> Any:
        if name == "machine":
            raise AttributeError(name)
        return getattr(self.machine, name)

    def unrecorded(self, f: str, value: Any, result: Any) -> bool:
        hook = getattr(self.machine, "unrecorded", None)
        return result is MASKED or (hook is not None and bool(hook(f, value, result)))
