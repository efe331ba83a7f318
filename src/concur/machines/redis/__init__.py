"""The state machine behind the Redis gateway (`concur.serve.redis`).

Keys are bytes, and values are bytes or collections. An absent key reads as None, as in `kv`, and
is distinct from an empty value. Errors use Redis's wording, and the gateway forwards them to
clients.

**Time comes from the log.** Replicas never read a clock. A `Tick` command carries the time, and
TTLs count from the last tick (see `concur.machines.redis.keyspace`). A key therefore expires at the
same log position on every replica, and histories stay linearizable however wrong the clocks are.
Clock skew can only shorten or lengthen a TTL, by at most the skew.

`event` uses the operation names of `kv` where they apply (get, put, append, cas, delete), so a
history of those operations can be checked against either machine.
"""

import re
from collections.abc import Callable, Generator, Iterable
from itertools import chain
from operator import attrgetter
from typing import Any

import msgspec
from msgspec.structs import replace

from concur import features
from concur._internal.steps import STEP_ITEMS, Steps, finish
from concur.errors import BadInput
from concur.machines.base import Footprint, Machine, Refused
from concur.machines.redis import (
    algebra,
    bits,
    collections,
    copies,
    group_reports,
    groups,
    hashes,
    lists,
    members,
    pieces,
    quota,
    sets,
    sorted_sets,
    streams,
)
from concur.machines.redis.bits import load_string
from concur.machines.redis.catalog import READS, WRITES
from concur.machines.redis.collections import (
    TOO_COSTLY,
    SlicedHandlers,
    allowed,
    bounded,
    sorted_matches,
)
from concur.machines.redis.commands import (
    COUNT_MAX,
    DATABASES,
    ELEMENTS_MAX,
    KEY_LENGTH_MAX,
    KEYS_MAX,
    LENGTH_MAX,
    LEVEL_2_MESSAGE_LENGTH_MAX,
    MATCH_COST_MAX,
    MESSAGE_LENGTH_MAX,
    MESSAGES_BYTES_MAX,
    MESSAGES_MAX,
    PATTERN_LENGTH_MAX,
    REPLY_LENGTH_MAX,
    SCRIPTS,
    TIME_MAX,
    WALKS_MAX,
    WRITTEN_MAX,
    Append,
    Cas,
    Commit,
    DbSize,
    Delete,
    DeleteOverdue,
    Exec,
    ExecIf,
    Exists,
    Expire,
    ExpireTime,
    FlushAll,
    FlushDb,
    Get,
    GetDelete,
    GetExpire,
    GetRange,
    HashDelete,
    HashFieldLength,
    HashGet,
    HashIncrBy,
    HashIncrByFloat,
    HashItems,
    HashLength,
    HashSet,
    IncrBy,
    IncrByFloat,
    InDatabase,
    KeyOverdue,
    KeysLike,
    ListLength,
    ListPop,
    ListPush,
    ListRange,
    ListTrim,
    LongExec,
    MGet,
    MSet,
    Overdue,
    Publish,
    Published,
    Rename,
    Scan,
    Set,
    SetQuota,
    SetWith,
    Stamps,
    StrLen,
    Tick,
    TypeOf,
    Unlimited,
    Usage,
    Watch,
)
from concur.machines.redis.digest import contents
from concur.machines.redis.globs import glob
from concur.machines.redis.key_table import SCAN_BUCKETS
from concur.machines.redis.keyspace import (
    Keyspace,
    advance,
    bind,
    bind_all,
    cleared,
    database,
    due,
    expiry_at,
    key_counts,
    plain_strings,
    rebind,
    settle,
    stamp_of,
    unbind,
    value_at,
    walk,
    watch,
    with_database,
    with_shared,
)
from concur.machines.redis.library_commands import Mark, RandomKey
from concur.machines.redis.queue_commands import (
    AnyExists,
    Length,
    LiftLimits,
    ListFind,
    ListInsert,
    ListMove,
    ListPushExisting,
    ListRemove,
    ListSet,
    PopFirst,
    RemoveMembers,
    ScanMembers,
    SetAdd,
    SetContains,
    SetMembers,
    SetMove,
    SetPick,
    SetPop,
    SortedAdd,
    SortedCount,
    SortedPop,
    SortedRange,
    SortedRank,
    SortedRemoveRange,
    SortedScores,
    StreamAdd,
    StreamDelete,
    StreamRange,
    StreamRead,
    StreamTrim,
)
from concur.machines.redis.snapshot import (
    from_snapshot,
    from_snapshot_steps,
    to_pieces,
    to_snapshot,
    to_version_1,
)
from concur.machines.redis.transactions import (
    CONTAINERS,
    bodies_of,
    exempted,
    is_read_only,
    member,
    transact,
    unwrap,
)
from concur.machines.redis.unlimited import Exemption, decode_wide, exempt_call, use_exemption
from concur.machines.redis.values import (
    NOT_AN_INTEGER,
    Channels,
    WrongType,
    add_float,
    add_integer,
    type_name,
)
from concur.messages import encode

__all__ = [
    "COUNT_MAX",
    "DATABASES",
    "ELEMENTS_MAX",
    "KEYS_MAX",
    "KEY_LENGTH_MAX",
    "LENGTH_MAX",
    "MATCH_COST_MAX",
    "MESSAGE_LENGTH_MAX",
    "NOT_AN_INTEGER",
    "PATTERN_LENGTH_MAX",
    "READS",
    "REPLY_LENGTH_MAX",
    "SCRIPTS",
    "TIME_MAX",
    "WALKS_MAX",
    "WRITES",
    "WRITTEN_MAX",
    "AnyExists",
    "Append",
    "Cas",
    "Commit",
    "DbSize",
    "Delete",
    "DeleteOverdue",
    "Exec",
    "ExecIf",
    "Exists",
    "Expire",
    "ExpireTime",
    "FlushAll",
    "FlushDb",
    "Get",
    "GetDelete",
    "GetExpire",
    "GetRange",
    "HashDelete",
    "HashFieldLength",
    "HashGet",
    "HashIncrBy",
    "HashIncrByFloat",
    "HashItems",
    "HashLength",
    "HashSet",
    "InDatabase",
    "IncrBy",
    "IncrByFloat",
    "KeyOverdue",
    "KeysLike",
    "Length",
    "LiftLimits",
    "ListFind",
    "ListInsert",
    "ListLength",
    "ListMove",
    "ListPop",
    "ListPush",
    "ListPushExisting",
    "ListRange",
    "ListRemove",
    "ListSet",
    "ListTrim",
    "LongExec",
    "MGet",
    "MSet",
    "Overdue",
    "PopFirst",
    "Publish",
    "Published",
    "Redis",
    "RemoveMembers",
    "Rename",
    "Scan",
    "ScanMembers",
    "Set",
    "SetAdd",
    "SetContains",
    "SetMembers",
    "SetMove",
    "SetPick",
    "SetPop",
    "SetQuota",
    "SetWith",
    "SortedAdd",
    "SortedCount",
    "SortedPop",
    "SortedRange",
    "SortedRank",
    "SortedRemoveRange",
    "SortedScores",
    "Stamps",
    "StrLen",
    "StreamAdd",
    "StreamDelete",
    "StreamRange",
    "StreamRead",
    "StreamTrim",
    "Tick",
    "TypeOf",
    "Unlimited",
    "Usage",
    "Watch",
]

_READS = frozenset(READS)
_HEADER_BYTES_MAX = 5  # MessagePack's overhead for a bytes value
_NONE = encode(None)
_key = attrgetter("key")


class Redis(Machine[Keyspace, Any]):
    """Redis strings, hashes, lists, sets, sorted sets and streams by key, with optional expiry.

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
            value = value_at(state, command.key)
            if type(value) is bytes or value is None:
                return state, value
            raise WrongType
        apply = _APPLY.get(kind)
        if apply is not None:
            return apply(state, command)
        return finish(self._steps(state, command))

    def apply_steps(self, state: Keyspace, command: Any) -> Steps[tuple[Keyspace, Any]] | None:
        kind = type(command)
        if kind not in _SLICED:
            return None
        if kind not in pieces.FIELDS:
            return self._steps(state, command)
        return pieces.apply_pieces(self, state, command) if pieces.is_divisible(command) else None

    def _steps(self, state: Keyspace, command: Any) -> Steps[tuple[Keyspace, Any]]:
        if type(command) is InDatabase:
            return self._in_database(state, *unwrap(self, command))
        if type(command) is Unlimited:
            inner = exempt_call(lambda: exempted(self, command))
            return Exemption().run(self._in_database(state, 0, inner))
        if type(command) in CONTAINERS:
            return transact(self, state, command)
        return _STEPS[type(command)](state, command)

    def recall(self, body: bytes) -> Any:
        try:
            return Machine.recall(self, body)
        except BadInput:
            if not use_exemption():
                raise
        return decode_wide(self, body)

    def _in_database(self, state: Keyspace, number: int, command: Any) -> Steps[Any]:
        if command is None:
            raise BadInput("command redis: Unlimited: the body is malformed, or itself Unlimited")
        if type(command) is Watch:
            return _watch(state, command, number)
        before = database(state, number)
        steps = self.apply_steps(before, command) if self._has_steps else None
        after, result = self.apply(before, command) if steps is None else (yield from steps)
        return state if after is before else with_database(state, number, after), result

    def run_all(
        self, state: Keyspace, commands: tuple[Any, ...], bytes_max: int
    ) -> tuple[Keyspace, tuple[bytes, ...]] | None:
        """Handle a batch of GETs of existing keys without a TTL, or of SETs after any tick."""
        ticks = 1 if commands and type(commands[0]) is Tick else 0
        kinds = set(map(type, commands[ticks:]))
        if type(self).apply is not Redis.apply:
            return None
        if kinds == {Get} and not ticks:
            found = plain_strings(state, map(_key, commands))
            if found is None:
                return None
            fits = sum(map(len, found)) + _HEADER_BYTES_MAX * len(found) < bytes_max
            return (state, tuple(map(encode, found))) if fits else None
        if kinds != {Set} or len(commands) >= bytes_max:
            return None
        if ticks:
            state = advance(state, commands[0].now_ms)
        pairs = {command.key: command.value for command in commands[ticks:]}
        return bind_all(state, pairs), (_NONE,) * len(commands)

    def read_only(self, command: Any) -> bool:
        kind = type(command)
        if kind is Unlimited:
            return exempt_call(lambda: self.read_only(exempted(self, command)))
        if kind not in _NESTING:
            return kind in _READS
        return not (kind is Commit and command.claim_ms) and is_read_only(self, bodies_of(command))

    def may_grow(self, command: Any) -> bool:
        """A `Commit` passes, since its gateway has admitted each of its scripts."""
        kind, inside = type(command), [command]
        if kind is Unlimited:
            return exempt_call(lambda: self.may_grow(exempted(self, command)))
        if kind in quota.GROWING or (kind is LongExec and command.grows):
            return True
        if kind in _NESTING and kind is not Commit:
            inside = [member(self, body)[1] for body in bodies_of(command)]
        return any(
            type(c) in quota.GROWING or (type(c) is Cas and c.new is not None) for c in inside
        )

    def footprint(self, state: Keyspace) -> Footprint:
        used = quota.used_bytes(state)
        return Footprint(used, used, state.quota)

    def conflicts(self, a: Any, b: Any) -> bool:
        if self.read_only(a) and self.read_only(b):
            return False
        one, other = self.key(a), self.key(b)
        return one is None or other is None or one == other

    def key(self, command: Any) -> bytes | tuple[int, bytes] | None:
        kind = type(command)
        if kind is InDatabase:
            number, inner = member(self, encode(command))
            key: Any = self.key(inner)
            return None if key is None else (number, key)
        if kind is Unlimited:
            return self.key(exempted(self, command))
        if kind is Watch:  # it numbers its stamps, and may evict those of other keys
            return None
        keys = getattr(command, "keys", None)
        if keys is not None:
            return keys[0] if len(keys) == 1 else None
        return getattr(command, "key", None)

    def level_of(self, commands: Iterable[Any]) -> int:
        commands = tuple(commands)
        level = super().level_of(commands)
        if _LEVEL_VARIES.isdisjoint(map(type, commands)):
            return level
        inside = [member(self, b) for c in commands if type(c) in _NESTING for b in bodies_of(c)]
        inner = [command for _, command in inside]
        if any(number for number, _ in inside):
            level = max(level, features.COLLECTIONS)
        return max(level, super().level_of(inner), *map(_level_of_options, (*commands, *inner)))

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

    def snapshot_at(self, state: Keyspace, level: int) -> bytes:
        old = level < features.COLLECTIONS and type(self).snapshot is Redis.snapshot
        return (old and to_version_1(state)) or self.snapshot(state)

    def snapshot_pieces(self, state: Keyspace, level: int) -> Iterable[bytes]:
        old = level < features.COLLECTIONS and to_version_1(state)
        return (old,) if old else to_pieces(state)

    def restore(self, data: bytes) -> Keyspace:
        return from_snapshot(data)

    def restore_steps(
        self, read: Callable[[int], bytes], size: int
    ) -> Generator[None, None, Keyspace]:
        if type(self).restore is not Redis.restore:
            return super().restore_steps(read, size)
        return from_snapshot_steps(read, size)

    def digest_items(self, state: Keyspace) -> Iterable[Any]:
        return contents(state)

    def capture(self, state: Keyspace) -> Keyspace:
        settle(state)
        return state


_EVENT_NAMES: dict[Any, str] = {Set: "put", Delete: "delete-all"}
_KINDS = {
    _EVENT_NAMES.get(kind) or str(kind.__struct_config__.tag): kind for kind in Redis.commands
}
_KINDS["delete"] = Delete
_NESTING = frozenset((Exec, ExecIf, Commit, InDatabase))
_LEVEL_VARIES = _NESTING | {Scan, SetWith, Expire, HashItems, Publish}


def _level_of_options(command: Any) -> int:
    """Return the first level that neither ignores nor rejects a field of `command`."""
    kind = type(command)
    if (
        (kind is HashItems and command.cursor)
        or (kind is Scan and command.kind in ("set", "zset", "stream"))
        or (kind is Publish and len(command.message) > LEVEL_2_MESSAGE_LENGTH_MAX)
    ):
        return features.ANNOUNCED
    is_far = (kind is SetWith or kind is Expire) and abs(command.at_ms or 0) > TIME_MAX
    return features.COLLECTIONS if is_far or (kind is Scan and command.kind) else features.FIRST


def _frozen(value: Any) -> Any:
    return tuple(value) if isinstance(value, list) else value


# --- command implementations ----------------------------------------------------------------------


def _mget(state: Keyspace, c: MGet) -> tuple[Keyspace, Any]:
    values = [value_at(state, key) for key in c.keys]
    return state, bounded(tuple([value if type(value) is bytes else None for value in values]))


def _exists(state: Keyspace, c: Exists) -> tuple[Keyspace, Any]:
    return state, sum(value_at(state, key) is not None for key in c.keys)


def _strlen(state: Keyspace, c: StrLen) -> tuple[Keyspace, Any]:
    return state, len(load_string(state, c.key) or b"")


def _expire_time(state: Keyspace, c: ExpireTime) -> tuple[Keyspace, Any]:
    if value_at(state, c.key) is None:
        return state, -2
    at_ms = expiry_at(state, c.key)
    return state, -1 if at_ms is None else at_ms


def _size(state: Keyspace, c: DbSize) -> tuple[Keyspace, Any]:
    return state, key_counts(state)[0]


def _scan(state: Keyspace, c: Scan) -> Steps[tuple[Keyspace, Any]]:
    pattern = glob(c.match)
    left = MATCH_COST_MAX
    found: list[bytes] = []
    examined, count = 0, allowed(c.count, KEYS_MAX)
    for cursor, keys in walk(state, c.cursor):
        cost = sum(map(pattern.cost, keys))
        if examined and (examined >= count or cost > left):
            return state, (cursor, *bounded(tuple(found)))
        if cost > left:
            raise Refused(TOO_COSTLY)
        left -= cost
        examined += len(keys)
        matching = pattern.matching(keys)
        if c.kind:
            matching = [key for key in matching if type_name(value_at(state, key)) == c.kind]
        found += matching
        yield
    return state, (0, *bounded(tuple(found)))


def _keys(state: Keyspace, c: KeysLike) -> Steps[tuple[Keyspace, Any]]:
    count = key_counts(state)[0]
    if count > (most := allowed(count, KEYS_MAX)):
        raise Refused(f"KEYS in a store of more than {most} keys, use SCAN")
    keys: list[bytes] = []
    for _, group in walk(state, 0):
        keys += group
        yield
    found = yield from sorted_matches(keys, c.match, ", use SCAN or a simpler one")
    return state, bounded(tuple(found))


def _random_key(state: Keyspace, c: RandomKey) -> Steps[tuple[Keyspace, Any]]:
    draw, start = divmod(c.seed, SCAN_BUCKETS)
    found: dict[bytes, None] = {}
    for _, keys in chain(walk(state, start), walk(state, 0)):
        found |= dict.fromkeys(keys)
        if len(found) >= 32:  # a single bucket would favor the keys that follow empty ones
            break
        yield
    return state, list(found)[draw % len(found)] if found else None


def _type_of(state: Keyspace, c: TypeOf) -> tuple[Keyspace, Any]:
    return state, type_name(value_at(state, c.key))


def _get_range(state: Keyspace, c: GetRange) -> tuple[Keyspace, Any]:
    value = load_string(state, c.key) or b""
    if c.stop < c.start < 0:
        return state, b""
    start, stop = (max(at + len(value), 0) if at < 0 else at for at in (c.start, c.stop))
    return state, value[start : stop + 1]


def _set_with(state: Keyspace, c: SetWith) -> tuple[Keyspace, Any]:
    old = load_string(state, c.key) if c.get else value_at(state, c.key)
    if c.only and (old is None) != (c.only == "nx"):
        return state, old if c.get else False
    at_ms = c.at_ms if c.ttl_ms is None else state.now_ms + c.ttl_ms
    if c.keep_ttl and old is not None:
        at_ms = expiry_at(state, c.key)
    return bind(state, c.key, c.value, at_ms), old if c.get else True


def _mset(state: Keyspace, c: MSet) -> Steps[tuple[Keyspace, Any]]:
    keys = c.pairs[::2]
    if c.absent and any(value_at(state, key) is not None for key in keys):
        return state, False
    for count, (key, value) in enumerate(zip(keys, c.pairs[1::2], strict=True), 1):
        state = bind(state, key, value)
        if not count % STEP_ITEMS:
            yield
    return state, True


def _delete(state: Keyspace, c: Delete) -> tuple[Keyspace, Any]:
    count = 0
    for key in c.keys:
        count += value_at(state, key) is not None
        state = unbind(state, key)
    return state, count


def _get_delete(state: Keyspace, c: GetDelete) -> tuple[Keyspace, Any]:
    return unbind(state, c.key), load_string(state, c.key)


def _incr(state: Keyspace, c: IncrBy) -> tuple[Keyspace, Any]:
    total = add_integer(load_string(state, c.key), c.by)
    return rebind(state, c.key, b"%d" % total), total


def _incr_float(state: Keyspace, c: IncrByFloat) -> tuple[Keyspace, Any]:
    total = add_float(load_string(state, c.key), c.by)
    return rebind(state, c.key, total), total


def _append(state: Keyspace, c: Append) -> tuple[Keyspace, Any]:
    value = (load_string(state, c.key) or b"") + c.value
    if len(value) > LENGTH_MAX:
        raise Refused(f"string exceeds maximum allowed size ({LENGTH_MAX} bytes)")
    return rebind(state, c.key, value), len(value)


def _cas(state: Keyspace, c: Cas) -> tuple[Keyspace, Any]:
    if load_string(state, c.key) != c.old:
        return state, False
    return (unbind(state, c.key) if c.new is None else rebind(state, c.key, c.new)), True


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


def _get_expire(state: Keyspace, c: GetExpire) -> tuple[Keyspace, Any]:
    value = load_string(state, c.key)
    return _expire(state, Expire(c.key, c.at_ms, c.ttl_ms))[0], value


def _rename(state: Keyspace, c: Rename) -> tuple[Keyspace, Any]:
    old, new = c.keys
    value = value_at(state, old)
    if value is None:
        raise Refused("no such key")
    if old == new or (c.absent and value_at(state, new) is not None):
        return state, not c.absent
    return bind(unbind(state, old), new, value, expiry_at(state, old)), True


def _flush_all(state: Keyspace, c: FlushAll) -> tuple[Keyspace, Any]:
    for number, space in state.databases.items():
        if number != SCRIPTS and not c.only_first:
            state = with_database(state, number, cleared(space))
    return cleared(state), None


def _flush_db(state: Keyspace, c: FlushDb) -> tuple[Keyspace, Any]:
    return cleared(state), None


def _mark(state: Keyspace, c: Mark | Watch) -> tuple[Keyspace, int]:
    watches = state.shared.watches + 1
    return with_shared(state, replace(state.shared, watches=watches)), watches


def _watch(state: Keyspace, c: Watch, number: int = 0) -> tuple[Keyspace, Any]:
    state, watches = _mark(state, c)
    space = watch(database(state, number), c.keys, watches)
    return with_database(state, number, space), _stamps(space, Stamps(c.keys))[1]


def _stamps(state: Keyspace, c: Stamps) -> tuple[Keyspace, Any]:
    return state, tuple([stamp_of(state, key) for key in c.keys])


def _publish(state: Keyspace, c: Publish) -> tuple[Keyspace, Any]:
    before = state.shared.channels
    messages, end = before.messages.put(before.end, (c.channel, c.message)), before.end + 1
    size = before.size + len(c.channel) + len(c.message)
    while len(messages) > MESSAGES_MAX or size > MESSAGES_BYTES_MAX:
        oldest = end - len(messages)
        size -= sum(map(len, messages[oldest]))
        messages = messages.remove(oldest)
    return with_shared(state, replace(state.shared, channels=Channels(messages, end, size))), None


def _published(state: Keyspace, c: Published) -> tuple[Keyspace, Any]:
    return state, state.shared.channels.end


def _tick(state: Keyspace, c: Tick) -> tuple[Keyspace, Any]:
    return advance(state, c.now_ms), None


def _overdue(state: Keyspace, c: Overdue) -> tuple[Keyspace, Any]:
    return state, due(state, c.now_ms)


def _key_overdue(state: Keyspace, c: KeyOverdue) -> tuple[Keyspace, Any]:
    return state, state.now_ms < _end(expiry_at(state, c.key)) <= c.now_ms


def _delete_overdue(state: Keyspace, c: DeleteOverdue) -> tuple[Keyspace, Any]:
    return unbind(state, c.key) if _key_overdue(state, c)[1] else state, None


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
    GetDelete: _get_delete, IncrBy: _incr, Append: _append, Cas: _cas, Expire: _expire,
    Overdue: _overdue, KeyOverdue: _key_overdue, DeleteOverdue: _delete_overdue,
    FlushAll: _flush_all, FlushDb: _flush_db, Tick: _tick, TypeOf: _type_of, GetRange: _get_range,
    IncrByFloat: _incr_float, GetExpire: _get_expire, Rename: _rename, Watch: _watch,
    Stamps: _stamps, Publish: _publish, Published: _published, **collections.APPLY, **hashes.APPLY,
    **lists.APPLY, **sets.APPLY, **sorted_sets.APPLY, **streams.APPLY, **members.APPLY,
    **quota.APPLY, SetWith: _set_with, Delete: _delete, **groups.APPLY, **copies.APPLY, Mark: _mark,
}  # fmt: skip
_STEPS: SlicedHandlers = {
    Scan: _scan, KeysLike: _keys, MSet: _mset, **hashes.STEPS, **lists.STEPS, **sets.STEPS,
    **sorted_sets.STEPS, **streams.STEPS, **members.STEPS, **groups.STEPS, **group_reports.STEPS,
    **algebra.STEPS, **bits.STEPS, RandomKey: _random_key,
}  # fmt: skip
_SLICED = CONTAINERS | {InDatabase, *pieces.FIELDS, *_STEPS}
