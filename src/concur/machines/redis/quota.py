"""The quota of the Redis machine: its size, its limit, and the commands that add to it.

The machine keeps the limit, but never enforces it; whoever submits a command does
(`concur.serve.pipeline.room`). If a write could fail because of the total size, writes to different
keys would no longer commute, and replicas of a protocol that reorders them would diverge.
"""

from msgspec.structs import replace

from concur.machines.redis import commands as c
from concur.machines.redis import group_commands, library_commands
from concur.machines.redis import queue_commands as q
from concur.machines.redis.collections import Applied, Handlers
from concur.machines.redis.key_table import KEY_BYTES, size_of
from concur.machines.redis.keyspace import Keyspace, value_at

EMPTY_BYTES = 64
"""The size of an empty store. As in Redis, a quota of one byte admits nothing."""

GROWING = frozenset((
    c.Set, c.SetWith, c.MSet, c.IncrBy, c.IncrByFloat, c.Append, c.HashSet, c.HashIncrBy,
    c.HashIncrByFloat, c.ListPush, q.ListPushExisting, q.ListSet, q.ListInsert, q.SetAdd,
    q.SortedAdd, q.StreamAdd, *group_commands.GROWING, *library_commands.GROWING,
))  # fmt: skip
"""What Redis refuses when it is full, except LMOVE, with which consumers drain a queue."""


def used_bytes(state: Keyspace) -> int:
    """Return the size of all databases, including expired keys that have not been swept."""
    return EMPTY_BYTES + sum([space.values.size for space in (state, *state.databases.values())])


def _key_usage(state: Keyspace, command: library_commands.KeyUsage) -> Applied:
    if value_at(state, command.key) is None:
        return state, None
    return state, KEY_BYTES + len(command.key) + size_of(state.values.get(command.key))


APPLY: Handlers = {
    library_commands.KeyUsage: _key_usage,
    c.SetQuota: lambda state, command: (replace(state, quota=command.size), None),
    c.Usage: lambda state, _: (state, (used_bytes(state), state.quota)),
}
