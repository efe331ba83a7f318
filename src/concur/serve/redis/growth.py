"""Lift the limit on hashes and lists before one of them reaches it.

Feature level 2 refuses a 65,537th element, and a command must have the same result in every
release. `LiftLimits` needs level 3, after which a cluster cannot go back to level 2. It is
therefore sent only when a collection is on its way to that size, unless the node cannot tell.
"""

from collections.abc import Iterable
from itertools import chain, repeat
from typing import Any

from concur.features import ANNOUNCED
from concur.machines.redis import commands as m
from concur.machines.redis.collections import length_at
from concur.machines.redis.keyspace import Keyspace, database
from concur.machines.redis.transactions import NESTING, members_of
from concur.serve.pipeline.gate import Gate

NEAR = m.ELEMENTS_MAX // 8
"""The length at which to lift the limit. The margin is for a local replica that lags."""

_GROWING = frozenset((
    m.ListPush, m.ListPushExisting, m.ListInsert, m.ListMove, m.HashSet, m.HashIncrBy,
    m.HashIncrByFloat,
))  # fmt: skip
_OUTER = NESTING | {m.Unlimited}
_RELEVANT = _GROWING | _OUTER


def needs_lift(gate: Gate, state: Keyspace, commands: tuple[Any, ...], near: int = NEAR) -> bool:
    """Return whether `commands` grow a collection beyond `near`, and the limit can be lifted."""
    if gate.level < ANNOUNCED or state.lifted or _RELEVANT.isdisjoint(map(type, commands)):
        return False
    added = 0
    for number, c in _members(gate, commands):
        kind = type(c)
        if kind in _GROWING:
            added += len(getattr(c, "items", "1"))
            key = c.keys[1] if kind is m.ListMove else c.key
            if length_at(database(state, number) if number else state, key) + added > near:
                return True
    return False


def _members(gate: Gate, commands: tuple[Any, ...]) -> Iterable[tuple[int, Any]]:
    if _OUTER.isdisjoint(map(type, commands)):
        return zip(repeat(0), commands)
    return chain.from_iterable(members_of(gate.machine.inner, outer) for outer in commands)
