"""The base class for user-defined models in which an operation may lead to several states.

The checkers need a deterministic specification, so `Nondeterministic` applies the power-set
construction. A state of the deterministic machine is the set of states that the model may be in. An
operation with its recorded result maps a set to the union of what `step` returns for its members,
and is illegal if that union is empty. A sequence of operations has a run of the model iff no set
along it is empty. `check` and its search therefore work unchanged, at the cost of handling sets.
The sets stay small for models whose state depends only on recent operations.
"""

from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

import msgspec

from concur.histories.explain import phrase
from concur.histories.history import Event, History
from concur.histories.identity import identity
from concur.histories.models.base import Sentinel
from concur.machines.base import Refused

STATES_MAX = 100_000
"""The most states that a model may be in at once; beyond this the verdict is "unknown". The limit
is needed because such a set is large, and the time budget is checked only between steps.
"""


UNKNOWN: Any = Sentinel("UNKNOWN")
"""The result passed to `step` for an operation that never returned. It stands for any result."""


class Asked(NamedTuple):
    """An invocation, as passed to `Nondeterministic.step`.

    Attributes
    ----------
    f : str
        The name of the operation.
    key : object
        Its key, or None.
    value : object
        Its argument, or None.
    """

    f: str
    key: Any
    value: Any


class StepFailed(BaseException):
    """A model's `step` or `starts` raised an exception, which says nothing about the history.

    `check` converts this to BadInput. It is not an Exception, because the checkers take an
    Exception from a machine as the rejection of a command.
    """


class TooManyStates(StepFailed):
    """A step led to more than STATES_MAX states. `check` then returns the verdict "unknown"."""


class Nondeterministic:
    """A model in which an operation may lead to several states.

    Override `starts` and `step`, set `per_key` if needed, and pass an instance to `check`.

    Examples
    --------
    >>> class Lossy(Nondeterministic):
    ...     '''A one-slot queue that may lose its content.'''
    ...
    ...     name = "lossy"
    ...
    ...     def starts(self):
    ...         return (None,)
    ...
    ...     def step(self, state, command, result):
    ...         if command.f == "put":
    ...             return (command.value, None)
    ...         return (None,) if result in (state, None, UNKNOWN) else ()
    """

    name: str = "nondeterministic"
    per_key: ClassVar[bool] = False
    """Whether each key is an independent object with its own state."""

    def starts(self) -> Iterable[Hashable]:
        """Return the possible initial states. There must be at least one."""
        raise NotImplementedError

    def step(self, state: Any, command: Asked, result: Any) -> Iterable[Hashable]:
        """Return the possible states after an operation. Must be a pure function.

        Parameters
        ----------
        state : hashable
            One of the possible states before the operation.
        command : Asked
            The invocation.
        result : object
            The recorded result, or UNKNOWN if the operation never returned.

        Returns
        -------
        iterable of hashable
            Empty if `command` cannot return `result` in `state`.
        """
        raise NotImplementedError

    # --- the Specification interface, used by the checkers ----------------------------------------

    def initial(self) -> "States":
        try:
            states = _states(self.starts())
        except Exception as error:
            raise StepFailed(f"starts: {type(error).__name__}: {error}") from error
        if not states.members:
            raise StepFailed("starts: no states, expected at least one")
        return states

    def apply(self, state: "States", command: "_Completed") -> tuple["States", Any]:
        after: list[Hashable] = []
        try:
            for one in state.members:
                after += self.step(one, command.asked, command.result)
                if len(after) > 2 * STATES_MAX:
                    after = list(_states(after).members)
            states = _states(after)
        except Exception as error:
            raise StepFailed(f"{type(error).__name__}: {error}") from error
        if not states.members:
            raise Refused("no state allows it")
        return states, command.result

    def command(self, f: str, key: Any, value: Any) -> "_Completed":
        if isinstance(value, _Completed):
            return value
        return _Completed(Asked(f, key, value), UNKNOWN)

    def event(self, command: "_Completed") -> tuple[str, Any, Any]:
        asked = command.asked
        return asked.f, (None if self.per_key else asked.key), asked.value

    def completion(self, command: "_Completed", result: Any) -> tuple[str, Any, str | None]:
        return "ok", result, None

    def key(self, command: "_Completed") -> Any:
        """Return None: a state covers all keys. With `per_key`, each key gets its own machine."""
        return None

    def read_only(self, command: "_Completed") -> bool:
        """Return False: even a read's result can narrow the set of possible states."""
        return False

    def snapshot(self, state: "States") -> Any:
        """Return a hashable value that identifies the set of states."""
        return state.names

    def admit_history(self, history: History) -> Iterator[Event]:
        """Attach each operation's result to its invocation, so that the pair forms a command."""
        results = {op.index: op for op in history.operations()}
        for event in history.events():
            if event.type == "fail":  # drop the error too: `step` models only what took effect
                event = msgspec.structs.replace(event, error=None)
            elif event.type == "invoke":
                found = results[event.index]
                result = found.result if found.type == "ok" else UNKNOWN
                completed = _Completed(Asked(event.f, event.key, event.value), result)
                event = msgspec.structs.replace(event, value=completed)
            yield event


@dataclass(slots=True, unsafe_hash=True)
class States:
    """A set of possible states. `names` holds their identities and defines equality."""

    names: frozenset[Any]
    members: Sequence[Any] = field(compare=False)

    def __repr__(self) -> str:
        return " or ".join(sorted(map(phrase, self.members)))


def _states(states: Iterable[Hashable]) -> States:
    """Deduplicate `states`. Raises TooManyStates."""
    found: dict[Any, Hashable] = {}
    for state in states:
        found.setdefault(identity(state), state)
        if len(found) > STATES_MAX:
            raise TooManyStates(f"{STATES_MAX} states at once")
    return States(frozenset(found), tuple(found.values()))


@dataclass(slots=True, unsafe_hash=True)
class _Completed:
    """An invocation with its result: a command of the power-set machine."""

    asked: Asked = field(compare=False)
    result: Any = field(compare=False)
    name: Any = field(init=False)

    def __post_init__(self) -> None:
        self.name = identity(tuple(self.asked)), identity(self.result)

    def __repr__(self) -> str:
        return repr(self.asked.value)
