"""COPY and MOVE. Values are immutable, so both take constant time."""

from concur.machines.base import Refused
from concur.machines.redis.collections import Applied, Handlers
from concur.machines.redis.keyspace import (
    Keyspace,
    bind,
    database,
    expiry_at,
    unbind,
    value_at,
    with_database,
)
from concur.machines.redis.library_commands import Copy, Transfer


def _transfer(state: Keyspace, c: Transfer) -> Applied:
    (new, old), source = c.keys, database(state, c.source)
    if (c.source, old) == (c.target, new):
        raise Refused("source and destination objects are the same")
    value, at_ms = value_at(source, old), expiry_at(source, old)
    if value is None or not (c.overwrite or value_at(database(state, c.target), new) is None):
        return state, False
    if c.move:
        state = with_database(state, c.source, unbind(source, old))
    return with_database(state, c.target, bind(database(state, c.target), new, value, at_ms)), True


APPLY: Handlers = {
    Transfer: _transfer,
    Copy: lambda state, c: _transfer(state, Transfer(c.keys, c.overwrite)),
}
