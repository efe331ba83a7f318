"""Measure the memory and disk use of a real cluster under puts and with many idle connections.

A closed loop of 256 connections to the leader puts 128-byte values over 10,000 keys. At intervals,
the benchmark prints each node's current and peak resident memory and the size of its data
directory. It then opens thousands of idle connections to the leader while a few others keep sending
puts. All idle connections must still be open at the end.
"""

import argparse
import asyncio
import resource
import sys
import time
from pathlib import Path

from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.processes import folder_mb, memory_mb
from benchmarks.cluster.harness.system import System
from benchmarks.cluster.harness.systems import (
    CONCUR_SYSTEMS,
    cluster_parser,
    run_benchmark,
    running,
)
from benchmarks.cluster.harness.workload import GetEachKey, KeyTable, Puts
from benchmarks.common import host_calibration
from concur.serve.load.drive import Address
from concur.serve.load.measurements import Latencies
from concur.serve.load.resp import command

CONNECTIONS = 256
BUSY = 8
"""Connections that keep sending puts while the others are idle."""
IDLE_S = 5.0
STEPS = 10


def main() -> int:
    parser = cluster_parser(__doc__, CONCUR_SYSTEMS)
    parser.number("--puts", 1_000_000, "puts in total")
    parser.number("--idle", 10_000, "idle connections")
    args = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # the servers inherit this limit
    if most < args.idle + 1000:
        parser.error(f"--idle {args.idle}: this system allows only {most} open files")
    return run_benchmark(lambda: run(args), args.dir)


async def run(args: argparse.Namespace) -> int:
    for name in args.systems or ["raft"]:
        with running([name], args.dir) as systems:
            for system in systems:
                assert isinstance(system, ConcurSystem)
                await puts(system, args.puts, args.dir)
                await idle(system, args.idle)
    return 0


def show(what: str, system: System) -> None:
    """Print each node's memory and disk use, leader first."""
    leader = system.leader() or 0
    cells = []
    for index in sorted(range(system.replicas), key=lambda i: i != leader):
        now, most = memory_mb(system.pids[index])
        disk = folder_mb(system.folder / f"r{index + 1}")
        cells.append(f"{now:5.0f} MB (peak {most:4.0f}), disk {disk:6.1f} MB")
    print(f"{what:>16}: " + "; ".join(cells), flush=True)


async def puts(system: ConcurSystem, count: int, folder: Path) -> None:
    print(f"calibration: {host_calibration(folder)}")
    show("at the start", system)
    table = KeyTable()
    addresses = system.addresses(spread=False)
    began = time.perf_counter()
    for step in range(1, STEPS + 1):
        latencies = Latencies()
        sources = [Puts(table, latencies, i, CONNECTIONS) for i in range(CONNECTIONS)]
        async with system.driving(addresses, sources) as load:
            while table.puts < count * step // STEPS:
                await load.run_for(0.02)
        show(f"{table.puts:,} puts", system)
    rate = table.puts / (time.perf_counter() - began)
    written = [i for i, value in enumerate(table.values) if value]
    table.keys, table.values = (
        [column[i] for i in written] for column in (table.keys, table.values)
    )
    await system.sweep(GetEachKey, table, addresses)
    print(f"{rate:,.0f} puts per s; all {len(written):,} keys were read back", flush=True)
    print(
        f"journal segments: {[s['journal_segments'] for s in system.statuses()]}, "
        f"snapshots: {system.counter('snapshots')}, leaders elected: {system.counter('leader')}"
    )


class _Idle(asyncio.Protocol):
    """An idle connection that sends one PING on request."""

    def __init__(self) -> None:
        self.pong = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def ping(self) -> None:
        self.transport.write(command(b"PING"))  # type: ignore[attr-defined]

    def data_received(self, data: bytes) -> None:
        if not self.pong.done():
            self.pong.set_result(data == b"+PONG\r\n")

    def connection_lost(self, error: Exception | None) -> None:
        if not self.pong.done():
            self.pong.set_result(False)


async def idle(system: ConcurSystem, count: int) -> None:
    host, port = system.endpoints[system.wait_for_leader()]
    loop = asyncio.get_running_loop()
    began = time.perf_counter()
    protocols: list[_Idle] = []
    while len(protocols) < count:
        some = [
            loop.create_connection(_Idle, host, port)
            for _ in range(min(100, count - len(protocols)))
        ]
        protocols += [protocol for _, protocol in await asyncio.gather(*some)]
    took = time.perf_counter() - began
    show(f"{len(protocols):,} idle", system)
    metrics = await _busy(system, (host, port))
    for protocol in protocols:
        protocol.ping()
    alive = sum(await asyncio.gather(*(protocol.pong for protocol in protocols)))
    print(
        f"{len(protocols):,} connections opened in {took:.1f} s, {alive:,} of them answered a "
        f"PING at the end; meanwhile {BUSY} others had {metrics['throughput']:,.0f} puts per s, "
        f"p99 {metrics['latency_ms_p99']:.1f} ms",
        flush=True,
    )
    for protocol in protocols:
        protocol.transport.close()


async def _busy(system: ConcurSystem, address: Address) -> dict[str, float]:
    latencies, table = Latencies(), KeyTable()
    sources = [Puts(table, latencies, i, BUSY) for i in range(BUSY)]
    async with system.driving([address], sources) as load:
        began = time.perf_counter_ns()
        await load.run_for(IDLE_S)
        return latencies.figures(began, time.perf_counter_ns())


if __name__ == "__main__":
    sys.exit(main())
