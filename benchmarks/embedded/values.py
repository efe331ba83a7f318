"""Untyped writes, typed writes and object commands, beside another checkout.

Three nodes are embedded in one program, and the leader's writes orders to 1,000 keys. The checkouts
take turns, and the ratios are medians over the rounds. Each kind of write gets a new cluster, so
that it does not pay for the snapshots and the history of another.
"""

import asyncio
import itertools
import json
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any

import concur
import concur.aio
from benchmarks.common import Parser, compare_checkouts
from concur.serve.local import free_ports

KEYS = [f"key-{i}" for i in range(1000)]
ARMS = ("untyped str", "untyped dict", "command", "typed")  # 0.3 cannot ship Order after "typed"


@dataclass
class Line:
    sku: str
    count: int


@dataclass
class Order:
    customer: str
    number: int
    lines: list[Line]


@concur.replicated
class Orders:
    orders: dict[str, Order] = concur.field(dict)

    @concur.command
    def put(self, key: str, order: Order) -> None:
        self.orders[key] = order


async def rate(
    put: Callable[[str, Any], Awaitable[Any]], values: list[Any], writers: int, seconds: float
) -> float:
    pairs = zip(itertools.cycle(KEYS), itertools.cycle(values))
    began, count = time.perf_counter(), 0

    async def write() -> None:
        nonlocal count
        while time.perf_counter() < began + seconds:
            await put(*next(pairs))
            count += 1

    await asyncio.gather(*(write() for _ in range(writers)))
    return count / (time.perf_counter() - began)


async def measure(arm: str, seconds: float) -> dict[str, float]:
    nodes = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    orders = [Order("ann", number, [Line("tea", 2), Line("milk", 1)]) for number in range(7)]
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        embed = partial(concur.aio.embed, objects={"orders": Orders}, linger_s=0)
        starts = [stack.enter_async_context(embed(x, nodes, directory=folder / x)) for x in nodes]
        members = dict(zip(nodes, await asyncio.gather(*starts), strict=True))
        node, rates = members[(await members["a"].status()).leader or "a"], {}
        arms: dict[str, tuple[Any, list[Any]]] = {
            "untyped str": (node.dict("texts").put, ["x" * 100]),
            "untyped dict": (node.dict("dicts").put, [asdict(order) for order in orders]),
            "typed": (node.dict("typed", type=Order).put, orders),
            "command": (node["orders"].put, orders),
        }
        put, values = arms[arm]
        await rate(put, values, 64, seconds / 3)
        for writers in 1, 64:
            rates[f"{arm}, {writers} at a time"] = await rate(put, values, writers, seconds)
        return rates


def main() -> None:
    parser = Parser(__doc__)
    parser.add_argument("--beside", type=Path, help="a checkout (default: print one round as JSON)")
    parser.number("--rounds", 5, "rounds", 1)
    parser.number("--seconds", 1.0, "seconds for each measurement", 0.05)
    args = parser.parse_args()
    if args.beside is None:
        found = [asyncio.run(measure(arm, args.seconds)) for arm in ARMS]
        print(json.dumps({name: each[name] for each in found for name in each}))
        return
    compare_checkouts(args.beside, args.rounds, "--seconds", args.seconds)


if __name__ == "__main__":
    main()
