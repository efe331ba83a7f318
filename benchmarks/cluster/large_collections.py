"""The CPU time of single Redis commands on collections of a million elements.

    python -m benchmarks.cluster.large_collections [--elements N]

It runs the state machine alone. A command should take less than the heartbeat of 50 ms.
"""

import argparse
import gc
import statistics
import time
from collections.abc import Callable, Iterator
from typing import Any

from concur.machines import MachineError, Redis
from concur.machines import redis as m
from concur.machines.redis.keyspace import Keyspace

REDIS, KEY, ROUNDS = Redis(), b"k", 5
Names = tuple[bytes, ...]

ADD: dict[str, Callable[[Names], Any]] = {
    "list": lambda names: m.ListPush(KEY, names),
    "hash": lambda names: m.HashSet(KEY, tuple((each, each) for each in names)),
    "set": lambda names: m.SetAdd(KEY, names),
    "zset": lambda names: m.SortedAdd(KEY, tuple((each[4:], each) for each in names)),
}


def names(start: int, count: int) -> Names:
    return tuple(b"job-%d" % number for number in range(start, start + count))


def commands(kind: str, size: int) -> Iterator[tuple[str, Any]]:
    for count in (1, 1000, m.WRITTEN_MAX):
        yield f"add {count:,}", ADD[kind](names(size, count))
    if kind == "list":
        yield "pop", m.ListPop(KEY)
        yield "search in vain", m.ListRemove(KEY, 0, b"absent")
        yield "read 65,536", m.ListRange(KEY, 1, m.ELEMENTS_MAX)
    if kind == "zset":
        yield "pop", m.SortedPop(KEY)
        yield "read 65,536", m.SortedRange(KEY, "rank", b"1", b"%d" % m.ELEMENTS_MAX, scores=True)
        yield "remove 10,000", m.SortedRemoveRange(KEY, "rank", b"1", b"10000")


def cpu_ms(state: Keyspace, command: Any) -> float:
    body, began = REDIS.encode(command), time.process_time()
    result = REDIS.run(state, body)[1]
    took_s = time.process_time() - began
    assert type(REDIS.decode_result(result)) is not MachineError
    return 1000 * took_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--elements", type=int, default=1_000_000)
    size = parser.parse_args().elements
    gc.disable()  # as in a node
    for kind, add in ADD.items():
        state = REDIS.apply(REDIS.initial(), m.LiftLimits())[0]
        state = REDIS.apply(state, add(names(0, size)))[0]
        for name, command in commands(kind, size):
            median = statistics.median(cpu_ms(state, command) for _ in range(ROUNDS))
            print(f"{kind:5} {name:15} {median:8.2f} ms")
        began = time.process_time()
        del state
        print(f"{kind:5} {'free':15} {1000 * (time.process_time() - began):8.2f} ms")


if __name__ == "__main__":
    main()
