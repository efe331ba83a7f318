"""Apply commands to the coordination machine, and draw random ones."""

import random
from typing import Any

from concur.errors import BadInput
from concur.machines import MachineError
from concur.machines.coordination import (
    Add,
    Append,
    Changes,
    Compact,
    Compare,
    Configure,
    Coordination,
    Delete,
    Grant,
    LeaseClock,
    ListLeases,
    Put,
    Range,
    Renew,
    Revoke,
    Status,
    Tick,
    TimeToLive,
    Txn,
)

MACHINE = Coordination()
KEYS = [b"a", b"a/1", b"b", b"c", b"\xff"]
ALL = b"\0"


class Store:
    """Runs commands through their encoding. A refusal is returned as its message."""

    def __init__(self, *commands: Any) -> None:
        self.state = MACHINE.initial()
        for command in commands:
            self(command)

    def __call__(self, command: Any) -> Any:
        self.state, data = MACHINE.run(self.state, MACHINE.encode(command))
        result = MACHINE.decode_result(data)
        if isinstance(result, MachineError):
            assert result.type == "Refused", result
            return result.message
        return result


def draw_operation(rng: Any, depth: int = 0) -> Any:
    pick = rng.choice
    key, end, value = pick(KEYS), pick([b"", b"", ALL, b"b", b"d"]), pick([b"", b"1", b"2"])
    kind = pick(["put", "put", "put", "range", "range", "delete", "txn"][: 7 - depth // 2])
    if kind == "put":
        return Put(key, pick([value] * 5 + [None]), pick([0, 0, 0, 1, -2, None]), pick([0, 1]) > 0)
    if kind == "delete":
        return Delete(key, end, pick([False, True]))
    if kind == "range":
        sort = pick(["key", "key", "value", "create", "mod", "version"])
        revision, limit = pick([0, rng.randint(1, 12)]), rng.randint(0, 2)
        filters = {"min_mod": pick([0, 0, 4]), "max_create": pick([0, 0, 5])}
        return Range(key, end, limit, revision, sort, pick([False, True]), **filters)
    target = pick(["value", "create", "mod", "version", "lease"])
    operand = value if target == "value" else rng.randint(0, 3)
    compares = (Compare(key, target, pick(["==", "!=", "<", ">"]), operand, end),)
    then, otherwise = (
        tuple(draw_operation(rng, depth + 1) for _ in range(rng.randint(0, 3))) for _ in "ab"
    )
    return Txn(compares[: rng.randint(0, 1)], then, otherwise)


def draw_commands(rng: Any, count: int) -> list[Any]:
    commands = []
    for _ in range(count):
        lease = rng.choice([1, -2])
        others = [Grant(1000, lease), Grant(1000, lease), Revoke(lease), Compact(rng.randint(1, 9))]
        command = draw_operation(rng) if rng.randint(0, 4) else rng.choice(others)
        try:
            MACHINE.validate(command)
        except BadInput:
            continue
        commands.append(command)
    return commands


def every_command() -> list[Any]:
    return [
        Grant(100), Append(b"q", b"job", 1), Add(b"n", 5), Renew(1), TimeToLive(1, True),
        *draw_commands(random.Random(1), 40),
        LeaseClock(), Tick(0, 500), Tick(500, 200), ListLeases(), Configure(100), Status(),
        Changes(9), Grant(5000, 77), Put(b"held", b"x", 77),
    ]  # fmt: skip
