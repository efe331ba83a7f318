"""Select the operations that constrain a linearization, and translate them into commands.

Dropped failures and reads without an outcome constrain nothing. The checker and the certificate
verifier both use this selection, so they agree on whether keys are separate machines.
"""

from collections.abc import Sequence
from typing import Any

from concur.errors import BadInput
from concur.histories.history import Operation
from concur.histories.linearizability.admission import dropped, separate
from concur.histories.linearizability.specification import Specification
from concur.histories.places import bad_operation


class Relevant:
    """The relevant `operations`, with their `commands` and their `numbers` in the history.

    `several` is True if each key is a separate instance of the machine. Raises BadInput for an
    operation that the machine does not define.
    """

    def __init__(self, operations: Sequence[Operation], machine: Specification) -> None:
        self.operations: list[Operation] = []
        self.commands: list[Any] = []
        self.numbers: list[int] = []
        observing: dict[Any, Any] = {}  # a cache of commands without an argument, which repeat
        for number, op in enumerate(operations):
            if op.type == "fail" and dropped(op):
                continue
            name = (op.f, op.key) if op.value is None and op.key.__class__ is str else None
            command = observing.get(name)
            if command is None:
                command = command_of(machine, op)
                if name is not None:
                    observing[name] = command
            if op.type == "info" and machine.read_only(command):
                continue
            self.operations.append(op)
            self.commands.append(command)
            self.numbers.append(number)
        self.keys = [machine.key(command) for command in self.commands]
        self.several = None in self.keys and separate(machine, self.operations, self.commands)


def command_of(machine: Specification, op: Operation) -> Any:
    """Return the machine's command for `op`. Raises BadInput with the event's number."""
    try:
        return machine.command(op.f, op.key, op.value)
    except BadInput as error:
        raise bad_operation(op.index, op, error) from None
