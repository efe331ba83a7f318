"""Requests of job queues, and their replies in a form that can be compared."""

from io import BytesIO
from typing import Any

import pytest

from tests.serve.redis.servers import FUTURE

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
