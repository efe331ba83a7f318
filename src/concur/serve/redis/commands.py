"""Translate Redis requests into commands of the replicated Redis state machine.

`COMMANDS` is the table of these requests. Each entry's `translate(args, clock_ms)` returns
the machine command and the shape of its reply, or raises `CommandError` with the error text for the
client.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from concur.machines import redis as m
from concur.machines.base import INT_MAX, INT_MIN
from concur.machines.globs import glob
from concur.serve.redis import replies as r
from concur.serve.redis.replies import Shape

Clock = Callable[[], int]
Translation = tuple[Any, Shape]


class CommandError(Exception):
    """An invalid request. The message is the error reply, and starts with a code such as ERR."""


class CommandSpec(msgspec.Struct, frozen=True):
    """A Redis command that the state machine executes.

    `arity` includes the command name; a negative value means "at least". `keys` gives the positions
    of the keys as (first, last, step). `scans` marks commands that iterate over the keyspace and
    may therefore be slow.
    """

    name: str
    arity: int
    translate: Callable[[list[bytes], Clock], Translation]
    writes: bool
    keys: tuple[int, int, int]
    summary: str
    scans: bool = False

    def count_keys(self, args: list[bytes]) -> int:
        """Return the number of keys in `args`, or 1 if the command takes none."""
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

SYNTAX = "ERR syntax error"
INTEGER = f"ERR {m.NOT_AN_INTEGER}"


def parse_int(digits: bytes) -> int:
    """Parse a 64-bit integer in canonical form, as Redis does. Raises `CommandError`."""
    try:
        value = int(digits) if len(digits) <= 20 else None
    except ValueError:
        value = None
    if value is None or b"%d" % value != digits or not INT_MIN <= value <= INT_MAX:
        raise CommandError(INTEGER)
    return value


def _time(digits: bytes, unit_ms: int, command: str, least: int = -m.TIME_MAX) -> int:
    value = parse_int(digits) * unit_ms
    if not least <= value <= m.TIME_MAX:
        raise CommandError(f"ERR invalid expire time in '{command}' command")
    return value


# --- strings -------------------------------------------------------------------------------------


def _get(args: list[bytes], clock: Clock) -> Translation:
    return m.Get(args[1]), r.BULK


def _set(args: list[bytes], clock: Clock) -> Translation:
    if len(args) == 3:
        return m.Set(args[1], args[2]), r.DONE
    only = expiry = ""
    at_ms = ttl_ms = None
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
        elif option in _EXPIRIES and not expiry:
            expiry = option.decode()
            unit_ms, absolute = _EXPIRIES[option]
            digits = next(words, None)
            if digits is None:
                raise CommandError(SYNTAX)
            time_ms = _time(digits, unit_ms, "set", 1)
            at_ms, ttl_ms = (time_ms, None) if absolute else (None, time_ms)
        else:
            raise CommandError(SYNTAX)
    command = m.SetWith(args[1], args[2], only, at_ms, ttl_ms, keep_ttl, get)  # type: ignore[arg-type]
    return command, r.BULK if get else r.OK_OR_NIL


_EXPIRIES = {
    b"EX": (1000, False), b"PX": (1, False), b"EXAT": (1000, True), b"PXAT": (1, True)
}  # fmt: skip


def _setex(unit_ms: int, name: str) -> Callable[[list[bytes], Clock], Translation]:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        ttl_ms = _time(args[2], unit_ms, name, 1)
        return m.SetWith(args[1], args[3], ttl_ms=ttl_ms), r.OK_OR_NIL

    return translate


def _setnx(args: list[bytes], clock: Clock) -> Translation:
    return m.SetWith(args[1], args[2], "nx"), r.FLAG


def _getset(args: list[bytes], clock: Clock) -> Translation:
    return m.SetWith(args[1], args[2], get=True), r.BULK


def _getdel(args: list[bytes], clock: Clock) -> Translation:
    return m.GetDelete(args[1]), r.BULK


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


def _add(sign: int) -> Callable[[list[bytes], Clock], Translation]:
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
    return m.Exists((args[1],)), r.KIND


def _expire(unit_ms: int, absolute: bool) -> Callable[[list[bytes], Clock], Translation]:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        only = _expire_condition(args[3:])
        time_ms = _time(args[2], unit_ms, args[0].decode("latin-1").lower())
        at_ms, ttl_ms = (time_ms, None) if absolute else (None, time_ms)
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


def _ttl(unit_ms: int) -> Callable[[list[bytes], Clock], Translation]:
    return lambda args, clock: (m.ExpireTime(args[1]), r.time_left(clock, unit_ms))


def _expiretime(unit_ms: int) -> Callable[[list[bytes], Clock], Translation]:
    shape = r.expiry_time(unit_ms)
    return lambda args, clock: (m.ExpireTime(args[1]), shape)


def _scan(args: list[bytes], clock: Clock) -> Translation:
    cursor = int(args[1]) if args[1].isdigit() and len(args[1]) <= 20 else -1
    if not 0 <= cursor <= INT_MAX:
        raise CommandError("ERR invalid cursor")
    match, count, none = b"*", 10, False
    if len(args) % 2:
        raise CommandError(SYNTAX)
    for word, value in zip(args[2::2], args[3::2], strict=True):
        option = word.upper()
        if option == b"MATCH":
            match = _pattern(value)
        elif option == b"COUNT":
            count = parse_int(value)
            if count < 1:
                raise CommandError(SYNTAX)
        elif option == b"TYPE":
            none = value.lower() != b"string"
        else:
            raise CommandError(SYNTAX)
    # Only strings exist. For any other TYPE, use "[]", a pattern that matches no key.
    return m.Scan(cursor, b"[]" if none else match, count), r.SCANNED


def _keys(args: list[bytes], clock: Clock) -> Translation:
    return m.KeysLike(_pattern(args[1])), r.BULKS


def is_slow(command: Any) -> bool:
    """Return whether a KEYS or SCAN command may take more than about a millisecond."""
    if type(command) is m.Scan and command.count <= SHORT_SCAN:
        return glob(command.match).cost(b"1") > 0
    return True


def _pattern(pattern: bytes) -> bytes:
    if len(pattern) > m.PATTERN_LENGTH_MAX:
        raise CommandError("ERR pattern is too long")
    return pattern


def _dbsize(args: list[bytes], clock: Clock) -> Translation:
    return m.DbSize(), r.INTEGER


def _flushall(args: list[bytes], clock: Clock) -> Translation:
    if len(args) > 2 or (len(args) == 2 and args[1].upper() not in (b"SYNC", b"ASYNC")):
        raise CommandError(SYNTAX)
    return m.FlushAll(), r.DONE


ONE, ALL, NONE, PAIRS = (1, 1, 1), (1, -1, 1), (0, 0, 0), (1, -1, 2)

COMMANDS = (
    CommandSpec("get", 2, _get, False, ONE, "get the value of a key"),
    CommandSpec("set", -3, _set, True, ONE, "set a key, optionally with an expiry"),
    CommandSpec("setnx", 3, _setnx, True, ONE, "set a key if it does not exist"),
    CommandSpec("setex", 4, _setex(1000, "setex"), True, ONE, "set a key with a TTL in seconds"),
    CommandSpec("psetex", 4, _setex(1, "psetex"), True, ONE, "set a key with a TTL in ms"),
    CommandSpec("getset", 3, _getset, True, ONE, "set a key and return its old value"),
    CommandSpec("getdel", 2, _getdel, True, ONE, "delete a key and return its value"),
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
    CommandSpec("type", 2, _type, False, ONE, "get the type of a key: string or none"),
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
    CommandSpec("flushall", -1, _flushall, True, NONE, "delete all keys"),
    CommandSpec("flushdb", -1, _flushall, True, NONE, "delete all keys"),
)


def wrong_arity(name: bytes) -> str:
    word = name.decode("utf-8", "replace").lower()
    return f"ERR wrong number of arguments for '{word}' command"


def unknown(args: list[bytes]) -> str:
    """Return Redis's error text for an unknown command, which quotes the first arguments."""
    name = args[0][:128].decode("utf-8", "replace")
    beginning = "".join(f"'{each[:32].decode('utf-8', 'replace')}' " for each in args[1:5])
    return f"ERR unknown command '{name}', with args beginning with: {beginning}"
