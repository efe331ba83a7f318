"""Writes to a replicated dict: `concur.embed` beside PySyncObj, each as three programs.

Concur syncs every write to a majority's disks before it replies. PySyncObj keeps its log in memory,
as it does by default. Its default batches appends, which favours throughput; the second arm turns
that off and ticks every millisecond, which favours latency.

The program whose node leads writes 100-byte values to 1,000 keys: first with 256 writes
outstanding, then one at a time. The arms take turns, each with a new cluster in each round, and the
ratios are medians over the rounds.
"""

import asyncio
import itertools
import multiprocessing
import tempfile
import threading
import time
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median

import concur.aio
from benchmarks.common import Parser, Table, host_calibration
from concur.serve.local import free_ports

OUTSTANDING = 256
KEYS = [f"key-{i}" for i in range(1000)]
VALUE = "x" * 100
WARM_UP_S = 0.5
ARMS = {
    "concur": {},
    "PySyncObj": {},
    "PySyncObj, unbatched": {"appendEntriesUseBatch": False, "autoTickPeriod": 0.001},
}


async def run_concur(
    name: str, nodes: dict[str, str], folder: Path, seconds: float, pipe: Connection
) -> None:
    async with concur.aio.embed(name, nodes, directory=folder / name, linger_s=0) as node:
        data, keys = node.dict("data"), itertools.cycle(KEYS)

        async def write(until_s: float) -> list[float]:
            latencies = []
            while (began := time.perf_counter()) < until_s:
                await data.put(next(keys), VALUE)
                latencies.append(time.perf_counter() - began)
            return latencies

        async def write_many(seconds: float) -> float:
            began = time.perf_counter()
            writers = await asyncio.gather(*(write(began + seconds) for _ in range(OUTSTANDING)))
            return sum(map(len, writers)) / (time.perf_counter() - began)

        if (await node.status()).leader == name:
            await write_many(WARM_UP_S)
            rate = await write_many(seconds)
            pipe.send((rate, median(await write(time.perf_counter() + seconds))))
        await asyncio.to_thread(pipe.recv)


def run_pysyncobj(
    arm: str, name: str, nodes: dict[str, str], seconds: float, pipe: Connection
) -> None:
    from pysyncobj import SyncObj, SyncObjConf
    from pysyncobj.batteries import ReplDict

    data, keys = ReplDict(), itertools.cycle(KEYS)
    peers = [address for other, address in nodes.items() if other != name]
    node = SyncObj(nodes[name], peers, SyncObjConf(**ARMS[arm]), consumers=[data])

    def write_many(seconds: float) -> float:
        began, errors, finished = time.perf_counter(), [], threading.Semaphore(0)

        def on_result(_: object, error: int) -> None:
            errors.append(error)
            if time.perf_counter() < began + seconds:
                data.set(next(keys), VALUE, callback=on_result)
            else:
                finished.release()

        for _ in range(OUTSTANDING):
            data.set(next(keys), VALUE, callback=on_result)
        for _ in range(OUTSTANDING):
            finished.acquire()
        return errors.count(0) / (time.perf_counter() - began)

    while not (node.isReady() and node._isLeader()) and not pipe.poll(0.1):
        pass
    if not pipe.poll():
        write_many(WARM_UP_S)
        rate, latencies, until_s = write_many(seconds), [], time.perf_counter() + seconds
        while (began := time.perf_counter()) < until_s:
            data.set(next(keys), VALUE, sync=True)
            latencies.append(time.perf_counter() - began)
        pipe.send((rate, median(latencies)))
    pipe.recv()
    node.destroy()


def program(
    arm: str, name: str, nodes: dict[str, str], folder: Path, seconds: float, pipe: Connection
) -> None:
    if arm == "concur":
        asyncio.run(run_concur(name, nodes, folder, seconds, pipe))
    else:
        run_pysyncobj(arm, name, nodes, seconds, pipe)


def measure(arm: str, seconds: float) -> tuple[float, float]:
    """Return the writes per second, and the median seconds of a single write."""
    nodes = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    context = multiprocessing.get_context("spawn")
    pipes = [context.Pipe() for _ in nodes]
    with tempfile.TemporaryDirectory() as folder:
        programs = [
            context.Process(target=program, args=(arm, name, nodes, Path(folder), seconds, theirs))
            for name, (_, theirs) in zip(nodes, pipes, strict=True)
        ]
        for process in programs:
            process.start()
        try:
            ready = multiprocessing.connection.wait([ours for ours, _ in pipes], 60 + 3 * seconds)
            if not ready:
                raise SystemExit(f"{arm}: no result; did a leader change?")
            result: tuple[float, float] = next(ours for ours, _ in pipes if ours in ready).recv()
        finally:
            for ours, _ in pipes:
                ours.send(None)
            for process in programs:
                process.join(10)
                process.kill()
    return result


def run_rounds(rounds: int, seconds: float) -> list[dict[str, tuple[float, float]]]:
    """Return what `measure` finds for each arm, in each round."""
    return [{arm: measure(arm, seconds) for arm in ARMS} for _ in range(rounds)]


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--rounds", 5, "rounds", 1)
    parser.number("--seconds", 2.0, "seconds for each measurement", 0.1)
    args = parser.parse_args()
    print(host_calibration(Path(tempfile.gettempdir())))
    rounds = run_rounds(args.rounds, args.seconds)
    table = Table(
        "arm:<22 | writes/s:10,.0f | concur / arm:13.2f | one write ms:13.2f | concur / arm:13.2f"
    )
    table.heading()
    for arm in ARMS:
        table.row(
            arm,
            median(each[arm][0] for each in rounds),
            median(each["concur"][0] / each[arm][0] for each in rounds),
            median(each[arm][1] for each in rounds) * 1e3,
            median(each["concur"][1] / each[arm][1] for each in rounds),
        )


if __name__ == "__main__":
    main()
