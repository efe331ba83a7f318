"""The hash and list commands of the Redis machine.

A command costs time in proportion to the elements that it reads or changes, not to the size of the
collection. Changing a collection keeps its TTL, and removing its last element deletes the key.
"""

from collections.abc import Callable
from itertools import chain
from typing import Any, TypeVar

from concur.machines.base import Refused
from concur.machines.redis import commands
from concur.machines.redis.commands import ELEMENTS_MAX, MATCH_COST_MAX, REPLY_LENGTH_MAX
from concur.machines.redis.globs import glob
from concur.machines.redis.keyspace import Keyspace, rebind, unbind, value_at
from concur.machines.redis.values import Hash, List, WrongType, add_float, add_integer
from concur.values import Map

T = TypeVar("T", Hash, List)
Applied = tuple[Keyspace, Any]

TOO_COSTLY = "it takes too long to compare so many bytes of keys with this pattern"
TOO_LONG = f"the reply would be longer than {REPLY_LENGTH_MAX} bytes"


def bounded(found: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return `found`, whose items are bytes or None. Raises Refused if a reply cannot hold them."""
    if sum(map(len, filter(None, found))) > REPLY_LENGTH_MAX:
        raise Refused(TOO_LONG)
    return found


def _load(state: Keyspace, key: bytes, kind: type[T]) -> T:
    value = value_at(state, key)
    if value is None:
        return kind()
    if not isinstance(value, kind):
        raise WrongType
    return value


def _store(state: Keyspace, key: bytes, value: Hash | List) -> Keyspace:
    count = len(value.fields if isinstance(value, Hash) else value.items)
    if count > ELEMENTS_MAX:
        raise Refused(f"a hash or list may have at most {ELEMENTS_MAX} elements")
    return rebind(state, key, value) if count else unbind(state, key)


# --- hashes ---------------------------------------------------------------------------------------


def _fields(state: Keyspace, key: bytes) -> Map[bytes, bytes]:
    return _load(state, key, Hash).fields


def _hash_get(state: Keyspace, c: commands.HashGet) -> Applied:
    return state, bounded(tuple(_fields(state, c.key).get_all(c.fields)))


def _hash_items(state: Keyspace, c: commands.HashItems) -> Applied:
    fields, pattern = _fields(state, c.key), glob(c.match)
    names = fields.keys()
    if sum(map(pattern.cost, names)) > MATCH_COST_MAX:
        raise Refused(TOO_COSTLY)
    found = pattern.matching(names)
    if c.part == "fields":
        return state, bounded(tuple(found))
    values = fields.get_all(found)
    items = values if c.part == "values" else chain.from_iterable(zip(found, values, strict=True))
    return state, bounded(tuple(items))


def _hash_length(state: Keyspace, c: commands.HashLength) -> Applied:
    return state, len(_fields(state, c.key))


def _hash_field_length(state: Keyspace, c: commands.HashFieldLength) -> Applied:
    value = _fields(state, c.key).get(c.field)
    return state, None if value is None else len(value)


def _hash_set(state: Keyspace, c: commands.HashSet) -> Applied:
    before = _fields(state, c.key)
    pairs = [pair for pair in c.items if not (c.absent and pair[0] in before)]
    if not pairs:
        return state, 0
    after = before.update(pairs)
    return _store(state, c.key, Hash(after)), len(after) - len(before)


def _hash_delete(state: Keyspace, c: commands.HashDelete) -> Applied:
    before = _fields(state, c.key)
    after = before.without(c.fields)
    count = len(before) - len(after)
    return _store(state, c.key, Hash(after)) if count else state, count


def _hash_incr(state: Keyspace, c: commands.HashIncrBy) -> Applied:
    fields = _fields(state, c.key)
    total = add_integer(fields.get(c.field), c.by, "hash value is not an integer")
    return _store(state, c.key, Hash(fields.put(c.field, b"%d" % total))), total


def _hash_incr_float(state: Keyspace, c: commands.HashIncrByFloat) -> Applied:
    add_float(None, c.by)  # Redis checks the increment before the type
    fields = _fields(state, c.key)
    total = add_float(fields.get(c.field), c.by, "hash value is not a float")
    return _store(state, c.key, Hash(fields.put(c.field, total))), total


# --- lists ----------------------------------------------------------------------------------------


def _positions(held: List, start: int, stop: int) -> range:
    """Return the positions in `held.items` of the indexes `start` to `stop`, both included."""
    length = len(held.items)
    start = min(max(start + length, 0) if start < 0 else start, length)
    stop = min(stop + length if stop < 0 else stop, length - 1)
    return range(held.first + start, held.first + max(stop + 1, start))


def _keep(held: List, kept: range) -> List:
    dropped = chain(range(held.first, kept.start), range(kept.stop, held.first + len(held.items)))
    return List(held.items.without(dropped), kept.start)


def _list_length(state: Keyspace, c: commands.ListLength) -> Applied:
    return state, len(_load(state, c.key, List).items)


def _list_range(state: Keyspace, c: commands.ListRange) -> Applied:
    held = _load(state, c.key, List)
    return state, bounded(tuple(held.items.get_all(_positions(held, c.start, c.stop))))


def _list_push(state: Keyspace, c: commands.ListPush) -> Applied:
    held = _load(state, c.key, List)
    if c.left:
        first = held.first - len(c.items)
        items = held.items.update(enumerate(reversed(c.items), first))
    else:
        first = held.first
        items = held.items.update(enumerate(c.items, first + len(held.items)))
    return _store(state, c.key, List(items, first)), len(items)


def _list_pop(state: Keyspace, c: commands.ListPop) -> Applied:
    held = _load(state, c.key, List)
    if not len(held.items):
        return state, None
    if not c.count:
        return state, ()
    if c.left:
        taken, kept = _positions(held, 0, c.count - 1), _positions(held, c.count, -1)
    else:
        taken, kept = _positions(held, -c.count, -1)[::-1], _positions(held, 0, -c.count - 1)
    return _store(state, c.key, _keep(held, kept)), bounded(tuple(held.items.get_all(taken)))


def _list_trim(state: Keyspace, c: commands.ListTrim) -> Applied:
    held = _load(state, c.key, List)
    return _store(state, c.key, _keep(held, _positions(held, c.start, c.stop))), None


APPLY: dict[type, Callable[[Keyspace, Any], Applied]] = {
    commands.HashGet: _hash_get, commands.HashItems: _hash_items,
    commands.HashLength: _hash_length, commands.HashFieldLength: _hash_field_length,
    commands.HashSet: _hash_set, commands.HashDelete: _hash_delete,
    commands.HashIncrBy: _hash_incr, commands.HashIncrByFloat: _hash_incr_float,
    commands.ListLength: _list_length, commands.ListRange: _list_range,
    commands.ListPush: _list_push, commands.ListPop: _list_pop, commands.ListTrim: _list_trim,
}  # fmt: skip
