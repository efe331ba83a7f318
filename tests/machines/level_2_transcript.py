"""Print a transcript of random hash and list commands: their bodies, results and final snapshot.

It uses only what release 0.2 has. `data/redis-0.2.transcript` is its output with that release.
"""

import random
import sys
from typing import Any

from concur.machines import redis as m
from concur.messages import encode


def drawn(rng: random.Random) -> Any:
    list_, hash_ = rng.choice([b"l", b"l", b"k", b"h"]), rng.choice([b"h", b"h", b"g", b"l"])
    names = tuple(b"%d" % rng.randrange(120) for _ in range(rng.choice([0, 1, 1, 2, 40])))
    name, flag, keys = b"%d" % rng.randrange(120), rng.random() < 0.5, (list_, hash_)
    start, stop = rng.randrange(-3, 4), rng.randrange(-4, 4)
    failing = tuple((encode(m.TypeOf(key)), b"other") for key in keys)
    command = rng.choice([
        m.ListPush(list_, names, flag), m.ListPush(list_, names, flag), m.ListLength(list_),
        m.ListPop(list_, abs(start), flag), m.ListRange(list_, start, stop),
        m.ListTrim(list_, abs(start), stop if rng.random() < 0.2 else -2),
        m.HashSet(hash_, tuple(zip(names, names[::-1], strict=True)), flag), m.HashLength(hash_),
        m.HashDelete(hash_, names[:3]), m.HashGet(hash_, names[:3]),
        m.HashItems(hash_, rng.choice(["fields", "values", "both"]), rng.choice([b"*", b"1?"])),
        m.HashFieldLength(hash_, name), m.HashIncrByFloat(hash_, name, b"0.5"),
        m.Expire(rng.choice(keys), ttl_ms=1000), m.Watch(keys), m.Stamps(keys),
        m.HashIncrBy(hash_, name, stop),
        m.Commit((((), failing),), 0, b"owner", 0),
    ])  # fmt: skip
    nests = type(command) is not m.Commit and rng.random() < 0.3
    return (
        rng.choice([m.InDatabase(1, encode(command)), m.Exec((encode(command),))])
        if nests
        else command
    )


def transcript(bodies: list[bytes]) -> tuple[list[bytes], list[bytes], bytes]:
    machine, results = m.Redis(), []
    state = machine.initial()
    for body in bodies:
        state, result = machine.run(state, body)
        results.append(result)
    return bodies, results, machine.snapshot(state)


if __name__ == "__main__":
    source = random.Random(0)
    bodies = [encode(drawn(source)) for _ in range(int(sys.argv[1]))]
    sys.stdout.buffer.write(encode(transcript(bodies)))
