"""The interfaces for describing a `System`: its actors and the observer that checks them.

A `System` consists of actors, numbered from 0, and one network. A `Behaviour` is the transition
function of one actor. It holds no state: the checker passes in a local state, any number of times
and in any order, and the behaviour returns every possible outcome. An `Observer` folds the events
that actors emit into a value that is part of the global state, and checks invariants on that value.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple, Protocol

Sends = tuple[tuple[int, Any], ...]


class Step(NamedTuple):
    """One possible outcome of an action of one actor.

    Parameters
    ----------
    state : hashable
        The next local state. Values of different types are different states, even if they compare
        equal.
    sends : tuple of (int, object)
        The messages to send, in order, each as (index of the target actor, message).
    events : tuple
        The events to pass to the observer.
    label : str
        Identifies this outcome in a trace, such as "chose 2" or "crash in this step".
    costs : tuple of str
        The bounds that this outcome consumes, one unit per entry.
    """

    state: Any
    sends: Sends = ()
    events: tuple[Any, ...] = ()
    label: str = ""
    costs: tuple[str, ...] = ()


class Behaviour(Protocol):
    """The transition function of one actor. All methods must be pure.

    Examples
    --------
    An actor that replies to every number with the next one:

    >>> class Successor(Behaviour):
    ...     name = "s"
    ...
    ...     def start(self):
    ...         return [Step("idle")]
    ...
    ...     def receive(self, state, source, message):
    ...         return [Step(state, ((source, message + 1),))]
    """

    name: str
    """The name of the actor in traces, such as "r1"."""

    def start(self) -> Iterable[Step]:
        """Return the initial steps, usually one. With none, the system has no initial state."""
        ...

    def receive(self, state: Any, source: int, message: Any) -> Iterable[Step]:
        """Return one `Step` for each outcome of receiving `message` from actor `source` in `state`.

        An outcome with no state change, message or event is not a transition and leaves the message
        in the network. So does an empty result.
        """
        ...

    def moves(self, state: Any) -> Iterable[tuple[str, Step]]:
        """Return the actions that are enabled in `state` without a message, as (name, step).

        Examples are timers, the end of a turn, an invocation, a crash and a restart. The engine
        does not call this method unless a subclass overrides it.
        """
        return ()

    def show(self, state: Any) -> str:
        """Return the local state `state` as human-readable text."""
        return repr(state)


class Observer(Protocol):
    """Folds the events of all actors into one hashable value, and checks invariants on it."""

    def initial(self) -> Any:
        """Return the value before any event."""
        ...

    def after(self, value: Any, place: int, event: Any) -> Any:
        """Return the value that follows `value` when actor `place` emits `event`. Must be pure."""
        ...

    def broken(self, value: Any) -> tuple[str, str] | None:
        """Return (property, reason) if `value` violates an invariant. Called once per value."""
        ...


class Unobserved(Observer):
    """An observer that ignores all events: its value is None and it reports no violation."""

    def initial(self) -> None:
        return None

    def after(self, value: None, place: int, event: Any) -> None:
        return None

    def broken(self, value: None) -> tuple[str, str] | None:
        return None
