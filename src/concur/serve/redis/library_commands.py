"""Translate the requests for algebra, pops from several keys, random picks and copies."""

from functools import partial
from itertools import islice
from typing import Any

from concur.machines.base import INT_MAX
from concur.machines.redis import commands as m
from concur.machines.redis.sorted_sets import parse_score
from concur.messages import encode
from concur.serve.redis import replies as r
from concur.serve.redis.commands import (
    ALL,
    NONE,
    ONE,
    SYNTAX,
    TWO,
    Clock,
    CommandError,
    CommandSpec,
    Translation,
    parse_choice,
    parse_database,
    parse_int,
    parse_keys,
    parse_options,
)
from concur.serve.redis.group_commands import SECOND, parse_subcommand
from concur.serve.redis.queue_commands import checked, parse_timeout_s, random_seed, zrange
from concur.serve.redis.resp import NIL, NIL_ARRAY, array, bulk, integer

_NUMKEYS = "ERR numkeys should be greater than 0"
_WEIGHT = "weight value is not a float"
_RESULTS = {"union": "a union", "inter": "an intersection", "diff": "a difference"}


def _split(
    words: list[bytes], count: int, problem: str = SYNTAX
) -> tuple[tuple[bytes, ...], list[bytes]]:
    """Return the first `count` of `words` as keys, and the rest."""
    if count > len(words):
        raise CommandError(problem)
    return parse_keys(words[:count]), words[count:]


def _sources(args: list[bytes], at: int) -> tuple[tuple[bytes, ...], list[bytes]]:
    if (count := parse_int(args[at])) < 1:
        name = args[0].decode().lower()
        raise CommandError(f"ERR at least 1 input key is needed for '{name}' command")
    return _split(args[at + 1 :], count)


def _of_sets(operation: Any, stores: bool) -> CommandSpec:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        kind, shape = (m.CombineStore, r.INTEGER) if stores else (m.Combine, r.SET)
        return kind(parse_keys(args[1:]), "set", operation), shape

    name = f"s{operation}{'store' * stores}"
    summary = f"{'store' if stores else 'get'} {_RESULTS[operation]} of sets"
    return CommandSpec(name, -2 - stores, translate, stores, ALL, summary)


def _of_sorted_sets(operation: Any, stores: bool) -> CommandSpec:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        keys, rest = _sources(args, 2 if stores else 1)
        words = iter(rest)
        fields: dict[str, Any] = {}
        known = "weights aggregate " * (operation != "diff") + "withscores" * (not stores)
        for word in words:
            option = parse_choice(word, known)
            if option == "withscores":
                fields["scores"] = True
            elif option == "aggregate":
                fields[option] = parse_choice(next(words, b""), "sum min max")
            else:
                weights = list(islice(words, len(keys)))
                if len(weights) < len(keys):
                    raise CommandError(SYNTAX)
                fields[option] = tuple([checked(parse_score, each, _WEIGHT) for each in weights])
        if stores:
            return m.CombineStore((args[1], *keys), "zset", operation, **fields), r.INTEGER
        shape = r.SCORED_PAIRS if "scores" in fields else r.BULKS
        return m.Combine(keys, "zset", operation, **fields), shape

    name = f"z{operation}{'store' * stores}"
    summary = f"{'store' if stores else 'get'} {_RESULTS[operation]} of sorted sets"
    return CommandSpec(name, -3 - stores, translate, stores, ONE if stores else NONE, summary)


def _intercard(kind: Any, args: list[bytes], clock: Clock) -> Translation:
    if kind == "set":
        problem = "ERR Number of keys can't be greater than number of args"
        keys, rest = _split(args[2:], parse_int(args[1], _NUMKEYS, 1), problem)
    else:
        keys, rest = _sources(args, 1)
    digits = parse_options(rest, "limit").get("limit", b"0")
    limit = parse_int(digits, "ERR LIMIT can't be negative", 0)
    return m.CombineCount(keys, kind, "inter", limit=limit), r.INTEGER


def _zrangestore(args: list[bytes], clock: Clock) -> Translation:
    if b"WITHSCORES" in map(bytes.upper, args[5:]):
        raise CommandError(SYNTAX)
    c, keys = zrange()(args[1:], clock)[0], (args[1], args[2])
    return m.SortedRangeStore(keys, c.by, c.low, c.high, c.reverse, c.offset, c.count), r.INTEGER


def _pairs(flat: tuple[bytes, ...]) -> bytes:
    return array([array([bulk(a), bulk(b)]) for a, b in zip(flat[::2], flat[1::2], strict=True)])


def _popped(elements: r.Shape) -> r.Shape:
    """Return the shape of a key and the `elements` that were popped from it."""

    def render(protocol: int, found: Any) -> bytes:
        if found is None:
            return NIL_ARRAY[protocol]
        key, *items = found
        return array([bulk(key), elements[protocol](encode(items))])

    return r.reply_with(partial(render, 0)), r.reply_with(partial(render, 1))


PAIRS = r.reply_with(_pairs)
_MEMBERS = PAIRS, r.SCORED_PAIRS[1]
_FROM_LIST, _FROM_SORTED_SET = _popped(r.BULKS), _popped(_MEMBERS)
POPPED_ELEMENTS = dict(zip(_FROM_LIST + _FROM_SORTED_SET, r.BULKS + _MEMBERS, strict=True))
"""For each reply function of a pop, that of its elements."""


def _mpop(name: str, ends: str, shape: r.Shape, blocks: bool) -> CommandSpec:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        key_count, *words = args[2:] if blocks else args[1:]
        keys, rest = _split(words, parse_int(key_count, _NUMKEYS, 1))
        end = parse_choice(rest[0] if 0 < len(rest) <= 3 else b"", ends)
        digits = parse_options(rest[1:], "count").get("count", b"1")
        count = parse_int(digits, "ERR count should be greater than 0", 1)
        if timeout_s:
            timeout_s(args)  # a transaction does not wait, but rejects a bad timeout too
        return m.PopMany(keys, end, count), shape

    timeout_s = (lambda args: parse_timeout_s(args[:2])) if blocks else None
    summary = "pop elements from the first key that has any" + ", or wait for one" * blocks
    return CommandSpec(name, -4 - blocks, translate, True, NONE, summary, timeout_s=timeout_s)


def _pick(name: str, kind: Any, option: str, paired: r.Shape) -> CommandSpec:
    def translate(args: list[bytes], clock: Clock) -> Translation:
        count = parse_int(args[2]) if args[2:] else 1
        values = bool(args[3:] and parse_choice(b" ".join(args[3:]), option))
        if abs(count) > INT_MAX >> values:
            raise CommandError("ERR value is out of range")
        shape = paired if values else r.BULKS if args[2:] else r.FIRST
        return m.Pick(args[1], kind, count, random_seed(), values), shape

    return CommandSpec(name, -2, translate, False, ONE, "get random elements")


def _randomkey(args: list[bytes], clock: Clock) -> Translation:
    return m.RandomKey(random_seed()), r.BULK


def _copy(args: list[bytes], clock: Clock) -> Translation:
    options, keys = parse_options(args[3:], "db", "replace"), (args[2], args[1])
    if "db" in options:
        return m.Transfer(keys, "replace" in options, parse_database(options["db"])), r.FLAG
    return m.Copy(keys, "replace" in options), r.FLAG


def _move(args: list[bytes], clock: Clock) -> Translation:
    return m.Transfer((args[1], args[1]), False, parse_database(args[2]), move=True), r.FLAG


def _memory(args: list[bytes], clock: Clock) -> Translation:
    parse_subcommand(args, {b"usage": -3})
    if parse_int(parse_options(args[3:], "samples").get("samples", b"0")) < 0:
        raise CommandError(SYNTAX)
    return m.KeyUsage(args[2]), r.INTEGER_OR_NIL


def _references(protocol: int, exists: int) -> bytes:
    return integer(1) if exists else NIL[protocol]  # no write to one key can change another


def _object(args: list[bytes], clock: Clock) -> Translation:
    parse_subcommand(args, {b"refcount": 3})
    shape = r.reply_with(partial(_references, 0)), r.reply_with(partial(_references, 1))
    return m.Exists((args[2],)), shape


COMMANDS = (
    *[_of_sets(operation, stores) for operation in _RESULTS for stores in (False, True)],
    *[_of_sorted_sets(operation, stores) for operation in _RESULTS for stores in (False, True)],
    CommandSpec("sintercard", -3, partial(_intercard, "set"), False, NONE, "count common members"),
    CommandSpec("zintercard", -3, partial(_intercard, "zset"), False, NONE, "count common members"),
    CommandSpec("zrangestore", -5, _zrangestore, True, TWO, "store a range of members"),
    _mpop("lmpop", "left right", _FROM_LIST, blocks=False),
    _mpop("blmpop", "left right", _FROM_LIST, blocks=True),
    _mpop("zmpop", "min max", _FROM_SORTED_SET, blocks=False),
    _mpop("bzmpop", "min max", _FROM_SORTED_SET, blocks=True),
    _pick("hrandfield", "hash", "withvalues", (r.BULKS[0], PAIRS)),
    _pick("zrandmember", "zset", "withscores", r.SCORED_PAIRS),
    CommandSpec("randomkey", 1, _randomkey, False, NONE, "get a random key"),
    CommandSpec("memory", -2, _memory, False, SECOND, "get what a key counts toward the quota"),
    CommandSpec("object", -2, _object, False, SECOND, "count the references to a value"),
    CommandSpec("copy", -3, _copy, True, TWO, "copy a key"),
    CommandSpec("move", 3, _move, True, ONE, "move a key to another database"),
)
