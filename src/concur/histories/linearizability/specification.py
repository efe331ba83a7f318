"""`Specification`: the interface of the sequential model against which a history is checked.

Every `concur.machines.Machine` implements it. It is a structural protocol, so a model of another
database need not be a replicated state machine.
"""

from typing import Any, Protocol


class Specification(Protocol):
    """A sequential specification. States are hashable values, and no method has side effects."""

    @property
    def name(self) -> str: ...

    def initial(self) -> Any: ...

    def apply(self, state: Any, command: Any, /) -> tuple[Any, Any]:
        """Return the next state and the result. A command that raises changes nothing."""
        ...

    def read_only(self, command: Any, /) -> bool: ...

    def key(self, command: Any, /) -> Any:
        """Return the object that `command` touches; None if it touches all of them."""
        ...

    def command(self, f: str, key: Any, value: Any, /) -> Any:
        """Return the command for an invoke event. Raises BadInput if there is none."""
        ...

    def event(self, command: Any, /) -> tuple[str, Any, Any]:
        """Return the f, key and value of the invoke event of `command`."""
        ...

    def completion(self, command: Any, result: Any, /) -> tuple[str, Any, str | None]:
        """Return the type, value and error of the event that reports `result`."""
        ...

    def snapshot(self, state: Any, /) -> bytes:
        """Return an encoding that distinguishes all states, even those that Python equates."""
        ...
