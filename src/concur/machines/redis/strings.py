"""The commands of the Redis machine on whole strings."""

from concur._internal.steps import STEP_ITEMS, Steps
from concur.machines.base import Refused
from concur.machines.redis import commands as cmd
from concur.machines.redis import keyspace
from concur.machines.redis.keyspace import Applied, Handlers, Keyspace, bind, rebind, value_at
from concur.machines.redis.limits import bounded
from concur.machines.redis.values import WrongType, add_float, add_integer


def load_string(state: Keyspace, key: bytes) -> bytes | None:
    """Return the string at `key`, or None if it is absent. Raises WrongType."""
    value = value_at(state, key)
    if value is None or type(value) is bytes:
        return value
    raise WrongType


def _get(state: Keyspace, c: cmd.Get) -> Applied:
    return state, load_string(state, c.key)


def _set(state: Keyspace, c: cmd.Set) -> Applied:
    return bind(state, c.key, c.value), None


def _mget(state: Keyspace, c: cmd.MGet) -> Applied:
    values = [value_at(state, key) for key in c.keys]
    return state, bounded(tuple([value if type(value) is bytes else None for value in values]))


def _strlen(state: Keyspace, c: cmd.StrLen) -> Applied:
    return state, len(load_string(state, c.key) or b"")


def _get_range(state: Keyspace, c: cmd.GetRange) -> Applied:
    value = load_string(state, c.key) or b""
    if c.stop < c.start < 0:
        return state, b""
    start, stop = (max(at + len(value), 0) if at < 0 else at for at in (c.start, c.stop))
    return state, value[start : stop + 1]


def _set_with(state: Keyspace, c: cmd.SetWith) -> Applied:
    old = load_string(state, c.key) if c.get else value_at(state, c.key)
    if c.only and (old is None) != (c.only == "nx"):
        return state, old if c.get else False
    at_ms = c.at_ms if c.ttl_ms is None else state.now_ms + c.ttl_ms
    if c.keep_ttl and old is not None:
        at_ms = keyspace.expiry_at(state, c.key)
    return bind(state, c.key, c.value, at_ms), old if c.get else True


def _mset(state: Keyspace, c: cmd.MSet) -> Steps[Applied]:
    keys = c.pairs[::2]
    if c.absent and any(value_at(state, key) is not None for key in keys):
        return state, False
    for count, (key, value) in enumerate(zip(keys, c.pairs[1::2], strict=True), 1):
        state = bind(state, key, value)
        if not count % STEP_ITEMS:
            yield
    return state, True


def _get_delete(state: Keyspace, c: cmd.GetDelete) -> Applied:
    value = load_string(state, c.key)
    return keyspace.unbind(state, c.key), value


def _incr(state: Keyspace, c: cmd.IncrBy) -> Applied:
    total = add_integer(load_string(state, c.key), c.by)
    return rebind(state, c.key, b"%d" % total), total


def _incr_float(state: Keyspace, c: cmd.IncrByFloat) -> Applied:
    total = add_float(load_string(state, c.key), c.by)
    return rebind(state, c.key, total), total


def _append(state: Keyspace, c: cmd.Append) -> Applied:
    value = (load_string(state, c.key) or b"") + c.value
    if len(value) > cmd.LENGTH_MAX:
        raise Refused(f"string exceeds maximum allowed size ({cmd.LENGTH_MAX} bytes)")
    return rebind(state, c.key, value), len(value)


def _cas(state: Keyspace, c: cmd.Cas) -> Applied:
    if load_string(state, c.key) != c.old:
        return state, False
    return (keyspace.unbind(state, c.key) if c.new is None else rebind(state, c.key, c.new)), True


HANDLERS: Handlers = {
    cmd.MGet: _mget, cmd.StrLen: _strlen, cmd.GetRange: _get_range, cmd.SetWith: _set_with,
    cmd.MSet: _mset, cmd.GetDelete: _get_delete, cmd.IncrBy: _incr, cmd.IncrByFloat: _incr_float,
    cmd.Append: _append, cmd.Cas: _cas, cmd.Get: _get, cmd.Set: _set,
}  # fmt: skip
