"""The CPU time of the largest permitted Redis commands on a million keys or elements.

    python -m benchmarks.cluster.large_collections [--elements N] [--rounds N]

It runs the state machine alone, and prints the medians of each command's total time and of its
longest step. A replica sends nothing during a step, so that should take less than the heartbeat of
50 ms.
"""

import argparse
import gc
import statistics
import time
from collections.abc import Callable, Iterator
from typing import Any

from concur._internal.steps import advance
from concur.machines import MachineError, Redis
from concur.machines import redis as m
from concur.machines.base import run_steps
from concur.machines.redis.keyspace import Keyspace, bind_all

REDIS, KEY = Redis(), b"k"
WRITTEN, READ = m.WRITTEN_MAX, m.ELEMENTS_MAX
Names = tuple[bytes, ...]
Case = tuple[str, int, Any]  # the name in Redis, the number of elements, and the command

ADD: dict[str, tuple[str, Callable[[Names], Any]]] = {
    "string": ("MSET", lambda names: m.MSet(tuple(each for each in names for _ in range(2)))),
    "list": ("RPUSH", lambda names: m.ListPush(KEY, names)),
    "hash": ("HSET", lambda names: m.HashSet(KEY, tuple((each, each) for each in names))),
    "set": ("SADD", lambda names: m.SetAdd(KEY, names)),
    "zset": ("ZADD", lambda names: m.SortedAdd(KEY, tuple((each[4:], each) for each in names))),
}
WHOLE: dict[str, Case] = {
    "string": ("KEYS", m.KEYS_MAX, m.KeysLike(b"job-*")),
    "hash": ("HGETALL", READ, m.HashItems(KEY)),
    "set": ("SMEMBERS", READ, m.SetMembers(KEY)),
}
"""The commands that are refused if there are more elements than this."""


def names(start: int, count: int) -> Names:
    return tuple(b"job-%d" % number for number in range(start, start + count))


def filled(kind: str, size: int) -> Keyspace:
    state, items = REDIS.apply(REDIS.initial(), m.LiftLimits())[0], names(0, size)
    if kind == "string":
        return bind_all(state, {each: each for each in items})
    if kind == "stream":
        for now_ms, each in enumerate(items, 1):
            state = REDIS.apply(state, m.StreamAdd(KEY, (b"id", each), now_ms))[0]
        return state
    if kind == "list":
        items = tuple(each if at % 100 else b"again" for at, each in enumerate(items))
    return REDIS.apply(state, ADD[kind][1](items))[0]


def cases(kind: str, size: int) -> Iterator[Case]:
    if kind in ADD:
        name, add = ADD[kind]
        yield from ((name, count, add(names(size, count))) for count in (1, 1000, WRITTEN))
    some = tuple(b"job-%d" % (at * size // WRITTEN) for at in range(WRITTEN))
    if kind == "string":
        yield "MSETNX", WRITTEN, m.MSet(add(names(size, WRITTEN)).pairs, absent=True)
        yield "DEL", WRITTEN, m.Delete(some)
        yield "WATCH", WRITTEN, m.Watch(some)
        yield "BLPOP", WRITTEN, m.PopFirst(names(size, WRITTEN), "left")
        yield "BZPOPMIN", WRITTEN, m.PopFirst(names(size, WRITTEN), "min")
        yield "XREAD", WRITTEN, m.StreamRead(names(size, WRITTEN), (b"0",) * WRITTEN)
        yield "MGET", READ, m.MGet(names(0, READ))
        yield "SCAN", m.KEYS_MAX, m.Scan(0, b"job-*", m.KEYS_MAX, "string")
    if kind == "list":
        yield "LRANGE", READ, m.ListRange(KEY, 1, READ)
        yield "RPOP", READ, m.ListPop(KEY, READ)
        yield "LPOS", size, m.ListFind(KEY, b"absent")
        yield "LREM", WRITTEN, m.ListRemove(KEY, WRITTEN, b"again")
    if kind == "hash":
        yield "HDEL", WRITTEN, m.HashDelete(KEY, some)
        yield "HMGET", READ, m.HashGet(KEY, names(0, READ))
    if kind == "set":
        yield "SREM", WRITTEN, m.RemoveMembers(KEY, "set", some)
        yield "SMISMEMBER", WRITTEN, m.SetContains(KEY, some)
        yield "SRANDMEMBER", WRITTEN, m.SetPick(KEY, WRITTEN, 1)
        yield "SPOP", WRITTEN, m.SetPop(KEY, WRITTEN, 1)
    if kind == "zset":
        yield "ZREM", WRITTEN, m.RemoveMembers(KEY, "zset", some)
        yield "ZMSCORE", WRITTEN, m.SortedScores(KEY, some)
        yield "ZRANGE", READ, m.SortedRange(KEY, "rank", b"1", b"%d" % READ, scores=True)
        yield "ZPOPMIN", READ, m.SortedPop(KEY, READ)
        yield "ZREMRANGEBYRANK", READ, m.SortedRemoveRange(KEY, "rank", b"1", b"%d" % READ)
    if kind == "stream":
        yield "XDEL", WRITTEN, m.StreamDelete(KEY, tuple(each[4:] for each in some))
        yield "XRANGE", READ, m.StreamRange(KEY, count=READ)
        yield "XREAD", READ, m.StreamRead((KEY,), (b"0",), READ)
        yield "XTRIM", size - 1, m.StreamTrim(KEY, 1)


def steps_ms(state: Keyspace, command: Any) -> list[float]:
    """Return the CPU time of each step of `command`, with decoding it and encoding its result."""
    REDIS.capture(state)  # undoes the previous round, which a replica never has to
    machine = Redis()  # has not cached the decoded command
    steps = run_steps(machine, state, machine.encode(command))
    outcome, took_ms = None, []
    while outcome is None:
        began = time.process_time()
        outcome = advance(steps)
        took_ms.append(1000 * (time.process_time() - began))
    assert type(REDIS.decode_result(outcome[1])) is not MachineError
    return took_ms


def report(kind: str, name: str, count: int, runs: list[list[float]]) -> None:
    total, longest = statistics.median(map(sum, runs)), statistics.median(map(max, runs))
    print(f"{kind:7}{name:16}{count:10,}{total:10.2f}{longest:17.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--elements", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    size, rounds = options.elements, range(options.rounds)
    gc.disable()  # as in a node
    print(f"{'type':7}{'command':16}{'elements':>10}{'total ms':>10}{'longest step ms':>17}")
    for kind in (*ADD, "stream"):
        if kind in WHOLE:
            name, count, command = WHOLE[kind]
            state = filled(kind, count)
            report(kind, name, count, [steps_ms(state, command) for _ in rounds])
        state = filled(kind, size)
        for name, count, command in cases(kind, size):
            report(kind, name, count, [steps_ms(state, command) for _ in rounds])
        began = time.process_time()
        del state
        report(kind, "(free)", size, [[1000 * (time.process_time() - began)]])


if __name__ == "__main__":
    main()
