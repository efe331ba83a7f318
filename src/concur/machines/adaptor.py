"""`Adaptor`: replicate an ordinary mutable Python object as a state machine.

The object is updated in place, so a state is only a `Handle`: a handle to one version of one
object. If `apply` raises, the adaptor undoes any partial update by restoring the last checkpoint
and replaying the commands applied since.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Protocol

import msgspec

from concur.errors import BadInput
from concur.machines.base import Machine, RolledBack, kebab

CHECKPOINT_COMMANDS_MAX = 1000
"""Commands between checkpoints, and thus the most that are replayed after `apply` raises.

A lower value makes failures cheaper; a higher one takes fewer snapshots.
"""


class Replicable(Protocol):
    """The methods that an object needs in order to be wrapped by `Adaptor`."""

    def apply(self, command: Any, /) -> Any: ...

    def snapshot(self) -> bytes: ...

    def restore(self, data: bytes, /) -> None: ...


class Handle:
    """The state of an `Adaptor`: a handle to version `number` of the object in `cell`."""

    __slots__ = ("cell", "number")

    def __init__(self, cell: "_Cell", number: int) -> None:
        self.cell = cell
        self.number = number

    def __repr__(self) -> str:
        stale = "" if self.cell.number == self.number else ", stale"
        return f"<{type(self.cell.target).__name__} after {self.number} commands{stale}>"


class _Cell:
    """The live object, its version number, its last checkpoint, and the commands applied since."""

    __slots__ = ("checkpoint", "number", "since", "target")

    def __init__(self, target: Replicable, checkpoint: bytes | None = None) -> None:
        self.target = target
        self.number = 0
        self.since: list[Any] = []
        if checkpoint is not None:
            target.restore(checkpoint)
        self.checkpoint = target.snapshot() if checkpoint is None else checkpoint


class Adaptor(Machine[Handle, Any]):
    """A state machine that wraps an ordinary mutable object.

    The object needs three methods. `apply(command)` returns None, a bool, int, str or bytes, or a
    tuple of these. `snapshot()` returns the whole state as bytes, in a canonical order.
    `restore(data)` replaces the whole state.

    `apply` must depend only on the object and the command: no clocks, randomness, files, network or
    set order (dicts iterate in insertion order, which is fine). `check_machine` looks for these.

    Parameters
    ----------
    factory : callable
        Returns a new object in its initial state; usually the object's class. It must be importable
        if the machine is pickled, for example for the workers of a campaign.
    commands : mapping of str to tuple of types, or iterable of Struct types
        With a mapping from names to argument types, commands are tuples `(name, *arguments)`.
        Otherwise they are instances of the given frozen, tagged Structs (see `MachineCommand`).
        Incoming commands are checked against this declaration before they reach `apply`.
    read_only : iterable of str or Struct types, optional
        The commands that never change the object.
    name : str, optional
        The machine's name. Default: the factory's name in kebab-case.

    Raises
    ------
    BadInput
        If the class lacks a method, or `commands` or `read_only` is invalid.

    Notes
    -----
    **The protocol must never roll back.** The object is updated in place, so using an older state
    raises `RolledBack`, which stops the node before it can diverge. Speculative protocols and the
    model checker need old states, and reject machines whose `pure` is False. The simulator and the
    real cluster accept them. Subclass `Machine` to avoid this limit.

    **An `apply` that raises has no effect**, even after a partial update: the adaptor restores the
    last checkpoint and replays the commands since. It takes a checkpoint every 1,000 commands and
    after each such repair, so consecutive failures cost one restore and one snapshot each. This
    cost applies even if `apply` changed nothing; return an error value for routine failures.

    Examples
    --------
    >>> import json
    >>> class Bank:
    ...     def __init__(self):
    ...         self.balances = {}
    ...
    ...     def apply(self, command):
    ...         match command:
    ...             case ("deposit", owner, amount):
    ...                 self.balances[owner] = self.balances.get(owner, 0) + amount
    ...                 return self.balances[owner]
    ...             case ("balance", owner):
    ...                 return self.balances.get(owner, 0)
    ...
    ...     def snapshot(self):
    ...         return json.dumps(self.balances, sort_keys=True).encode()
    ...
    ...     def restore(self, data):
    ...         self.balances = json.loads(data)
    >>> bank = Adaptor(Bank, {"deposit": (str, int), "balance": (str,)}, read_only=["balance"])
    >>> bank.apply(bank.initial(), ("deposit", "ann", 5))[1]
    5
    """

    pure = False

    def __init__(
        self,
        factory: Callable[[], Replicable],
        commands: Mapping[str, tuple[Any, ...]] | Iterable[type[msgspec.Struct]],
        read_only: Iterable[str | type[msgspec.Struct]] = (),
        name: str | None = None,
    ) -> None:
        self.factory = factory
        self.declared = dict(commands) if isinstance(commands, Mapping) else tuple(commands)
        label = name or kebab(getattr(factory, "__name__", type(factory).__name__))
        # `name` and `commands` are instance attributes here, because they depend on the wrapped
        # type.
        self.name = label  # type: ignore[misc]
        for needed in ("apply", "snapshot", "restore"):
            if isinstance(factory, type) and not callable(getattr(factory, needed, None)):
                raise BadInput(f"machine {label}: {factory.__name__} has no {needed}() method")
        self.commands = self._command_types()  # type: ignore[misc]
        self.read_only_ = tuple(read_only)
        known = {kind.__struct_config__.tag: kind for kind in self.commands}
        self._reads = set()
        for item in self.read_only_:
            tag = item if isinstance(item, str) else item.__struct_config__.tag
            if tag not in known:
                raise BadInput(
                    f"machine {label}: read_only {item!r} is not a command, expected one of "
                    f"{', '.join(map(str, known))}"
                )
            self._reads.add(tag)
        self._decoder  # noqa: B018 - reports bad types now

    def initial(self) -> Handle:
        return Handle(_Cell(self.factory()), 0)

    def apply(self, state: Handle, command: Any) -> tuple[Handle, Any]:
        cell = state.cell
        if cell.number != state.number:
            raise RolledBack(
                f"machine {self.name}: state {state.number} is outdated, the object is at "
                f"{cell.number}; an Adaptor cannot roll back, use a pure Machine"
            )
        try:
            result = cell.target.apply(command)
            self.encode_result(result)
        except BaseException:
            self._undo(cell)
            raise
        if self.read_only(command):
            return state, result
        cell.number += 1
        cell.since.append(command)
        if len(cell.since) >= CHECKPOINT_COMMANDS_MAX:
            cell.checkpoint = cell.target.snapshot()
            cell.since.clear()
        return Handle(cell, cell.number), result

    def is_command(self, command: object) -> bool:
        return True  # `decode` checks the command, and an invalid one gets an error result

    def read_only(self, command: Any) -> bool:
        return self._tag_of(command) in self._reads

    # --- commands as tuples or Structs ------------------------------------------------------------

    def decode(self, body: bytes) -> Any:
        return self._as_declared(super().decode(body))

    def event(self, command: Any) -> tuple[str, Any, Any]:
        if isinstance(command, tuple):
            return command[0], None, command[1:]
        return super().event(command)

    def command(self, f: str, key: Any, value: Any) -> Any:
        return self._as_declared(super().command(f, key, value))

    def _as_declared(self, command: Any) -> Any:
        """Convert a decoded command to a tuple if the commands were declared by a mapping."""
        if isinstance(self.declared, dict) and not isinstance(command, tuple):
            return (self._tag_of(command), *msgspec.structs.astuple(command))
        return command

    def _tag_of(self, command: Any) -> str:
        if isinstance(command, tuple):
            return str(command[0])
        return str(type(command).__struct_config__.tag)

    def _command_types(self) -> tuple[type[msgspec.Struct], ...]:
        if not isinstance(self.declared, dict):
            return self.declared
        kinds = []
        for tag, types in self.declared.items():
            if not isinstance(types, tuple):
                raise BadInput(
                    f"machine {self.name}: command {tag!r} has arguments {types!r}, expected a "
                    "tuple of types such as (str, int)"
                )
            fields = [(f"argument_{number}", kind) for number, kind in enumerate(types, 1)]
            kinds.append(
                msgspec.defstruct(str(tag), fields, tag=str(tag), frozen=True, array_like=True)
            )
        return tuple(kinds)

    # --- snapshots --------------------------------------------------------------------------------

    def snapshot(self, state: Handle) -> bytes:
        if state.cell.number != state.number:
            raise RolledBack(f"machine {self.name}: cannot snapshot the outdated state {state!r}")
        return state.cell.target.snapshot()

    def restore(self, data: bytes) -> Handle:
        return Handle(_Cell(self.factory(), data), 0)

    def capture(self, state: Handle) -> bytes:
        return self.snapshot(state)

    def release(self, captured: Any) -> Handle:
        return self.restore(captured)

    def _undo(self, cell: _Cell) -> None:
        cell.target = self.factory()
        cell.target.restore(cell.checkpoint)
        for command in cell.since:
            cell.target.apply(command)
        cell.checkpoint = cell.target.snapshot()
        cell.since.clear()

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Adaptor):
            return NotImplemented
        mine = self.name, self.factory, self.declared, self._reads
        return mine == (other.name, other.factory, other.declared, other._reads)

    def __hash__(self) -> int:
        return hash(self.name)

    def __repr__(self) -> str:
        declared = self.declared
        shown = declared if isinstance(declared, dict) else [kind.__name__ for kind in declared]
        return f"Adaptor({getattr(self.factory, '__name__', self.factory)}, {shown})"

    def __reduce__(self) -> tuple[Any, ...]:
        return Adaptor, (self.factory, self.declared, self.read_only_, self.name)
