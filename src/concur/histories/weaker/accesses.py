"""Convert a history to register accesses, and find the writes that each read may have seen.

The weak consistency models are defined for reads and writes, not for arbitrary operations:

* A *write* is a `write` or `put`, and a *read* is a `read` or `get`. Each key is an independent
  register.
* Failed operations and pending reads (those with no known outcome) are omitted.
* A pending write may take effect at any time after its call. It is omitted if no read returned its
  value. This is exact: it is the last operation of its process, so no operation is required to
  follow it.
* The initial value is what the machine reads in its initial state. Its pseudo-write is INITIAL.

For any other operation (compare-and-set, append, scan, delete), `Accesses` raises NotApplicable.

A read's *candidates* are the writes of the returned value to its key, plus INITIAL if that is the
initial value. With unique values there is exactly one. A read with no candidate is a thin-air read,
which violates every model.
"""

from collections.abc import Sequence
from typing import Any

from concur.errors import BadInput
from concur.histories.budget import NotApplicable
from concur.histories.explain import describe, phrase
from concur.histories.history import History, Operation
from concur.histories.identity import grouped, identity
from concur.histories.linearizability.admission import dropped
from concur.histories.linearizability.specification import Specification
from concur.histories.places import bad_operation

READS = ("read", "get")
WRITES = ("write", "put")

INITIAL = -1
"""The pseudo-write of the initial value."""

UNKNOWN = -2
"""The source of a read that has not been assigned a write yet. Checkers ignore such a read."""


class Accesses:
    """The reads and writes of a history, numbered in call order.

    Processes and keys are numbered densely, in order of appearance. `rank` numbers the accesses of
    each process from 1. `evidence` is True if the history has a failed compare-and-set that
    constrains the value; such operations are omitted here.

    Raises BadInput for an operation that the machine does not support, and NotApplicable for one
    that is neither a read nor a write.
    """

    def __init__(self, history: History, machine: Specification) -> None:
        happened = [op for op in history.operations() if op.type != "fail"]
        self._failed = [op for op in history.operations() if op.type == "fail"]
        self.evidence = any(not dropped(op) for op in self._failed)
        initial = _initial_values(happened, machine)
        written: dict[tuple[Any, Any], list[int]] = {}
        observers = (op for op in happened if op.f in READS and op.type == "ok")
        wanted = {(identity(op.key), identity(op.result)) for op in observers}
        self.operations = [
            op
            for op in happened
            if op.type != "info" or (op.f in WRITES and identity((op.key, op.value)) in wanted)
        ]
        self.is_write = [op.f in WRITES for op in self.operations]
        count = len(self.operations)
        self.process: list[int] = []
        self.key: list[int] = []
        self.rank: list[int] = []
        self.processes: list[list[int]] = []  # the accesses of each process, in program order
        process_number: dict[int, int] = {}
        key_number: dict[Any, int] = {}
        for i, op in enumerate(self.operations):
            process = process_number.setdefault(op.process, len(process_number))
            if process == len(self.processes):
                self.processes.append([])
            key = key_number.setdefault(identity(op.key), len(key_number))
            self.processes[process].append(i)
            self.process.append(process)
            self.key.append(key)
            self.rank.append(len(self.processes[process]))
            if self.is_write[i]:
                written.setdefault((key, identity(op.value)), []).append(i)
        self.candidates: list[list[int]] = [[] for _ in range(count)]
        self.reads = [i for i in range(count) if not self.is_write[i]]
        self.writes = [i for i in range(count) if self.is_write[i]]
        for i in self.reads:
            op = self.operations[i]
            value = identity(op.result)
            found = written.get((self.key[i], value), [])
            self.candidates[i] = [INITIAL, *found] if value == initial[identity(op.key)] else found

    def __len__(self) -> int:
        return len(self.operations)

    @property
    def ambiguous(self) -> list[int]:
        """The reads that have more than one candidate write."""
        return [i for i in self.reads if len(self.candidates[i]) > 1]

    def fixed_sources(self) -> list[int]:
        """Return each read's only candidate, and UNKNOWN for writes and all other reads."""
        return [c[0] if len(c) == 1 else UNKNOWN for c in self.candidates]

    def thin_air(self) -> list[str]:
        """Explain the first read of a value that was never written. Return [] if there is none."""
        for i in self.reads:
            if not self.candidates[i]:
                op = self.operations[i]
                lines = [self.describe(i), f"  but {phrase(op.result)} was never written"]
                seen = identity((op.key, op.result))
                for failed in self._failed:
                    if failed.f in WRITES and identity((failed.key, failed.value)) == seen:
                        lines[-1] += ", except by a write that failed:"
                        return [*lines, describe(failed)]
                return lines
        return []

    def describe(self, i: int) -> str:
        return describe(self.operations[i])

    def listing(self, *positions: int) -> list[str]:
        """Format one indented line for each access."""
        return ["  " + self.describe(i) for i in positions]

    def value(self, source: int) -> str:
        """Format the value that `source` wrote."""
        return "the initial value" if source == INITIAL else phrase(self.operations[source].value)

    def by_key(self, positions: Sequence[int]) -> list[list[int]]:
        """Group `positions` by key."""
        return list(grouped(positions, self.key.__getitem__).values())


def _initial_values(operations: Sequence[Operation], machine: Specification) -> dict[Any, Any]:
    """Return each key's initial value, and check that the machine behaves like registers."""
    initial: dict[Any, Any] = {}
    state = machine.initial()
    probed = False
    for op in operations:
        if op.f not in READS and op.f not in WRITES:
            raise NotApplicable(f"the model needs reads and writes, but the history has {op.f}")
        key = identity(op.key)
        try:
            command = machine.command(op.f, op.key, op.value)
            if key in initial and (probed or op.f in READS):
                continue
            read = command
            if op.f in WRITES:
                read = machine.command(READS[WRITES.index(op.f)], op.key, None)
                if not probed:
                    _probe(machine, command, read, op)
                    probed = True
            if not machine.read_only(read):
                raise NotApplicable(f"{op.f} of {machine.name} is not a register access")
        except BadInput as error:
            raise bad_operation(op.index, op, error) from None
        initial[key] = identity(machine.completion(read, machine.apply(state, read)[1])[1])
    return initial


def _probe(machine: Specification, write: Any, read: Any, op: Operation) -> None:
    state, _ = machine.apply(machine.initial(), write)
    _, value, _ = machine.completion(read, machine.apply(state, read)[1])
    if identity(value) != identity(op.value):
        raise NotApplicable(f"{op.f} of {machine.name} is not a register write")
