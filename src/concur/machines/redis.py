"""The state machine behind the Redis gateway (`concur.serve.redis`): strings with expiry.

Keys and values are bytes. An absent key reads as None, as in `kv`, and is distinct from an empty
value. Errors use Redis's wording, and the gateway forwards them to clients.

**Time comes from the log.** Replicas never read a clock. A `Tick` command carries the time, and
TTLs count from the last tick (see `concur.machines.keyspace`). A key therefore expires at the same
log position on every replica, and histories stay linearizable however wrong the clocks are. Clock
skew can only shorten or lengthen a TTL, by at most the skew.

`event` uses the operation names of `kv` where they apply (get, put, append, cas, delete), so a
history of those operations can be checked against either machine.
"""

import re
from collections.abc import Callable
from operator import attrgetter
from typing import Any

import msgspec

from concur.errors import BadInput
from concur.machines.base import INT_MAX, INT_MIN, Machine, Refused
from concur.machines.globs import glob
from concur.machines.keyspace import (
    Keyspace,
    advance,
    bind,
    bind_all,
    cleared,
    expiry_at,
    from_snapshot,
    to_snapshot,
    unbind,
    value_at,
    walk,
)
from concur.machines.redis_commands import (
    COUNT_MAX,
    KEY_LENGTH_MAX,
    KEYS_MAX,
    LENGTH_MAX,
    MATCH_COST_MAX,
    PATTERN_LENGTH_MAX,
    READS,
    REPLY_LENGTH_MAX,
    TIME_MAX,
    WALKS_MAX,
    WRITES,
    WRITTEN_MAX,
    Append,
    Cas,
    DbSize,
    Delete,
    Exec,
    Exists,
    Expire,
    ExpireTime,
    FlushAll,
    Get,
    GetDelete,
    IncrBy,
    KeysLike,
    MGet,
    MSet,
    Scan,
    Set,
    SetWith,
    StrLen,
    Tick,
)
from concur.messages import encode

__all__ = [
    "COUNT_MAX",
    "KEYS_MAX",
    "KEY_LENGTH_MAX",
    "LENGTH_MAX",
    "MATCH_COST_MAX",
    "NOT_AN_INTEGER",
    "PATTERN_LENGTH_MAX",
    "READS",
    "REPLY_LENGTH_MAX",
    "TIME_MAX",
    "WALKS_MAX",
    "WRITES",
    "WRITTEN_MAX",
    "Append",
    "Cas",
    "DbSize",
    "Delete",
    "Exec",
    "Exists",
    "Expire",
    "ExpireTime",
    "FlushAll",
    "Get",
    "GetDelete",
    "IncrBy",
    "KeysLike",
    "MGet",
    "MSet",
    "Redis",
    "Scan",
    "Set",
    "SetWith",
    "StrLen",
    "Tick",
]

NOT_AN_INTEGER = "value is not an integer or out of range"

_READS = frozenset(READS)
_HEADER_BYTES_MAX = 5  # MessagePack's overhead for a bytes value
_NONE = encode(None)
_key = attrgetter("key")


class Redis(Machine[Keyspace, Any]):
    """Redis strings: byte values by key, with optional expiry.

    Its commands, such as `Get`, `Set` and `Expire`, are in `concur.machines.redis`.
    """

    name = "redis"
    commands = (*READS, *WRITES)

    def initial(self) -> Keyspace:
        return Keyspace()

    def apply(self, state: Keyspace, command: Any) -> tuple[Keyspace, Any]:
        kind = type(command)
        if kind is Set:
            return bind(state, command.key, command.value), None
        if kind is Get:
            return state, value_at(state, command.key)
        if kind is Exec:
            return self._exec(state, command)
        return _APPLY[kind](state, command)

    def run_all(
        self, state: Keyspace, commands: tuple[Any, ...], bytes_max: int
    ) -> tuple[Keyspace, tuple[bytes, ...]] | None:
        """Handle a batch of only SETs, or only GETs of existing keys without a TTL."""
        kinds = set(map(type, commands))
        if kinds not in ({Get}, {Set}) or type(self).apply is not Redis.apply:
            return None
        if Get in kinds:
            found: list[Any] = state.values.get_all(map(_key, commands))
            if set(map(type, found)) != {bytes}:
                return None
            fits = sum(map(len, found)) + _HEADER_BYTES_MAX * len(found) < bytes_max
            return (state, tuple(map(encode, found))) if fits else None
        if len(commands) >= bytes_max:
            return None
        pairs = {command.key: command.value for command in commands}
        return bind_all(state, pairs), (_NONE,) * len(commands)

    def read_only(self, command: Any) -> bool:
        kind = type(command)
        if kind is Exec:
            return all(map(self._body_is_read_only, command.bodies))
        return kind in _READS

    def conflicts(self, a: Any, b: Any) -> bool:
        if self.read_only(a) and self.read_only(b):
            return False
        one, other = self.key(a), self.key(b)
        return one is None or other is None or one == other

    def key(self, command: Any) -> bytes | None:
        keys = getattr(command, "keys", None)
        if keys is not None:
            return keys[0] if len(keys) == 1 else None
        return getattr(command, "key", None)

    def encode(self, command: Any) -> bytes:
        """Encode `command`, then decode it to check the limits that its field types declare."""
        body = super().encode(command)
        try:
            self._decoder.decode(body)
        except msgspec.ValidationError as error:
            message, _, place = str(error).partition(" - at ")
            at = re.match(r"`\$\[(\d+)\]", place)  # element 0 is the tag; the fields follow
            field = f".{command.__struct_fields__[int(at[1]) - 1]}" if at else ""
            raise BadInput(f"command redis: {type(command).__name__}{field}: {message}") from None
        return body

    def validate(self, command: Any) -> None:
        if type(command) is not MSet:  # `validate_all` relies on that
            return
        if len(command.pairs) % 2:
            raise BadInput("command redis: m-set of a key without a value")
        if any(len(key) > KEY_LENGTH_MAX for key in command.pairs[::2]):
            raise BadInput(f"command redis: m-set of a key of over {KEY_LENGTH_MAX} bytes")

    def validate_all(self, commands: tuple[Any, ...]) -> None:
        if MSet in set(map(type, commands)) or type(self).validate is not Redis.validate:
            super().validate_all(commands)

    # --- history events ---------------------------------------------------------------------------

    def event(self, command: Any) -> tuple[str, Any, Any]:
        kind = type(command)
        if kind is Delete and len(command.keys) == 1:
            return "delete", command.keys[0], None
        name = _EVENT_NAMES.get(kind) or str(kind.__struct_config__.tag)
        fields = msgspec.structs.astuple(command)
        if kind.__struct_fields__[:1] != ("key",):
            return name, None, fields
        key, *rest = fields
        return name, key, rest[0] if len(rest) == 1 else tuple(rest) or None

    def command(self, f: str, key: Any, value: Any) -> Any:
        if f == "delete" and key is not None:
            return self._build(f, key, value, ((key,),))
        kind = _KINDS.get(f)
        if kind is None or (key is None) == (kind.__struct_fields__[:1] == ("key",)):
            raise self.unknown_event(f, key, value)
        fields = kind.__struct_fields__
        if key is None:
            return self._build(f, key, value, value)
        if len(fields) == 2:
            value = (value,)
        return self._build(f, key, value, (key, *(value or ())))

    def _build(self, f: str, key: Any, value: Any, fields: Any) -> Any:
        try:
            made = _KINDS[f](*map(_frozen, fields))
            return self.decode(self.encode(made))
        except (BadInput, TypeError) as error:
            raise self.unknown_event(f, key, value, str(error)) from None

    def completion(self, command: Any, result: Any) -> tuple[str, Any, str | None]:
        if type(command) is Cas and type(result) is bool:
            value = (command.old, command.new)
            return ("ok", value, None) if result else ("fail", value, "mismatch")
        return super().completion(command, result)

    # --- snapshots --------------------------------------------------------------------------------

    def snapshot(self, state: Keyspace) -> bytes:
        return to_snapshot(state)

    def restore(self, data: bytes) -> Keyspace:
        return from_snapshot(data)

    def capture(self, state: Keyspace) -> Keyspace:
        state.values.settle()
        return state

    def _body_is_read_only(self, body: bytes) -> bool:
        try:
            return body[1:6] != _EXEC and self.read_only(self.recall(body))
        except BadInput:
            return True  # a malformed command gets an error result and changes nothing

    def _key_count(self, body: bytes) -> int:
        """Return the number of keys that a command counts toward the limit of a transaction."""
        try:
            command = self.recall(body)
        except BadInput:
            return 1
        if type(command) is MSet:
            return len(command.pairs) // 2
        return len(getattr(command, "keys", "1"))

    def _exec(self, state: Keyspace, command: Exec) -> tuple[Keyspace, tuple[bytes, ...]]:
        if sum(body[1:6] in _WALKS for body in command.bodies) > WALKS_MAX:
            raise Refused(f"more than {WALKS_MAX} KEYS or SCAN in a transaction")
        results = []
        left, keys_left = REPLY_LENGTH_MAX, WRITTEN_MAX
        for body in command.bodies:
            if body[1:6] == _EXEC:
                raise Refused("EXEC inside of EXEC")
            keys_left -= self._key_count(body)
            if keys_left < 0:
                raise Refused(f"more than {WRITTEN_MAX} keys in a transaction")
            state, result = self.run(state, body)
            results.append(result)
            left -= len(result)
            if left < 0:
                raise Refused(_TOO_LONG)
        return state, tuple(results)


_EVENT_NAMES: dict[Any, str] = {Set: "put", Delete: "delete-all"}
_KINDS = {
    _EVENT_NAMES.get(kind) or str(kind.__struct_config__.tag): kind for kind in Redis.commands
}
_KINDS["delete"] = Delete
_EXEC = b"\xa4exec"  # the encoded tag, which follows the one-byte array header of a body
_WALKS = (b"\xa9keys", b"\xa4scan")  # the first bytes of the tags "keys-like" and "scan"
_TOO_COSTLY = "it takes too long to compare so many bytes of keys with this pattern"
_TOO_LONG = f"the reply would be longer than {REPLY_LENGTH_MAX} bytes"


def _frozen(value: Any) -> Any:
    return tuple(value) if isinstance(value, list) else value


# --- command implementations ----------------------------------------------------------------------


def _mget(state: Keyspace, c: MGet) -> tuple[Keyspace, Any]:
    values = tuple([value_at(state, key) for key in c.keys])
    return state, _bounded(values)


def _exists(state: Keyspace, c: Exists) -> tuple[Keyspace, Any]:
    return state, sum(value_at(state, key) is not None for key in c.keys)


def _strlen(state: Keyspace, c: StrLen) -> tuple[Keyspace, Any]:
    return state, len(value_at(state, c.key) or b"")


def _expire_time(state: Keyspace, c: ExpireTime) -> tuple[Keyspace, Any]:
    if value_at(state, c.key) is None:
        return state, -2
    at_ms = expiry_at(state, c.key)
    return state, -1 if at_ms is None else at_ms


def _size(state: Keyspace, c: DbSize) -> tuple[Keyspace, Any]:
    return state, len(state.values)


def _scan(state: Keyspace, c: Scan) -> tuple[Keyspace, Any]:
    pattern = glob(c.match)
    left = MATCH_COST_MAX
    found: list[bytes] = []
    examined, count = 0, min(c.count, KEYS_MAX)
    for cursor, keys in walk(state, c.cursor):
        cost = sum(map(pattern.cost, keys))
        if examined and (examined >= count or cost > left):
            return state, (cursor, *_bounded(tuple(found)))
        if cost > left:
            raise Refused(_TOO_COSTLY)
        left -= cost
        examined += len(keys)
        found += pattern.matching(keys)
    return state, (0, *_bounded(tuple(found)))


def _keys(state: Keyspace, c: KeysLike) -> tuple[Keyspace, Any]:
    if len(state.values) > KEYS_MAX:
        raise Refused(f"KEYS in a store of more than {KEYS_MAX} keys, use SCAN")
    pattern = glob(c.match)
    keys = [key for _, group in walk(state, 0) for key in group]
    if sum(map(pattern.cost, keys)) > MATCH_COST_MAX:
        raise Refused(f"{_TOO_COSTLY}, use SCAN or a simpler one")
    return state, _bounded(tuple(sorted(pattern.matching(keys))))


def _bounded(found: tuple[Any, ...]) -> tuple[Any, ...]:
    if sum(len(each) for each in found if each is not None) > REPLY_LENGTH_MAX:
        raise Refused(_TOO_LONG)
    return found


def _set_with(state: Keyspace, c: SetWith) -> tuple[Keyspace, Any]:
    old = value_at(state, c.key)
    if c.only and (old is None) != (c.only == "nx"):
        return state, old if c.get else False
    at_ms = c.at_ms if c.ttl_ms is None else state.now_ms + c.ttl_ms
    if c.keep_ttl and old is not None:
        at_ms = expiry_at(state, c.key)
    return bind(state, c.key, c.value, at_ms), old if c.get else True


def _mset(state: Keyspace, c: MSet) -> tuple[Keyspace, Any]:
    keys = c.pairs[::2]
    if c.absent and any(value_at(state, key) is not None for key in keys):
        return state, False
    for key, value in zip(keys, c.pairs[1::2], strict=True):
        state = bind(state, key, value)
    return state, True


def _delete(state: Keyspace, c: Delete) -> tuple[Keyspace, Any]:
    count = 0
    for key in c.keys:
        count += value_at(state, key) is not None
        state = unbind(state, key)
    return state, count


def _get_delete(state: Keyspace, c: GetDelete) -> tuple[Keyspace, Any]:
    return unbind(state, c.key), value_at(state, c.key)


def _incr(state: Keyspace, c: IncrBy) -> tuple[Keyspace, Any]:
    value = value_at(state, c.key)
    total = (0 if value is None else _integer(value)) + c.by
    if not INT_MIN <= total <= INT_MAX:
        raise Refused("increment or decrement would overflow")
    return _rebind(state, c.key, b"%d" % total), total


def _append(state: Keyspace, c: Append) -> tuple[Keyspace, Any]:
    value = (value_at(state, c.key) or b"") + c.value
    if len(value) > LENGTH_MAX:
        raise Refused(f"string exceeds maximum allowed size ({LENGTH_MAX} bytes)")
    return _rebind(state, c.key, value), len(value)


def _cas(state: Keyspace, c: Cas) -> tuple[Keyspace, Any]:
    if value_at(state, c.key) != c.old:
        return state, False
    return (unbind(state, c.key) if c.new is None else _rebind(state, c.key, c.new)), True


def _expire(state: Keyspace, c: Expire) -> tuple[Keyspace, Any]:
    value = value_at(state, c.key)
    if value is None:
        return state, False
    old = expiry_at(state, c.key)
    at_ms = c.at_ms if c.ttl_ms is None else state.now_ms + c.ttl_ms
    if at_ms is None and old is None:
        return state, False
    if c.only and not _EXPIRE_CONDITIONS[c.only](old, at_ms):
        return state, False
    return bind(state, c.key, value, at_ms), True


def _flush(state: Keyspace, c: FlushAll) -> tuple[Keyspace, Any]:
    return cleared(state), None


def _tick(state: Keyspace, c: Tick) -> tuple[Keyspace, Any]:
    return advance(state, c.now_ms), None


def _rebind(state: Keyspace, key: bytes, value: bytes) -> Keyspace:
    """Replace the value of `key` and keep its expiry time, unless it has already expired."""
    at_ms = expiry_at(state, key)
    return bind(state, key, value, at_ms if at_ms is None or at_ms > state.now_ms else None)


def _integer(value: bytes) -> int:
    """Parse a 64-bit integer as Redis does: no spaces, plus sign or leading zeros."""
    try:
        number = int(value) if len(value) <= 20 else None
    except ValueError:
        number = None
    if number is None or b"%d" % number != value or not INT_MIN <= number <= INT_MAX:
        raise Refused(NOT_AN_INTEGER)
    return number


def _end(at_ms: int | None) -> int:
    return TIME_MAX * 4 if at_ms is None else at_ms


_EXPIRE_CONDITIONS: dict[str, Callable[[int | None, int | None], bool]] = {
    "nx": lambda old, new: old is None,
    "xx": lambda old, new: old is not None,
    "gt": lambda old, new: _end(new) > _end(old),
    "lt": lambda old, new: _end(new) < _end(old),
    "xx-lt": lambda old, new: old is not None and _end(new) < old,
}
_APPLY: dict[type, Callable[[Keyspace, Any], tuple[Keyspace, Any]]] = {
    MGet: _mget, Exists: _exists, StrLen: _strlen, ExpireTime: _expire_time, DbSize: _size,
    Scan: _scan, KeysLike: _keys, SetWith: _set_with, MSet: _mset, Delete: _delete,
    GetDelete: _get_delete, IncrBy: _incr, Append: _append, Cas: _cas, Expire: _expire,
    FlushAll: _flush, Tick: _tick,
}  # fmt: skip
