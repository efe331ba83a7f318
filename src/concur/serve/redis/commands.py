"""Translate Redis requests into commands of the replicated Redis state machine.

`COMMANDS` is the table of these requests. Each entry's `translate(args, clock_ms)` returns
the machine command and the shape of its reply, or raises `CommandError` with the error text for the
client.
"""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from concur.machines.base import INT_MAX, INT_MIN
from concur.machines.redis import commands as m
from concur.machines.redis.globs import glob
from concur.machines.redis.values import NOT_AN_INTEGER, to_integer
from concur.messages import encode
from concur.serve.redis import replies as r
from concur.serve.redis.replies import Shape

Clock = Callable[[], int]
Translation = tuple[Any, Shape]
Translate = Callable[[list[bytes], Clock], Translation]


class CommandError(Exception):
    """An invalid request. The message is the error reply, and starts with a code such as ERR."""


class CommandSpec(msgspec.Struct, frozen=True):
    """A Redis command that the state machine executes.

    `arity` includes the command name; a negative value means "at least". `keys` gives the positions
    of the keys as (first, last, step). `scans` marks commands that iterate over the keyspace and
    may therefore be slow. `element_args` is the number of arguments for each field or element that
    follows the key. `searches` marks those whose time grows with the length of a list. For a
    request that blocks, `timeout_s` returns its timeout, which may be infinite.
    """

    name: str
    arity: int
    translate: Translate
    writes: bool
    keys: tuple[int, int, int]
    summary: str
    scans: bool = False
    element_args: int = 0
    searches: bool = False
    timeout_s: Callable[[list[bytes]], float | None] | None = None

    def count_keys(self, args: list[bytes]) -> int:
        """Return the number of keys or elements in `args`, or 1 if the command takes none."""
        if self.element_args:
            return (len(args) - 2) // self.element_args
        _, last, step = self.keys
        return (len(args) - 1) // step if last < 0 else 1

    def check_key_lengths(self, args: list[bytes]) -> None:
        """Raise `CommandError` if a key in `args` is too long."""
        first, last, step = self.keys
        named = args[first : last % len(args) + 1 : step] if step else []
        if any(len(key) > m.KEY_LENGTH_MAX for key in named):
            raise CommandError(f"ERR key is longer than {m.KEY_LENGTH_MAX} bytes")


SHORT_SCAN = 1000
"""A SCAN of up to this many keys is cheap if its pattern tests only a prefix or a suffix."""

_FLUSH_FIRST = m.FlushAll(only_first=True)
FLUSH_OPTIONS: tuple[list[bytes], ...] = ([], [b"SYNC"], [b"ASYNC"])
SYNTAX = "ERR syntax error"
INTEGER = f"ERR {NOT_AN_INTEGER}"


def parse_int(
    digits: bytes, problem: str = INTEGER, least: int = INT_MIN, most: int = INT_MAX
) -> int:
    """Parse a 64-bit integer in canonical form, as Redis does. Raises `CommandError`."""
    value = to_integer(digits)
    if value is None or not least <= value <= most:
        raise CommandError(problem)
    return value


def parse_choice(word: bytes, choices: str, problem: str = SYNTAX) -> Any:
    """Return `word` in lower case. Raises `CommandError` unless `choices` lists it."""
    if (choice := word.lower().decode("latin-1")) not in choices.split():
        raise CommandError(problem)
    return choice


def parse_options(words: list[bytes], valued: str, flags: str = "") -> dict[str, bytes]:
    """Return the last value of `each_option`."""
    return dict(each_option(words, valued, flags))


def each_option(
    words: list[bytes], valued: str, flags: str = "", problem: str = SYNTAX
) -> Iterator[tuple[str, bytes]]:
    """Yield each option in `words` with its value, which is empty for a flag.

    `valued` and `flags` list their names in lower case. Any other word raises `CommandError`, and
    takes the place of `{}` in `problem`.
    """
    rest = iter(words)
    for word in rest:
        name = word[:128].lower().decode("latin-1")
        value = b"" if name in flags.split() else None
        if value is None and (name not in valued.split() or (value := next(rest, None)) is None):
            raise CommandError(problem.format(word[:128].decode(errors="replace")))
        yield name, value


def parse_keys(words: list[bytes]) -> tuple[bytes, ...]:
    """Return keys whose positions `CommandSpec.keys` cannot give. Raises `CommandError`."""
    if len(words) > m.WRITTEN_MAX or max(map(len, words)) > m.KEY_LENGTH_MAX:
        raise CommandError("ERR too many or too long keys")
    return tuple(words)


def parse_database(digits: bytes) -> int:
    """Parse the argument of SELECT. Raises `CommandError`."""
    number = parse_int(digits)
    if not 0 <= number < m.DATABASES:
        raise CommandError("ERR DB index is out of range")
    return number


def in_database(number: int, command: Any) -> bytes:
    """Encode `command` to run in database `number`."""
    if type(command) is m.Transfer:
        return encode(msgspec.structs.replace(command, source=number))
    if not number or command == m.FlushAll():
        return encode(command)
    return encode(m.InDatabase(number, encode(m.FlushDb() if command == _FLUSH_FIRST else command)))


def _expiry(
    digits: bytes, unit_ms: int, absolute: bool, args: list[bytes], clock: Clock, least: int = 1
) -> tuple[int | None, int | None]:
    """Parse an expiry time or a TTL of at least `least` ms, and return (at_ms, ttl_ms)."""
    time_ms = parse_int(digits) * unit_ms
    if not absolute and least <= time_ms and abs(time_ms) <= m.TIME_MAX:
        return None, time_ms
    at_ms = time_ms if absolute else clock() + time_ms
    if time_ms < least or at_ms > INT_MAX:
        raise CommandError(f"ERR invalid expire time in '{args[0].decode().lower()}' command")
    return at_ms, None


# --- strings -------------------------------------------------------------------------------------


def _get(args: list[bytes], clock: Clock) -> Translation:
    return m.Get(args[1]), r.BULK


def _set(args: list[bytes], clock: Clock) -> Translation:
    if len(args) == 3:
        return m.Set(args[1], args[2]), r.DONE
    only = expiry = ""
    at_ms = ttl_ms = digits = None
    keep_ttl = get = False
    words = iter(args[3:])
    for word in words:
        option = word.upper()
        if option in (b"NX", b"XX") and only in ("", option.decode().lower()):
            only = option.decode().lower()
        elif option == b"GET":
            get = True
        elif option == b"KEEPTTL" and expiry in ("", "KEEPTTL"):
            expiry, keep_ttl = "KEEPTTL", True
        elif option in _EXPIRIES and expiry in ("", option.decode()):
            expiry, digits = option.decode(), next(words, None)
            if digits is None:
                raise CommandError(SYNTAX)
        else:
            raise CommandError(SYNTAX)
    if digits is not None:
        at_ms, ttl_ms = _expiry(digits, *_EXPIRIES[expiry.encode()], args, clock)
    command = m.SetWith(args[1], args[2], only, at_ms, ttl_ms, keep_ttl, get)  # type: ignore[arg-type]
    return command, r.BULK if get else r.OK_OR_NIL


_EXPIRIES = {
    b"EX": (1000, False), b"PX": (1, False), b"EXAT": (1000, True), b"PXAT": (1, True)
}  # fmt: skip


def _setex(unit_ms: int) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        at_ms, ttl_ms = _expiry(args[2], unit_ms, False, args, clock)
        return m.SetWith(args[1], args[3], "", at_ms, ttl_ms), r.OK_OR_NIL

    return translate


def _setnx(args: list[bytes], clock: Clock) -> Translation:
    return m.SetWith(args[1], args[2], "nx"), r.FLAG


def _getset(args: list[bytes], clock: Clock) -> Translation:
    return m.SetWith(args[1], args[2], get=True), r.BULK


def _getdel(args: list[bytes], clock: Clock) -> Translation:
    return m.GetDelete(args[1]), r.BULK


def _getex(args: list[bytes], clock: Clock) -> Translation:
    if len(args) == 2:
        return m.Get(args[1]), r.BULK
    option = args[2].upper()
    if len(args) == 3 and option == b"PERSIST":
        return m.GetExpire(args[1]), r.BULK
    if len(args) != 4 or option not in _EXPIRIES:
        raise CommandError(SYNTAX)
    return m.GetExpire(args[1], *_expiry(args[3], *_EXPIRIES[option], args, clock)), r.BULK


def _ranged(kind: Callable[[bytes, int, int], Any], shape: Shape) -> Translate:
    return lambda args, clock: (kind(args[1], parse_int(args[2]), parse_int(args[3])), shape)


def _incrbyfloat(args: list[bytes], clock: Clock) -> Translation:
    if _is_infinite(args[2]):
        raise CommandError("ERR increment would produce NaN or Infinity")
    return m.IncrByFloat(args[1], args[2]), r.BULK


def _is_infinite(number: bytes) -> bool:
    return number[number[:1] in b"+-" :].lower() in (b"inf", b"infinity")


def _mget(args: list[bytes], clock: Clock) -> Translation:
    return m.MGet(tuple(args[1:])), r.BULKS


def _mset(args: list[bytes], clock: Clock) -> Translation:
    return m.MSet(_pairs(args)), r.OK_OR_NIL


def _msetnx(args: list[bytes], clock: Clock) -> Translation:
    return m.MSet(_pairs(args), True), r.FLAG


def _pairs(args: list[bytes]) -> tuple[bytes, ...]:
    if len(args) % 2 == 0:
        raise CommandError(wrong_arity(args[0]))
    return tuple(args[1:])


def _append(args: list[bytes], clock: Clock) -> Translation:
    return m.Append(args[1], args[2]), r.INTEGER


def _strlen(args: list[bytes], clock: Clock) -> Translation:
    return m.StrLen(args[1]), r.INTEGER


def _add(sign: int) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        by = sign * (parse_int(args[2]) if len(args) == 3 else 1)
        if by > INT_MAX:
            raise CommandError("ERR decrement would overflow")
        return m.IncrBy(args[1], by), r.INTEGER

    return translate


def _cas(args: list[bytes], clock: Clock) -> Translation:
    return m.Cas(args[1], args[2], args[3]), r.FLAG


def _cad(args: list[bytes], clock: Clock) -> Translation:
    return m.Cas(args[1], args[2], None), r.FLAG


# --- keys ----------------------------------------------------------------------------------------


def _del(args: list[bytes], clock: Clock) -> Translation:
    return m.Delete(tuple(args[1:])), r.INTEGER


def _exists(args: list[bytes], clock: Clock) -> Translation:
    return m.Exists(tuple(args[1:])), r.INTEGER


def _type(args: list[bytes], clock: Clock) -> Translation:
    return m.TypeOf(args[1]), r.KIND


def _rename(args: list[bytes], clock: Clock) -> Translation:
    return m.Rename((args[1], args[2])), r.ALWAYS_OK


def _renamenx(args: list[bytes], clock: Clock) -> Translation:
    return m.Rename((args[1], args[2]), True), r.FLAG


def _expire(unit_ms: int, absolute: bool) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        only = _expire_condition(args[3:])
        at_ms, ttl_ms = _expiry(args[2], unit_ms, absolute, args, clock, INT_MIN)
        return m.Expire(args[1], at_ms, ttl_ms, only), r.FLAG  # type: ignore[arg-type]

    return translate


def _expire_condition(words: list[bytes]) -> str:
    options = [word.upper() for word in words]
    for option, word in zip(options, words, strict=True):
        if option not in (b"NX", b"XX", b"GT", b"LT"):
            raise CommandError(f"ERR Unsupported option {word.decode('utf-8', 'replace')}")
    if b"NX" in options and len({*options}) > 1:
        raise CommandError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if b"GT" in options and b"LT" in options:
        raise CommandError("ERR GT and LT options at the same time are not compatible")
    if b"LT" in options and b"XX" in options:
        return "xx-lt"
    # GT never holds for a key without an expiry, so XX adds nothing to it.
    later = b"GT" in options
    return "gt" if later else options[0].decode().lower() if options else ""


def _persist(args: list[bytes], clock: Clock) -> Translation:
    return m.Expire(args[1]), r.FLAG


def _ttl(unit_ms: int) -> Translate:
    return lambda args, clock: (m.ExpireTime(args[1]), r.time_left(clock, unit_ms))


def _expiretime(unit_ms: int) -> Translate:
    shape = r.expiry_time(unit_ms)
    return lambda args, clock: (m.ExpireTime(args[1]), shape)


def scan_options(words: list[bytes], typed: bool) -> tuple[int, bytes, int, str | None]:
    """Parse a cursor and the options after it, and return (cursor, pattern, count, type)."""
    cursor = int(words[0]) if words[0].isdigit() and len(words[0]) <= 20 else -1
    if not 0 <= cursor <= INT_MAX:
        raise CommandError("ERR invalid cursor")
    match, count, kind = b"*", 10, None
    if len(words) % 2 == 0:
        raise CommandError(SYNTAX)
    for word, value in zip(words[1::2], words[2::2], strict=True):
        option = word.upper()
        if option == b"MATCH":
            match = parse_pattern(value)
        elif option == b"COUNT":
            count = parse_int(value)
            if count < 1:
                raise CommandError(SYNTAX)
        elif option == b"TYPE" and typed:
            kind = value.decode("latin-1").lower()
        else:
            raise CommandError(SYNTAX)
    return cursor, match, count, kind


def _scan(args: list[bytes], clock: Clock) -> Translation:
    cursor, match, count, kind = scan_options(args[1:], typed=True)
    if kind not in (None, "string", "hash", "list", "set", "zset", "stream"):
        match, kind = b"[]", None  # no key has that type, and this pattern matches none
    return m.Scan(cursor, match, count, kind or ""), r.SCANNED  # type: ignore[arg-type]


def _keys(args: list[bytes], clock: Clock) -> Translation:
    return m.KeysLike(parse_pattern(args[1])), r.BULKS


def is_slow(command: Any) -> bool:
    """Return whether KEYS or a scan may take more than about a millisecond."""
    if type(command) in (m.Scan, m.ScanMembers) and command.count <= SHORT_SCAN:
        return glob(command.match).cost(b"1") > 0
    return True


def parse_pattern(pattern: bytes) -> bytes:
    """Return a glob pattern. Raises `CommandError` if it is too long."""
    if len(pattern) > m.PATTERN_LENGTH_MAX:
        raise CommandError("ERR pattern is too long")
    return pattern


def _dbsize(args: list[bytes], clock: Clock) -> Translation:
    return m.DbSize(), r.INTEGER


def _flush(command: Any) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        if [word.upper() for word in args[1:]] not in FLUSH_OPTIONS:
            raise CommandError(SYNTAX)
        return command, r.DONE

    return translate


# --- hashes and lists ----------------------------------------------------------------------------


def _fields(names: list[bytes]) -> tuple[bytes, ...]:
    if max(map(len, names)) > m.KEY_LENGTH_MAX:
        raise CommandError(f"ERR field is longer than {m.KEY_LENGTH_MAX} bytes")
    return tuple(names)


def _whole(kind: Callable[..., Any], shape: Shape, *options: Any) -> Translate:
    return lambda args, clock: (kind(args[1], *options), shape)


def _of_field(kind: Callable[..., Any], shape: Shape) -> Translate:
    return lambda args, clock: (kind(args[1], *_fields(args[2:3])), shape)


def _of_fields(kind: Callable[..., Any], shape: Shape) -> Translate:
    return lambda args, clock: (kind(args[1], _fields(args[2:])), shape)


def _hset(shape: Shape, absent: bool = False) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        if len(args) % 2:
            raise CommandError(wrong_arity(args[0]))
        items = tuple(zip(_fields(args[2::2]), args[3::2], strict=True))
        return m.HashSet(args[1], items, absent), shape

    return translate


def _hincrby(args: list[bytes], clock: Clock) -> Translation:
    return m.HashIncrBy(args[1], _fields(args[2:3])[0], parse_int(args[3])), r.INTEGER


def _hincrbyfloat(args: list[bytes], clock: Clock) -> Translation:
    if _is_infinite(args[3]):
        raise CommandError("ERR value is NaN or Infinity")
    return m.HashIncrByFloat(args[1], _fields(args[2:3])[0], args[3]), r.BULK


def _hscan(args: list[bytes], clock: Clock) -> Translation:
    cursor, match, count, _ = scan_options(args[2:], typed=False)
    return m.HashItems(args[1], "both", match, cursor, count), r.SCANNED


def _push(left: bool) -> Translate:
    return lambda args, clock: (m.ListPush(args[1], tuple(args[2:]), left), r.INTEGER)


def _pop(left: bool) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        if len(args) > 3:
            raise CommandError(wrong_arity(args[0]))
        count = to_integer(args[2]) if len(args) == 3 else 1
        if count is None or count < 0:
            raise CommandError("ERR value is out of range, must be positive")
        return m.ListPop(args[1], count, left), r.POPPED if len(args) == 3 else r.FIRST

    return translate


def _lindex(args: list[bytes], clock: Clock) -> Translation:
    index = parse_int(args[2])
    return m.ListRange(args[1], index, index), r.FIRST


ONE, TWO, ALL, NONE, PAIRS = (1, 1, 1), (1, 2, 1), (1, -1, 1), (0, 0, 0), (1, -1, 2)

COMMANDS = (
    CommandSpec("get", 2, _get, False, ONE, "get the value of a key"),
    CommandSpec("set", -3, _set, True, ONE, "set a key, optionally with an expiry"),
    CommandSpec("setnx", 3, _setnx, True, ONE, "set a key if it does not exist"),
    CommandSpec("setex", 4, _setex(1000), True, ONE, "set a key with a TTL in seconds"),
    CommandSpec("psetex", 4, _setex(1), True, ONE, "set a key with a TTL in ms"),
    CommandSpec("getset", 3, _getset, True, ONE, "set a key and return its old value"),
    CommandSpec("getdel", 2, _getdel, True, ONE, "delete a key and return its value"),
    CommandSpec("getex", -2, _getex, True, ONE, "get the value of a key and change its expiry"),
    CommandSpec("getrange", 4, _ranged(m.GetRange, r.BULK), False, ONE, "get a part of a value"),
    CommandSpec("incrbyfloat", 3, _incrbyfloat, True, ONE, "add a fraction to a number"),
    CommandSpec("mget", -2, _mget, False, ALL, "get the values of several keys"),
    CommandSpec("mset", -3, _mset, True, PAIRS, "set several keys atomically"),
    CommandSpec("msetnx", -3, _msetnx, True, PAIRS, "set several keys if none of them exists"),
    CommandSpec("append", 3, _append, True, ONE, "append to a value"),
    CommandSpec("strlen", 2, _strlen, False, ONE, "get the length of a value"),
    CommandSpec("incr", 2, _add(1), True, ONE, "add 1 to a number"),
    CommandSpec("decr", 2, _add(-1), True, ONE, "subtract 1 from a number"),
    CommandSpec("incrby", 3, _add(1), True, ONE, "add to a number"),
    CommandSpec("decrby", 3, _add(-1), True, ONE, "subtract from a number"),
    CommandSpec("cas", 4, _cas, True, ONE, "set a key if it has the expected value"),
    CommandSpec("cad", 3, _cad, True, ONE, "delete a key if it has the expected value"),
    CommandSpec("del", -2, _del, True, ALL, "delete keys"),
    CommandSpec("unlink", -2, _del, True, ALL, "delete keys"),
    CommandSpec("exists", -2, _exists, False, ALL, "count the given keys that exist"),
    CommandSpec("touch", -2, _exists, False, ALL, "count the given keys that exist"),
    CommandSpec("type", 2, _type, False, ONE, "get the type of a key"),
    CommandSpec("rename", 3, _rename, True, TWO, "rename a key"),
    CommandSpec("renamenx", 3, _renamenx, True, TWO, "rename a key if the new one does not exist"),
    CommandSpec("expire", -3, _expire(1000, False), True, ONE, "set a key's TTL in seconds"),
    CommandSpec("pexpire", -3, _expire(1, False), True, ONE, "set a key's TTL in milliseconds"),
    CommandSpec("expireat", -3, _expire(1000, True), True, ONE, "set a key's expiry time"),
    CommandSpec("pexpireat", -3, _expire(1, True), True, ONE, "set a key's expiry time in ms"),
    CommandSpec("persist", 2, _persist, True, ONE, "remove a key's expiry"),
    CommandSpec("ttl", 2, _ttl(1000), False, ONE, "get a key's TTL in seconds"),
    CommandSpec("pttl", 2, _ttl(1), False, ONE, "get a key's TTL in milliseconds"),
    CommandSpec("expiretime", 2, _expiretime(1000), False, ONE, "get a key's expiry time"),
    CommandSpec("pexpiretime", 2, _expiretime(1), False, ONE, "get a key's expiry time in ms"),
    CommandSpec("scan", -2, _scan, False, NONE, "iterate over all keys", True),
    CommandSpec("keys", 2, _keys, False, NONE, "list matching keys (small stores only)", True),
    CommandSpec("dbsize", 1, _dbsize, False, NONE, "count all keys"),
    CommandSpec("flushall", -1, _flush(m.FlushAll()), True, NONE, "empty all databases"),
    CommandSpec("flushdb", -1, _flush(_FLUSH_FIRST), True, NONE, "empty the database"),
    CommandSpec("hset", -4, _hset(r.INTEGER), True, ONE, "set fields", element_args=2),
    CommandSpec("hmset", -4, _hset(r.ALWAYS_OK), True, ONE, "set fields", element_args=2),
    CommandSpec("hsetnx", 4, _hset(r.INTEGER, True), True, ONE, "set a field if it is absent"),
    CommandSpec("hget", 3, _of_fields(m.HashGet, r.FIRST), False, ONE, "get a field"),
    CommandSpec(
        "hmget", -3, _of_fields(m.HashGet, r.BULKS), False, ONE, "get fields", element_args=1
    ),
    CommandSpec(
        "hdel", -3, _of_fields(m.HashDelete, r.INTEGER), True, ONE, "delete fields", element_args=1
    ),
    CommandSpec("hexists", 3, _of_field(m.HashFieldLength, r.PRESENT), False, ONE, "test a field"),
    CommandSpec("hstrlen", 3, _of_field(m.HashFieldLength, r.LENGTH), False, ONE, "get a length"),
    CommandSpec("hincrby", 4, _hincrby, True, ONE, "add to a field"),
    CommandSpec("hincrbyfloat", 4, _hincrbyfloat, True, ONE, "add to a field"),
    CommandSpec("hlen", 2, _whole(m.HashLength, r.INTEGER), False, ONE, "count the fields"),
    CommandSpec("hgetall", 2, _whole(m.HashItems, r.MAP), False, ONE, "get all fields and values"),
    CommandSpec("hkeys", 2, _whole(m.HashItems, r.BULKS, "fields"), False, ONE, "get all fields"),
    CommandSpec("hvals", 2, _whole(m.HashItems, r.BULKS, "values"), False, ONE, "get all values"),
    CommandSpec("hscan", -3, _hscan, False, ONE, "get the matching fields and values", True),
    CommandSpec("lpush", -3, _push(True), True, ONE, "prepend to a list", element_args=1),
    CommandSpec("rpush", -3, _push(False), True, ONE, "append to a list", element_args=1),
    CommandSpec("lpop", -2, _pop(True), True, ONE, "remove and get the first elements"),
    CommandSpec("rpop", -2, _pop(False), True, ONE, "remove and get the last elements"),
    CommandSpec("llen", 2, _whole(m.ListLength, r.INTEGER), False, ONE, "get the length of a list"),
    CommandSpec("lindex", 3, _lindex, False, ONE, "get an element"),
    CommandSpec("lrange", 4, _ranged(m.ListRange, r.BULKS), False, ONE, "get a range of elements"),
    CommandSpec("ltrim", 4, _ranged(m.ListTrim, r.DONE), True, ONE, "keep a range of elements"),
)


def wrong_arity(name: bytes) -> str:
    word = name.decode("utf-8", "replace").lower()
    return f"ERR wrong number of arguments for '{word}' command"


def unknown(args: list[bytes]) -> str:
    """Return Redis's error text for an unknown command, which quotes the first arguments."""
    name = args[0][:128].decode("utf-8", "replace")
    beginning = "".join(f"'{each[:32].decode('utf-8', 'replace')}' " for each in args[1:5])
    return f"ERR unknown command '{name}', with args beginning with: {beginning}"
