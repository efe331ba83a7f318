"""Commands on one object, and dict writes, from three programs: this release beside another.

Each program embeds a node of one cluster. They all call the same object, or write the same dict,
first with one call outstanding each and then with 64. `--baseline` is the Python of an environment
that has the other release. The arms take turns, each with a new cluster, and the ratios are medians
over the rounds.
"""

import asyncio
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from statistics import median

import concur
import concur.aio

LOADS = (("object", 1), ("object", 64), ("dict", 1), ("dict", 64))
WARM_UP_S = 0.3


@concur.replicated
class Bank:
    balances: dict[str, int] = concur.field(dict)

    @concur.command
    def deposit(self, owner: str, amount: int) -> int:
        self.balances[owner] = self.balances.get(owner, 0) + amount
        return self.balances[owner]


async def rate(call: Callable[[str], Awaitable[object]], outstanding: int, seconds: float) -> float:
    began = time.perf_counter()

    async def repeat(key: str) -> int:
        count = 0
        while time.perf_counter() < began + seconds:
            await call(key)
            count += 1
        return count

    counts = await asyncio.gather(*(repeat(f"key-{i}") for i in range(outstanding)))
    return sum(counts) / (time.perf_counter() - began)


async def program(name: str, nodes: dict[str, str], folder: str, seconds: float) -> None:
    """Print the rate of each load. The programs begin each one together."""
    directory = f"{folder}/{name}"
    async with concur.aio.embed(name, nodes, directory=directory, objects={"bank": Bank}) as node:
        bank, data, arrived = node["bank"], node.dict("data"), node.counter("arrived")
        calls = {"object": lambda key: bank.deposit(key, 1), "dict": lambda key: data.put(key, 1)}
        rates = []
        for number, (kind, outstanding) in enumerate(LOADS, 1):
            await arrived.add()
            while await arrived.get() < len(nodes) * number:
                await asyncio.sleep(0.01)
            await rate(calls[kind], outstanding, WARM_UP_S)
            rates.append(await rate(calls[kind], outstanding, seconds))
        print(json.dumps(rates))


def measure(python: str, seconds: float) -> list[float]:
    """Return the calls per second of all programs together, for each load."""
    from concur.serve.local import free_ports

    nodes = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    with tempfile.TemporaryDirectory() as folder:
        programs = [
            subprocess.Popen(
                [python, "-P", __file__, "--program", json.dumps([name, nodes, folder, seconds])],
                stdout=subprocess.PIPE,
            )
            for name in nodes
        ]
        try:
            rates = [
                json.loads(each.communicate(timeout=120 + 8 * seconds)[0]) for each in programs
            ]
        finally:
            for each in programs:
                each.kill()
    return [sum(column) for column in zip(*rates, strict=True)]


def main() -> None:
    from benchmarks.common import Parser, Table, host_calibration  # the baseline lacks these

    parser = Parser(__doc__)
    parser.add_argument("--baseline", default=sys.executable, help="Python of the other release")
    parser.number("--rounds", 5, "rounds", 1)
    parser.number("--seconds", 1.5, "seconds for each measurement", 0.1)
    args = parser.parse_args()
    print(host_calibration(Path(tempfile.gettempdir())))
    rounds = []
    for number in range(args.rounds):
        order = -1 if number % 2 else 1
        pythons = (sys.executable, args.baseline)[::order]
        rounds.append([measure(python, args.seconds) for python in pythons][::order])
    table = Table(
        "load:<8 | outstanding:11 | calls/s:9,.0f | baseline:9,.0f | ratio:6.2f | lowest:6.2f"
        " | highest:7.2f"
    )
    table.heading()
    for at, load in enumerate(LOADS):
        ratios = [new[at] / old[at] for new, old in rounds]
        rates = (median(each[arm][at] for each in rounds) for arm in (0, 1))
        table.row(*load, *rates, median(ratios), min(ratios), max(ratios))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--program"]:
        asyncio.run(program(*json.loads(sys.argv[2])))
    else:
        main()
