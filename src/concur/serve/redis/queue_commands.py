"""Translate the requests that job queues need: sets, sorted sets, streams and more for lists.

A blocking request translates to a single attempt, which is all that it makes in a transaction or a
script. Elsewhere `concur.serve.redis.waiters` repeats it.
"""

import math
from collections.abc import Callable
from typing import Any, NamedTuple

from concur.machines.base import INT_MAX, Refused
from concur.machines.redis import commands as m
from concur.machines.redis.sorted_sets import to_float
from concur.machines.redis.streams import parse_bound, parse_id, parse_new_id
from concur.machines.redis.values import to_integer
from concur.serve.redis import replies as r
from concur.serve.redis.commands import (
    ONE,
    SYNTAX,
    TWO,
    Clock,
    CommandError,
    CommandSpec,
    Translate,
    Translation,
    parse_choice,
    parse_int,
    parse_keys,
    scan_options,
    wrong_arity,
)
from concur.serve.redis.replies import Shape
from concur.serve.system.environment import env

TIMEOUT_S_MAX = 10**9
"""A longer timeout is the same as none."""


def _many(kind: Callable[..., Any], shape: Shape, *options: Any) -> Translate:
    """Translate a key and any number of elements, with `options` between the two."""
    return lambda args, clock: (kind(args[1], *options, tuple(args[2:])), shape)


def _plain(kind: Callable[..., Any], shape: Shape, *options: Any) -> Translate:
    """Translate a key and the further arguments as they are, with `options` between the two."""
    return lambda args, clock: (kind(args[1], *options, *args[2:]), shape)


def _natural(digits: bytes, problem: str = "value is out of range, must be positive") -> int:
    if (number := to_integer(digits)) is None or number < 0:
        raise CommandError(f"ERR {problem}")
    return number


def _scan(kind: Any) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        return m.ScanMembers(args[1], kind, *scan_options(args[2:], typed=False)[:3]), r.SCANNED

    return translate


# --- lists and blocking pops ----------------------------------------------------------------------


def parse_timeout_s(args: list[bytes]) -> float:
    """Parse the last of `args` as a timeout, which may be infinite. Raises `CommandError`."""
    timeout_s = to_float(args[-1])
    if timeout_s is None:
        raise CommandError("ERR timeout is not a float or out of range")
    if timeout_s < 0 or math.isinf(timeout_s):
        raise CommandError("ERR timeout is negative")
    return timeout_s if 0 < timeout_s < TIMEOUT_S_MAX else math.inf


def _pop_first(name: str, end: Any, shape: Shape) -> CommandSpec:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        parse_timeout_s(args)
        return m.PopFirst(tuple(args[1:-1]), end), shape

    summary = "pop from the first key that has an element, or wait for one"
    return CommandSpec(name, -3, translate, True, (1, -2, 1), summary, timeout_s=parse_timeout_s)


def _move(name: str, has_ends: bool, blocks: bool) -> CommandSpec:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        ends = [parse_choice(each, "left right") == "left" for each in args[3:5] if has_ends]
        if blocks:
            parse_timeout_s(args)
        return m.ListMove((args[1], args[2]), *ends), r.BULK

    summary = "move an element to another list" + ", or wait for one" * blocks
    timeout_s = parse_timeout_s if blocks else None
    arity = 3 + 2 * has_ends + blocks
    return CommandSpec(name, arity, translate, True, TWO, summary, timeout_s=timeout_s)


def _push_existing(left: bool) -> Translate:
    return lambda args, clock: (m.ListPushExisting(args[1], tuple(args[2:]), left), r.INTEGER)


def _lset(args: list[bytes], clock: Clock) -> Translation:
    return m.ListSet(args[1], parse_int(args[2]), args[3]), r.DONE


def _lrem(args: list[bytes], clock: Clock) -> Translation:
    return m.ListRemove(args[1], parse_int(args[2]), args[3]), r.INTEGER


def _linsert(args: list[bytes], clock: Clock) -> Translation:
    before = parse_choice(args[2], "before after") == "before"
    return m.ListInsert(args[1], args[3], args[4], before), r.INTEGER


def _lpos(args: list[bytes], clock: Clock) -> Translation:
    rank, count, compared_max, words = 1, None, 0, iter(args[3:])
    for word in words:
        option, value = word.upper(), next(words, None)
        if value is None or option not in (b"RANK", b"COUNT", b"MAXLEN"):
            raise CommandError(SYNTAX)
        if option == b"COUNT":
            count = _natural(value, "COUNT can't be negative")
        elif option == b"MAXLEN":
            compared_max = _natural(value, "MAXLEN can't be negative")
        elif not (rank := parse_int(value)):
            raise CommandError(
                "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second "
                "... or use negative to start from the end of the list"
            )
    command = m.ListFind(args[1], args[2], rank, 1 if count is None else count, compared_max)
    return command, r.FIRST_INTEGER if count is None else r.INTEGERS


# --- sets -----------------------------------------------------------------------------------------


def random_seed() -> int:
    """Return the seed for a random pick. It goes into the command, so all replicas agree."""
    return int.from_bytes(env.random_bytes(8)) & INT_MAX


def _pick(removes: bool) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        if len(args) > 3:
            raise CommandError(SYNTAX)
        count = (_natural if removes else parse_int)(args[2]) if len(args) == 3 else 1
        if count < -INT_MAX:
            raise CommandError("ERR value is out of range")
        shape = r.FIRST if len(args) == 2 else r.SET if removes else r.BULKS
        return (m.SetPop if removes else m.SetPick)(args[1], count, random_seed()), shape

    return translate


def _smove(args: list[bytes], clock: Clock) -> Translation:
    return m.SetMove((args[1], args[2]), args[3]), r.FLAG


# --- sorted sets ----------------------------------------------------------------------------------


def _zadd(args: list[bytes], clock: Clock) -> Translation:
    at, flags = 2, set()
    while at < len(args) and args[at].upper() in (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"):
        flags.add(args[at].decode().lower())
        at += 1
    if at == len(args) or (len(args) - at) % 2:
        raise CommandError(SYNTAX)
    if {"nx", "xx"} <= flags:
        raise CommandError("ERR XX and NX options at the same time are not compatible")
    if len(flags & {"nx", "gt", "lt"}) > 1:
        raise CommandError("ERR GT, LT, and/or NX options at the same time are not compatible")
    items, increment = tuple(zip(args[at::2], args[at + 1 :: 2], strict=True)), "incr" in flags
    if increment and len(items) > 1:
        raise CommandError("ERR INCR option supports a single increment-element pair")
    conditions: Any = "".join(flags & {"nx", "xx"}), "".join(flags & {"gt", "lt"})
    command = m.SortedAdd(args[1], items, conditions[0], conditions[1], "ch" in flags, increment)
    return command, r.SCORE if increment else r.INTEGER


def _zincrby(args: list[bytes], clock: Clock) -> Translation:
    return m.SortedAdd(args[1], ((args[2], args[3]),), increment=True), r.SCORE


def _zrank(reverse: bool) -> Translate:
    return lambda args, clock: (m.SortedRank(args[1], args[2], reverse), r.INTEGER_OR_NIL)


def zrange(fixed_by: Any = None, fixed_reverse: bool | None = None) -> Translate:
    """Translate ZRANGE, or one of its older forms, whose name fixes two options."""

    def translate(args: list[bytes], clock: Clock) -> Translation:
        by, reverse, scores, limit, at = fixed_by, fixed_reverse, False, (0, -1), 4
        while at < len(args):
            option, at = args[at].upper(), at + 1
            if option == b"WITHSCORES":
                scores = True
            elif option == b"LIMIT" and at + 2 <= len(args):
                limit, at = (parse_int(args[at]), parse_int(args[at + 1])), at + 2
            elif option == b"REV" and reverse is None:
                reverse = True
            elif option in (b"BYSCORE", b"BYLEX") and by is None:
                by = option[2:].decode().lower()
            else:
                raise CommandError(SYNTAX)
        kind: Any = by or "rank"
        if kind == "rank" and limit[1] != -1:
            raise CommandError(
                f"{SYNTAX}, LIMIT is only supported in combination with either BYSCORE or BYLEX"
            )
        if scores and by == "lex":
            raise CommandError(f"{SYNTAX}, WITHSCORES not supported in combination with BYLEX")
        low, high = args[3:1:-1] if reverse and kind != "rank" else args[2:4]
        offset, count = (0, -1) if kind == "rank" else limit
        command = m.SortedRange(args[1], kind, low, high, bool(reverse), scores, offset, count)
        return command, r.SCORED_PAIRS if scores else r.BULKS

    return translate


def _zpop(highest: bool) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        if len(args) > 3:
            raise CommandError(SYNTAX)
        if len(args) == 2:
            return m.SortedPop(args[1], 1, highest), r.SCORED
        return m.SortedPop(args[1], _natural(args[2]), highest), r.SCORED_PAIRS

    return translate


# --- streams --------------------------------------------------------------------------------------


def _trimming(args: list[bytes], adds: bool) -> tuple[int, dict[str, Any]]:
    """Parse the options of XADD or XTRIM. Return where they end, and the command's fields."""
    at, fields, approximate, has_limit = 2, dict[str, Any](), False, False
    while at < len(args):
        option, more = args[at].upper(), len(args) - at - 1
        if option in (b"MAXLEN", b"MINID") and more:
            if fields.keys() - {"existing"}:
                raise CommandError(
                    f"{SYNTAX}, MAXLEN and MINID options at the same time are not compatible"
                )
            if more > 1 and args[at + 1] in (b"~", b"="):
                approximate, at = args[at + 1] == b"~", at + 1
            if option == b"MINID":
                fields["id_min"] = checked(parse_id, args[at + 1])
            elif (length_max := parse_int(args[at + 1])) >= 0:
                fields["length_max"] = length_max
            else:
                raise CommandError("ERR The MAXLEN argument must be >= 0.")
            at += 2
        elif option == b"LIMIT" and more:  # it bounds Redis's work, and trimming is cheap here
            if parse_int(args[at + 1]) < 0:
                raise CommandError("ERR The LIMIT argument must be >= 0.")
            has_limit, at = True, at + 2
        elif adds and option == b"NOMKSTREAM":
            fields["existing"], at = True, at + 1
        elif adds:
            checked(parse_new_id, args[at])
            break
        else:
            raise CommandError(SYNTAX)
    if not fields.keys() - {"existing"} and has_limit:
        raise CommandError(f"{SYNTAX}, LIMIT cannot be used without specifying a trimming strategy")
    if has_limit and not approximate:
        raise CommandError(f"{SYNTAX}, LIMIT cannot be used without the special ~ option")
    return at, fields


def short_id(text: bytes) -> bytes:
    """Return an id, cut to a length at which it is still invalid if it was longer."""
    return text[:64]


def checked(parse: Callable[..., Any], text: bytes, *options: Any) -> bytes:
    """Return `text` if `parse` accepts it. Redis reports a bad id before later arguments."""
    try:
        parse(text, *options)
    except Refused as exc:
        raise CommandError(f"ERR {exc}") from None
    return text


def _xadd(args: list[bytes], clock: Clock) -> Translation:
    at, fields = _trimming(args, adds=True)
    if at >= len(args):
        raise CommandError(wrong_arity(args[0]))
    items, now_ms = tuple(args[at + 1 :]), max(clock(), 0)
    return m.StreamAdd(args[1], items, now_ms, args[at], **fields), r.BULK


def _xtrim(args: list[bytes], clock: Clock) -> Translation:
    return m.StreamTrim(args[1], **_trimming(args, adds=False)[1]), r.INTEGER


def _xdel(args: list[bytes], clock: Clock) -> Translation:
    return m.StreamDelete(args[1], tuple(map(short_id, args[2:]))), r.INTEGER


def _xrange(reverse: bool) -> Translate:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        low, high = args[3:1:-1] if reverse else args[2:4]
        low, high = checked(parse_bound, low, False), checked(parse_bound, high, True)
        count, words = None, iter(args[4:])
        for word in words:
            if word.upper() != b"COUNT" or (value := next(words, None)) is None:
                raise CommandError(SYNTAX)
            count = max(parse_int(value), 0)
        return m.StreamRange(args[1], low, high, count, reverse), r.ENTRIES

    return translate


class ReadOptions(NamedTuple):
    """The arguments of XREAD or XREADGROUP. `names` are those of the group and the consumer."""

    keys: tuple[bytes, ...]
    after: tuple[bytes, ...]
    count_max: int
    timeout_s: float | None
    names: list[bytes]
    no_ack: bool


def xread_options(args: list[bytes], grouped: bool = False) -> ReadOptions:
    """Parse XREAD or, if `grouped`, XREADGROUP. Raises `CommandError`."""
    at, count, timeout_s, names, no_ack = 1, 0, None, list[bytes](), False
    while at < len(args) - 1:
        option, value, at = args[at].upper(), args[at + 1], at + 2
        if option == b"STREAMS":
            half, is_odd = divmod(len(streams := args[at - 1 :]), 2)
            if is_odd:
                raise CommandError(
                    "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must "
                    "be specified."
                )
            after = tuple(map(short_id, streams[half:]))
            return ReadOptions(parse_keys(streams[:half]), after, count, timeout_s, names, no_ack)
        if option == b"COUNT":
            count = max(parse_int(value), 0)
        elif option == b"BLOCK":
            timeout_ms = parse_int(value, "ERR timeout is not an integer or out of range")
            timeout_s = parse_timeout_s([b"%de-3" % timeout_ms])
        elif option not in (b"GROUP", b"NOACK"):
            break
        elif not grouped:
            raise CommandError(
                f"ERR The {option.decode()} option is only supported by XREADGROUP. You called "
                "XREAD instead."
            )
        elif option == b"GROUP":
            names, at = args[at - 1 : at + 1], at + 1
        else:
            no_ack, at = True, at - 1
    raise CommandError(SYNTAX)


def _xread(args: list[bytes], clock: Clock) -> Translation:
    options = xread_options(args)
    return m.StreamRead(options.keys, options.after, options.count_max), r.streams(options.keys)


def _read(name: str, arity: int, translate: Translate, summary: str, **more: Any) -> CommandSpec:
    return CommandSpec(name, arity, translate, False, ONE, summary, **more)


def _write(name: str, arity: int, translate: Translate, summary: str, **more: Any) -> CommandSpec:
    return CommandSpec(name, arity, translate, True, ONE, summary, **more)


COMMANDS = (
    _pop_first("blpop", "left", r.POPPED),
    _pop_first("brpop", "right", r.POPPED),
    _pop_first("bzpopmin", "min", r.SCORED),
    _pop_first("bzpopmax", "max", r.SCORED),
    _move("lmove", has_ends=True, blocks=False),
    _move("blmove", has_ends=True, blocks=True),
    _move("rpoplpush", has_ends=False, blocks=False),
    _move("brpoplpush", has_ends=False, blocks=True),
    _write("lpushx", -3, _push_existing(True), "prepend to an existing list", element_args=1),
    _write("rpushx", -3, _push_existing(False), "append to an existing list", element_args=1),
    _write("lset", 4, _lset, "replace an element"),
    _write("lrem", 4, _lrem, "remove elements by value", searches=True),
    _write("linsert", 5, _linsert, "insert beside an element", searches=True),
    _read("lpos", -3, _lpos, "get the index of an element", searches=True),
    _write("sadd", -3, _many(m.SetAdd, r.INTEGER), "add members", element_args=1),
    _write("srem", -3, _many(m.RemoveMembers, r.INTEGER, "set"), "remove members", element_args=1),
    _write("spop", -2, _pick(removes=True), "remove and get random members"),
    _read("srandmember", -2, _pick(removes=False), "get random members"),
    _read("scard", 2, _plain(m.Length, r.INTEGER, "set"), "get the number of members"),
    _read("smembers", 2, _plain(m.SetMembers, r.SET), "get all members"),
    _read("sismember", 3, _many(m.SetContains, r.FIRST_INTEGER), "test a member"),
    _read("smismember", -3, _many(m.SetContains, r.INTEGERS), "test members", element_args=1),
    _read("sscan", -3, _scan("set"), "get the next members", scans=True),
    CommandSpec("smove", 4, _smove, True, TWO, "move a member to another set"),
    _write("zadd", -4, _zadd, "set the scores of members", element_args=2),
    _write("zincrby", 4, _zincrby, "add to a score"),
    _write("zrem", -3, _many(m.RemoveMembers, r.INTEGER, "zset"), "remove members", element_args=1),
    _write("zpopmin", -2, _zpop(False), "remove and get the lowest members"),
    _write("zpopmax", -2, _zpop(True), "remove and get the highest members"),
    _read("zcard", 2, _plain(m.Length, r.INTEGER, "zset"), "get the number of members"),
    _read("zscore", 3, _many(m.SortedScores, r.FIRST_SCORE), "get a score"),
    _read("zmscore", -3, _many(m.SortedScores, r.SCORES), "get scores", element_args=1),
    _read("zrank", 3, _zrank(False), "get a rank"),
    _read("zrevrank", 3, _zrank(True), "get a rank, from the highest"),
    _read("zcount", 4, _plain(m.SortedCount, r.INTEGER, "score"), "get a count by score"),
    _read("zlexcount", 4, _plain(m.SortedCount, r.INTEGER, "lex"), "get a count by name"),
    _read("zrange", -4, zrange(), "get a range of members"),
    _read("zrevrange", -4, zrange("rank", True), "get members by rank, from the highest"),
    _read("zrangebyscore", -4, zrange("score", False), "get members by score"),
    _read("zrevrangebyscore", -4, zrange("score", True), "get members by score, descending"),
    _read("zrangebylex", -4, zrange("lex", False), "get members by name"),
    _read("zrevrangebylex", -4, zrange("lex", True), "get members by name, descending"),
    *[
        _write(f"zremrangeby{by}", 4, _plain(m.SortedRemoveRange, r.INTEGER, by), "remove a range")
        for by in ("rank", "score", "lex")
    ],
    _read("zscan", -3, _scan("zset"), "get the next members and scores", scans=True),
    _write("xadd", -5, _xadd, "append an entry", element_args=2),
    _write("xtrim", -4, _xtrim, "remove the oldest entries"),
    _write("xdel", -3, _xdel, "remove entries", element_args=1),
    _read("xlen", 2, _plain(m.Length, r.INTEGER, "stream"), "get the number of entries"),
    _read("xrange", -4, _xrange(False), "get a range of entries"),
    _read("xrevrange", -4, _xrange(True), "get a range of entries, from the newest"),
    CommandSpec(
        "xread", -4, _xread, False, (0, 0, 0), "get newer entries, or wait for one",
        timeout_s=lambda args: xread_options(args).timeout_s,
    ),
)  # fmt: skip
