"""The commands of job queues give the same bytes as redis-server, and leave the same data.

A template is a request whose upper-case words that are in `WORDS` are drawn at random.
"""

import random
from collections.abc import Iterator
from io import BytesIO
from typing import Any

import pytest

from concur.serve.redis.queue_commands import COMMANDS
from tests.scale import scaled
from tests.serve.gateways import Rig, request, wall_ms
from tests.serve.test_redis_clients import END, FUTURE, RealRedis, real  # noqa: F401

Request = tuple[str, ...]
PROTOCOLS = pytest.mark.parametrize("protocol", [2, 3])
INT_MAX, PART_MAX = 2**63 - 1, 2**64 - 1


def words(text: str) -> Request:
    return tuple("" if word == "''" else word for word in text.split())


def requests(text: str) -> list[Request]:
    return [words(each) for each in text.replace("\n", ";").split(";") if each.strip()]


SETUP = requests("""
    flushall; set text 1; hset hash a 1; rpush l a b a c a ''; rpush l2 b; sadd s a b c ''
    sadd s2 a; zadd z 1 a 2 b 2 c -1.5 d inf ''; zadd z2 0 a; zadd lex 0 a 0 b 0 bb 0 c 0 ''
    xadd x 1-1 f v; xadd x 1-2 f v g w; xadd x 3-0 '' ''; xadd x2 2-0 f v
""") + [("expireat", key, str(FUTURE)) for key in words("l l2 s s2 z z2 x")]
KEYS = words("l l2 s s2 z z2 lex x x2 none text hash")
DUMP = [(name, key) for key in KEYS for name in ("type", "expiretime")] + requests(
    "".join(
        f"lrange {list_} 0 -1; smembers {set_}; zrange {zset} 0 -1 withscores; xrange {stream} - +;"
        for list_, set_, zset, stream in (("l", "s", "z", "x"), ("l2", "s2", "z2", "x2"))
    )
    + "lrange none 0 -1; smembers none; zrange none 0 -1 withscores; xrange none - +"
    + "; zrange lex 0 -1"
)

# Each has the usual values, and those that are drawn less often. A comma separates two words.
WORDS = {
    "LIST": ("l l l2 none", "text z"),
    "SET": ("s s s2 none", "text l"),
    "ZSET": ("z z z2 none", "text s"),
    "LEX": ("lex", "text absent"),  # Redis leaves ranges by name open if the scores differ
    "STREAM": ("x x x2 none", "text hash"),
    "ITEM": ("a b c d ''", "e \u00e9"),
    "INT": ("0 1 2 3 -1 -2 -3", f"7 -7 x 1.0 '' {INT_MAX} -{INT_MAX} {INT_MAX + 1}"),
    "INDEX": ("0 1 5 6 -1 -6 -7", f"{INT_MAX} -{INT_MAX + 1}"),
    "END": ("left RIGHT", "up"),
    "SIDE": ("before AFTER", "left"),
    "WAIT": ("0 1 0.01", "-1 x '' inf -inf nan 1e3 -0"),
    "SCORE": ("0 1 2 -1.5 0.1 3e2", "inf -inf +inf nan x '' 1e400 1e-400 1e17 1e308 .5 5. (1"),
    "BOUND": ("-inf +inf 1 2 (1 (2 -1.5 0 (0", "(inf (-inf x nan '' ( [1 1e400 -0"),
    "NAME": ("- + [a (a [b (b [bb (c", "a '' [ ( +a -a"),
    "FLAG": (", , nx XX gt LT ch incr", "no"),
    "SCORES": (", WITHSCORES", "no withscores,withscores"),
    "LIMIT": (", limit,INT,INT", "limit,1"),
    "REV": (", rev", "rev,rev byscore,bylex"),
    "FIND": (", rank,INT COUNT,INT maxlen,INT", "rank no,1"),
    "SCAN": (", match,a* MATCH,[bc] match,?", "count,0 count,x match type,set"),
    "ID": ("0 1 1-1 1-2 2 3-0 4-5", f"0-0 x '' 1- -1 1-x 1-2-3 - + $ 1-* {PART_MAX + 1} TOP 01-01"),
    "TOP": (f"{PART_MAX}-{PART_MAX} {PART_MAX} 3-{PART_MAX}", f"{PART_MAX}-1"),
    "NEW": ("ID 3-* 5-* 6-1 7", "0-* 1-* -* 1-1-*"),
    "EDGE": ("- + - + ID (1-1 (3 (1", f"(- (+ ( (0-0 ({PART_MAX}-{PART_MAX}"),
    "AFTER": ("ID ID $", ">"),
    "TRIM": ("maxlen,INT MAXLEN,=,INT minid,ID MINID,=,ID", "maxlen maxlen,1,limit,INT limit,1"),
    "ADD": (", , TRIM nomkstream", "maxlen,1,minid,1"),
    "COUNT": (", count,INT", "count no,1"),
    "BLOCK": (", block,INT", "block noack group,g,c"),
}
TEMPLATES = requests("""
    lmove LIST LIST END END; rpoplpush LIST LIST; lpushx LIST ITEM ITEM; rpushx LIST ITEM ITEM
    lset LIST INDEX ITEM; lset l INDEX ITEM; lrem LIST INT ITEM; linsert LIST SIDE ITEM ITEM
    lpos LIST ITEM FIND FIND FIND
    sadd SET ITEM ITEM; srem SET ITEM ITEM; scard SET; smembers SET; sismember SET ITEM
    smismember SET ITEM ITEM; smove SET SET ITEM; sscan SET 0; sscan s x
    zadd ZSET FLAG FLAG SCORE ITEM; zadd ZSET FLAG FLAG SCORE ITEM SCORE ITEM
    zincrby ZSET SCORE ITEM; zrem ZSET ITEM ITEM; zpopmin ZSET; zpopmax ZSET; zpopmin ZSET INT
    zpopmax ZSET INT; zcard ZSET; zscore ZSET ITEM; zmscore ZSET ITEM ITEM; zrank ZSET ITEM
    zrevrank ZSET ITEM; zcount ZSET BOUND BOUND; zlexcount LEX NAME NAME
    zrange ZSET INT INT REV SCORES; zrange ZSET INT INT LIMIT; zrevrange ZSET INT INT SCORES
    zrange ZSET BOUND BOUND byscore REV LIMIT SCORES; zrange LEX NAME NAME BYLEX REV LIMIT SCORES
    zrangebyscore ZSET BOUND BOUND SCORES LIMIT; zrevrangebyscore ZSET BOUND BOUND LIMIT SCORES
    zrangebylex LEX NAME NAME LIMIT; zrevrangebylex LEX NAME NAME LIMIT
    zremrangebyrank ZSET INT INT; zremrangebyscore ZSET BOUND BOUND; zremrangebylex LEX NAME NAME
    zscan ZSET 0
    xadd STREAM ADD ADD NEW ITEM ITEM; xadd STREAM NEW f v g w; xtrim STREAM TRIM; xlen STREAM
    xdel STREAM ID ID; xrange STREAM EDGE EDGE COUNT; xrevrange STREAM EDGE EDGE COUNT
    xread COUNT streams STREAM AFTER; xread COUNT STREAMS STREAM STREAM AFTER AFTER
""")
BLOCKING = requests("""
    blpop LIST LIST WAIT; brpop LIST LIST WAIT; bzpopmin ZSET ZSET WAIT; bzpopmax ZSET ZSET WAIT
    blmove LIST LIST END END WAIT; brpoplpush LIST LIST WAIT; xread BLOCK COUNT streams STREAM AFTER
""")
NOT_WAITING = requests("""
    blpop none l 0; brpop l2 l 1; bzpopmin none z 0; bzpopmax z2 z 0.5; blmove l none left right 0
    brpoplpush l2 l2 0; xread block 0 streams none x 0 1-1; blpop text 0; bzpopmin none l 0
    blmove l text left left 0; brpoplpush text l 0; xread block 5 streams text 0; blpop l -1
""")
# Redis looks at the key before it parses these arguments, so here the key has the right type.
KEY_FIRST = requests("sscan s 0 SCAN count 99; zscan z 0 SCAN count 99; lset l INT ITEM")
RANDOM = requests("""
    spop SET; spop SET INT; srandmember SET; srandmember SET 2; srandmember SET -7; spop SET 1 1
    srandmember SET 0; srandmember SET 9; srandmember SET x; srandmember SET 1 1
    xadd STREAM * f v; xadd STREAM nomkstream maxlen ~ 9 limit 5 * f v; xtrim STREAM minid ~ 0
""")


def drawn(template: Request, rng: random.Random) -> Iterator[str]:
    for word in template:
        if word in WORDS:
            chosen = rng.choice(WORDS[word][rng.random() < 0.12].split())
            yield from drawn(words(chosen.replace(",", " ")), rng)
        else:
            yield word


def parse(stream: BytesIO) -> Any:
    """Return the bytes of one reply or, for an aggregate, a list of its header and its parts."""
    line = stream.readline()
    assert line, "a reply is missing"
    if line[:1] in b"*~%" and line[1:2] != b"-":
        return [line, *[parse(stream) for _ in range(int(line[1:]) * (1 + (line[:1] == b"%")))]]
    return line + stream.read(int(line[1:]) + 2) if line[:1] == b"$" and line[1] != 45 else line


def normalised(asked: Request, reply: Any) -> Any:
    """Remove what Redis leaves open: the order of members, random picks and automatic ids."""
    if asked[0] in ("spop", "srandmember") or (asked[0] == "xadd" and "*" in asked):
        if type(reply) is list:
            return reply[0]
        return b"$" if reply[:1] == b"$" and reply[1:2] != b"-" else reply
    if type(reply) is list and asked[0] == "smembers":
        return sorted(reply)
    if type(reply) is list and asked[0] in ("sscan", "zscan"):
        (head, *found), step = reply[2], 1 + (asked[0] == "zscan")
        return [
            *reply[:2],
            head,
            sorted(found[at : at + step] for at in range(0, len(found), step)),
        ]
    return reply


def compare(server: RealRedis, protocol: int, asked: list[Request], multi: bool = False) -> None:
    sent = [*SETUP, *([("multi",), *asked, ("exec",)] if multi else asked)]
    server.ask_all([("reset",), ("hello", protocol)])
    rig = Rig(clock_ms=wall_ms)
    client = rig.client()
    client.ask("hello", protocol)
    client.send(b"".join(request(*each) for each in [*sent, ("echo", END)]))
    rig.run()
    both = []
    for stream in map(BytesIO, (client.received(), server.ask_all(sent))):
        replies = [parse(stream) for _ in sent][len(SETUP) :]
        both.append(replies[-1][1:] if multi else replies)
    for at, (one, ours, theirs) in enumerate(zip(asked, *both, strict=True)):
        assert normalised(one, ours) == normalised(one, theirs), (one, "after", asked[:at])


def test_every_command_has_a_template() -> None:
    assert {each[0] for each in TEMPLATES + BLOCKING + RANDOM} == {each.name for each in COMMANDS}
    assert {each[0] for each in BLOCKING} == {each.name for each in COMMANDS if each.timeout_s}


@PROTOCOLS
@pytest.mark.parametrize("multi", [False, True])
def test_replies_and_data_equal_those_of_redis(real: RealRedis, protocol: int, multi: bool) -> None:  # noqa: F811
    rng = random.Random(2 * protocol + multi)
    templates = (TEMPLATES + BLOCKING * multi) * scaled(12, 300)
    rng.shuffle(templates)
    for at in range(0, len(templates), 12):
        asked = [tuple(drawn(each, rng)) for each in templates[at : at + 12]]
        arities = {each.name: abs(each.arity) for each in COMMANDS}
        asked = [each for each in asked if not multi or len(each) >= arities[each[0]]]
        compare(real, protocol, asked + DUMP, multi)


@PROTOCOLS
def test_a_blocking_command_that_need_not_wait_equals_that_of_redis(
    real: RealRedis,  # noqa: F811
    protocol: int,
) -> None:
    for asked in NOT_WAITING:
        compare(real, protocol, [asked, *DUMP])


@PROTOCOLS
def test_options_on_an_existing_key_equal_those_of_redis(real: RealRedis, protocol: int) -> None:  # noqa: F811
    rng = random.Random(protocol)
    compare(real, protocol, [tuple(drawn(each, rng)) for each in KEY_FIRST * 60] + DUMP)


@PROTOCOLS
def test_random_replies_have_the_form_of_those_of_redis(real: RealRedis, protocol: int) -> None:  # noqa: F811
    rng = random.Random(protocol)
    sizes = requests("scard s; scard s2; xlen x; xlen x2; type none; expiretime s; expiretime s2")
    for _ in range(scaled(20, 300)):
        asked = [tuple(drawn(each, rng)) for each in rng.sample(RANDOM, 6)]
        compare(real, protocol, asked + sizes, rng.random() < 0.5)


def test_too_few_or_too_many_arguments_get_the_error_of_redis(real: RealRedis) -> None:  # noqa: F811
    for entry in COMMANDS:
        counts = range(abs(entry.arity) + (-1 if entry.timeout_s or entry.scans else 3))
        compare(real, 2, [(entry.name, *["1"] * count) for count in counts])
