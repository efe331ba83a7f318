"""The commands of feature level 4 give the same replies as redis-server, and leave the same data.

Templates work as in `test_redis_queue_commands`. Each request has at most one mistake.
"""

import random
from io import BytesIO
from typing import Any

import pytest

from concur.serve.redis import group_commands
from tests.scale import scaled
from tests.serve import test_redis_queue_commands as queues
from tests.serve.gateways import Rig, request, wall_ms
from tests.serve.test_redis_clients import END, RealRedis, real  # noqa: F401
from tests.serve.test_redis_queue_commands import PROTOCOLS, Request, parse, requests, words

WORDS = queues.WORDS | {
    "X": ("x x x x2", "absent text"),
    "GROUP": ("g g ''", "other"),
    "WHO": ("ann bob '' an", "\u00e9"),
    "AT": ("0 1-1 1-2 2 3-0 4-0 4-1 4-2", "x 1- 9"),
    "FROM": ("> > > 0 1-1", "x"),
    "START": ("0 1-2 $", "x 9"),
    "READ": (", , entriesread,1 ENTRIESREAD,-1", "entriesread,-2 entriesread,x"),
    "FEW": (", count,1 COUNT,2", "count,0 count,-1 count,x"),
    "ACK": (", , noack", "no"),
    "IDLE": ("0 0 500000 -1", "x"),
    "HOW": (", force JUSTID idle,900000 time,5 retrycount,7 lastid,3", "no idle,x lastid,x"),
    "N": ("1 2 9", "0 -1 x"),
}
GROUP_SETUP = requests("""
    xgroup create x g 0; xgroup create x '' 1-1; xgroup create x2 g $; xgroup create x2 '' 0
    xreadgroup group g ann count 2 streams x >
""")
GROUPS = requests("""
    xgroup create X other START READ; xgroup create X GROUP 0 READ; xgroup destroy X other
    xgroup create none GROUP $ mkstream; xgroup setid X GROUP START READ
    xgroup createconsumer X GROUP WHO; xgroup delconsumer X GROUP WHO; xgroup destroy x
    xreadgroup group GROUP WHO FEW ACK streams X FROM; xreadgroup group g WHO streams x x2 > FROM
    xreadgroup FEW group GROUP WHO streams X >; xack X GROUP AT AT; xpending X GROUP
    xclaim X GROUP WHO IDLE AT AT HOW HOW; xautoclaim X GROUP WHO IDLE AT FEW
    xautoclaim X GROUP WHO IDLE - justid; xpending X GROUP - + N WHO; xpending X GROUP (1-1 AT N
    xpending X GROUP idle IDLE - + N; xinfo stream X; xinfo groups X; xinfo consumers X GROUP
    xinfo stream X full FEW; xsetid X AT; xsetid x 4-2 entriesadded N maxdeletedid AT
    xadd x 4-* f v; xadd x2 4-* f v; xdel X AT; xtrim X maxlen N
""")
GROUP_DUMP = requests("xinfo stream x full; xinfo stream x2 full; xinfo stream none; expiretime x")
FAMILIES = {"groups": (GROUP_SETUP, GROUPS, GROUP_DUMP)}


def drawn(template: Request, rng: random.Random) -> Request:
    odd, found = rng.randrange(2 * len(template)), list[str]()
    for at, word in enumerate(template):
        chosen = rng.choice(WORDS[word][at == odd].split()) if word in WORDS else word or "''"
        found += words(chosen.replace(",", " "))
    return tuple(found)


def without_times(reply: Any, before: Any = b"") -> Any:
    """Hide the current time, idle times and the sizes of Redis's radix tree."""
    if type(reply) is list:
        return [*map(without_times, reply, [b"", *reply])]
    is_hidden = b"radix" in before or b"idle" in before or len(reply) == 16
    return b":" if reply[:1] == b":" and is_hidden else reply


def normalised(asked: Request, reply: Any) -> Any:
    if type(reply) is not list:
        return reply
    if asked[0] == "xpending" and len(asked) > 3:
        return [[*row[:3], int(row[3][1:]) > 500_000, row[4]] for row in reply[1:]]
    return without_times(reply) if asked[0] == "xinfo" else queues.normalised(asked, reply)


@PROTOCOLS
@pytest.mark.parametrize("family", FAMILIES)
def test_replies_and_data_equal_those_of_redis(real: RealRedis, protocol: int, family: str) -> None:  # noqa: F811
    (setup, templates, dump), rng = FAMILIES[family], random.Random(protocol)
    for number in range(scaled(100, 1500)):
        asked = [drawn(each, rng) for each in rng.choices(templates, k=12)] + dump
        multi = number % 2 and ("xgroup", "destroy", "x") not in asked
        asked = [each for each in asked if multi or each[0] not in ("blmpop", "bzmpop")]
        sent = [("select", str(number % 3)), *queues.SETUP, *setup]
        sent += [("multi",), *asked, ("exec",)] if multi else asked
        real.ask_all([("reset",), ("hello", protocol)])
        rig = Rig(clock_ms=wall_ms)
        client = rig.client()
        client.ask("hello", protocol)
        client.send(b"".join(request(*each) for each in [*sent, ("echo", END)]))
        rig.run()
        both = []
        for stream in map(BytesIO, (client.received(), real.ask_all(sent))):
            replies = [parse(stream) for _ in sent]
            both.append(replies[-1][1:] if multi else replies[-len(asked) :])
        for at, (one, ours, theirs) in enumerate(zip(asked, *both, strict=True)):
            assert normalised(one, ours) == normalised(one, theirs), (one, "after", asked[:at])


def test_every_command_has_a_template() -> None:
    tried = {each[0] for _, templates, _ in FAMILIES.values() for each in templates}
    assert {each.name for each in group_commands.COMMANDS} <= tried
