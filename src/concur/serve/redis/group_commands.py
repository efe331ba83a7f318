"""Translate the requests for consumer groups, and render their replies."""

from functools import partial
from itertools import takewhile
from typing import Any

from concur.machines.base import INT_MAX
from concur.machines.redis import commands as m
from concur.machines.redis.streams import is_id, parse_bound, parse_id
from concur.serve.redis import replies as r
from concur.serve.redis.commands import (
    NONE,
    ONE,
    SYNTAX,
    Clock,
    CommandError,
    CommandSpec,
    Translation,
    each_option,
    parse_int,
    parse_options,
    wrong_arity,
)
from concur.serve.redis.queue_commands import checked, short_id, xread_options
from concur.serve.redis.resp import NIL, NIL_ARRAY, array, bulk, integer, mapping, text

AUTO_CLAIMED_MAX = INT_MAX // 16
"""The highest COUNT of XAUTOCLAIM that Redis accepts."""

SECOND = (2, 2, 1)
_XGROUP = {b"create": -5, b"setid": -5, b"destroy": 4, b"createconsumer": 5, b"delconsumer": 5}
_XINFO = {b"stream": -3, b"groups": 3, b"consumers": 4}


def _nested(protocol: int, value: Any, nil: tuple[bytes, ...] = NIL) -> bytes:
    """Render any result. A tuple that begins with a str is a map."""
    if type(value) is bytes:
        return bulk(value)
    if type(value) is tuple:
        parts = [_nested(protocol, each, nil) for each in value]
        return mapping(protocol, parts) if value and type(value[0]) is str else array(parts)
    return nil[protocol] if value is None else text(value) if type(value) is str else integer(value)


def _delivered(protocol: int, found: Any) -> bytes:
    if protocol and found:
        return mapping(protocol, [_nested(protocol, part) for pair in found for part in pair])
    return _nested(protocol, found, NIL_ARRAY)


def _summary(protocol: int, found: Any) -> bytes:
    nothing = [integer(0), NIL[protocol], NIL[protocol], NIL_ARRAY[protocol]]
    return _nested(protocol, found) if found else array(nothing)


NESTED, ROWS, _DELIVERED, _SUMMARY = (
    (r.reply_with(partial(render, 0)), r.reply_with(partial(render, 1)))
    for render in (_nested, _nested, _delivered, _summary)
)
"""`ROWS` is for results that are never a map, so that they can be rendered in pages."""


def _name(word: bytes) -> bytes:
    if len(word) > m.NAME_LENGTH_MAX:
        raise CommandError(f"ERR group or consumer name is longer than {m.NAME_LENGTH_MAX} bytes")
    return word


def parse_subcommand(args: list[bytes], arities: dict[bytes, int]) -> bytes:
    """Return the subcommand in lower case. Raises `CommandError` unless it fits `arities`."""
    word = args[1].lower()
    if (arity := arities.get(word)) is None:
        given, known = args[1][:128].decode(errors="replace"), b", ".join(arities).decode().upper()
        raise CommandError(f"ERR unknown subcommand '{given}', expected one of {known}")
    if len(args) != arity and not 0 < -arity <= len(args):
        raise CommandError(wrong_arity(args[0] + b"|" + word))
    return word


def _xgroup(args: list[bytes], clock: Clock) -> Translation:
    word = parse_subcommand(args, _XGROUP)
    key, group = args[2], _name(args[3])
    if word == b"destroy":
        return m.GroupDestroy(key, group), r.FLAG
    if word == b"createconsumer":
        return m.ConsumerCreate(key, group, _name(args[4]), max(clock(), 0)), r.FLAG
    if word == b"delconsumer":
        return m.ConsumerDelete(key, group, _name(args[4])), r.INTEGER
    options = parse_options(args[5:], "entriesread", "mkstream" if word == b"create" else "")
    if (read := parse_int(options.get("entriesread", b"-1"))) < -1:
        raise CommandError("ERR value for ENTRIESREAD must be positive or -1")
    fields = key, group, short_id(args[4]), None if read < 0 else read
    if word == b"setid":
        return m.GroupSetId(*fields), r.DONE
    return m.GroupCreate(*fields, "mkstream" in options), r.DONE


def _xreadgroup(args: list[bytes], clock: Clock) -> Translation:
    o = xread_options(args, grouped=True)
    if not o.names:
        raise CommandError("ERR Missing GROUP option for XREADGROUP")
    group, consumer = map(_name, o.names)
    now_ms = max(clock(), 0)
    return m.GroupRead(o.keys, o.after, group, consumer, now_ms, o.count_max, o.no_ack), _DELIVERED


def _xack(args: list[bytes], clock: Clock) -> Translation:
    return m.GroupAck(args[1], _name(args[2]), tuple(map(short_id, args[3:]))), r.INTEGER


def _claimant(args: list[bytes], now_ms: int) -> tuple[bytes, bytes, bytes, int, int]:
    problem = f"ERR Invalid min-idle-time argument for {args[0].decode().upper()}"
    return args[1], _name(args[2]), _name(args[3]), now_ms, parse_int(args[4], problem)


def _xclaim(args: list[bytes], clock: Clock) -> Translation:
    now_ms = max(clock(), 0)
    head = _claimant(args, now_ms)
    ids = tuple(takewhile(is_id, args[5:]))
    rest = args[5 + len(ids) :]
    fields: dict[str, Any] = {}
    unknown = "ERR Unrecognized XCLAIM option '{}'"
    for option, value in each_option(rest, "idle time retrycount lastid", "force justid", unknown):
        problem = f"ERR Invalid {option.upper()} option argument for XCLAIM"
        if option == "idle":
            fields["delivered_ms"] = now_ms - max(parse_int(value, problem), 0)
        elif option in ("time", "retrycount"):
            fields["delivered_ms" if option == "time" else "deliveries"] = parse_int(value, problem)
        elif option == "lastid":
            fields["last"] = checked(parse_id, value)
        else:
            fields[option] = True
    return m.GroupClaim(*head, fields.pop("justid", False), ids, **fields), ROWS


def _xautoclaim(args: list[bytes], clock: Clock) -> Translation:
    head, low = _claimant(args, max(clock(), 0)), checked(parse_bound, args[5], False)
    options = parse_options(args[6:], "count", "justid")
    count = parse_int(options.get("count", b"100"), "ERR COUNT must be > 0", 1, AUTO_CLAIMED_MAX)
    return m.GroupAutoClaim(*head, "justid" in options, low, count), NESTED


def _xpending(args: list[bytes], clock: Clock) -> Translation:
    key, group, rest, idle_ms = args[1], _name(args[2]), args[3:], 0
    if not rest:
        return m.PendingSummary(key, group), _SUMMARY
    if len(rest) > 2 and rest[0].upper() == b"IDLE":
        idle_ms, rest = parse_int(rest[1]), rest[2:]
    if len(rest) not in (3, 4):
        raise CommandError(SYNTAX)
    count, consumer = max(parse_int(rest[2]), 0), _name(rest[3]) if rest[3:] else None
    low, high = checked(parse_bound, rest[0], False), checked(parse_bound, rest[1], True)
    return m.PendingRange(key, group, max(clock(), 0), idle_ms, low, high, count, consumer), ROWS


def _xinfo(args: list[bytes], clock: Clock) -> Translation:
    word = parse_subcommand(args, _XINFO)
    if word == b"consumers":
        return m.ConsumerInfo(args[2], _name(args[3]), max(clock(), 0)), NESTED
    if len(args) == 3:
        return m.StreamInfo(args[2], "groups" if word == b"groups" else "stream"), NESTED
    if args[3].upper() != b"FULL":
        raise CommandError(SYNTAX)
    count = parse_int(parse_options(args[4:], "count").get("count", b"-1"))
    return m.StreamInfo(args[2], "full", 10 if count < 0 else count), NESTED


def _xsetid(args: list[bytes], clock: Clock) -> Translation:
    id, options = checked(parse_id, args[2]), parse_options(args[3:], "entriesadded maxdeletedid")
    added = parse_int(options["entriesadded"]) if "entriesadded" in options else None
    if added is not None and added < 0:
        raise CommandError("ERR entries_added must be positive")
    return m.StreamSetId(args[1], id, added, short_id(options.get("maxdeletedid", b"0"))), r.DONE


COMMANDS = (
    CommandSpec("xgroup", -2, _xgroup, True, SECOND, "manage consumer groups and consumers"),
    CommandSpec(
        "xreadgroup", -7, _xreadgroup, True, NONE, "deliver entries to a consumer, or wait for one",
        timeout_s=lambda args: xread_options(args, grouped=True).timeout_s,
    ),
    CommandSpec("xack", -4, _xack, True, ONE, "acknowledge entries", element_args=1),
    CommandSpec("xclaim", -6, _xclaim, True, ONE, "take over pending entries", element_args=1),
    CommandSpec("xautoclaim", -6, _xautoclaim, True, ONE, "take over the next idle entries"),
    CommandSpec("xpending", -3, _xpending, False, ONE, "describe pending entries"),
    CommandSpec("xinfo", -2, _xinfo, False, SECOND, "describe a stream, its groups or consumers"),
    CommandSpec("xsetid", -3, _xsetid, True, ONE, "set the last id of a stream"),
)  # fmt: skip
