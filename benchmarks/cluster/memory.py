"""Measure the memory and disk use of a real cluster under puts and with many idle connections.

A closed loop of 256 connections to the leader puts 128-byte values over 10,000 keys. At intervals,
the benchmark prints each node's current and peak resident memory and the size of its data
directory. It then opens thousands of idle connections to the leader while a few others keep sending
puts. All idle connections must still be open at the end.
"""

import argparse
import asyncio
import os
import resource
import sys
import time
from pathlib import Path

from benchmarks.cluster.harness.calibration import look
from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.processes import folder_mb, memory_mb
from benchmarks.cluster.harness.system import System
from benchmarks.cluster.harness.systems import CONCUR_SYSTEMS, running
from benchmarks.cluster.harness.workload import GetEachKey, KeyTable, Puts
from concur._internal.parallel import unwinding
from concur.serve.load.drive import Address, Load
from concur.serve.load.measurements import Latencies
from concur.serve.load.resp import command
from concur.serve.system.process import run_loop

CONNECTIONS = 256
BUSY = 8
"""Connections that keep sending puts while the others are idle."""
IDLE_S = 5.0
STEPS = 10


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("systems", nargs="*", default=["raft"], help=", ".join(CONCUR_SYSTEMS))
    parser.add_argument("--puts", type=int, default=1_000_000)
    parser.add_argument("--idle", type=int, default=10_000, help="connections")
    parser.add_argument("--dir", type=Path, default=Path(), help="where the logs are kept")
    args = parser.parse_args()
    for name in args.systems:
        if name not in CONCUR_SYSTEMS:
            parser.error(f"{name}: expected some of {', '.join(CONCUR_SYSTEMS)}")
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # the servers inherit this limit
    if most < args.idle + 1000:
        parser.error(f"--idle {args.idle}: this system allows {most} open files")
    try:
        with unwinding():
            run_loop(lambda: run(args))
    except KeyboardInterrupt:
        print("stopped")
    return 0


async def run(args: argparse.Namespace) -> int:
    print(f"{os.cpu_count()} CPUs, load {os.getloadavg()[0]:.1f}, logs in {args.dir.resolve()}")
    for name in args.systems:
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
        cells.append(f"{now:5.0f} MB (most {most:4.0f}), disk {disk:6.1f} MB")
    print(f"{what:>16}: " + "; ".join(cells), flush=True)


async def puts(system: ConcurSystem, count: int, folder: Path) -> None:
    canary = look(folder)
    print(f"(sync {canary.sync_ms:.2f} ms, loop {canary.loop_ms:.0f} ms)")
    show("at the beginning", system)
    table = KeyTable()
    addresses = system.addresses(spread=False)
    began = time.perf_counter()
    for step in range(1, STEPS + 1):
        latencies = Latencies()
        sources = [Puts(table, latencies, i, CONNECTIONS) for i in range(CONNECTIONS)]
        load = Load(addresses, system.wire, sources)
        try:
            await load.connect()
            load.begin()
            while table.puts < count * step // STEPS:
                await load.run_for(0.02)
            load.stop()
            await load.drain()
        finally:
            await load.close()
        show(f"{table.puts:,} puts", system)
    rate = table.puts / (time.perf_counter() - began)
    written = [i for i, value in enumerate(table.values) if value]
    table.keys, table.values = (
        [column[i] for i in written] for column in (table.keys, table.values)
    )
    await system.sweep(GetEachKey, table, addresses)
    print(f"{rate:,.0f} puts per s; all {len(written):,} keys were read back", flush=True)
    print(
        f"segments of the journals: {[s['journal_segments'] for s in system.statuses()]}, "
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
        f"{len(protocols):,} connections made in {took:.1f} s, {alive:,} of them answered a "
        f"PING in the end; meanwhile {BUSY} others had {metrics['throughput']:,.0f} puts per s, "
        f"p99 {metrics['latency_ms_p99']:.1f} ms",
        flush=True,
    )
    for protocol in protocols:
        protocol.transport.close()


async def _busy(system: ConcurSystem, address: Address) -> dict[str, float]:
    latencies, table = Latencies(), KeyTable()
    load = Load([address], system.wire, [Puts(table, latencies, i, BUSY) for i in range(BUSY)])
    try:
        await load.connect()
        load.begin()
        began = time.perf_counter_ns()
        await load.run_for(IDLE_S)
        metrics = latencies.figures(began, time.perf_counter_ns())
        load.stop()
        await load.drain()
    finally:
        await load.close()
    return metrics


if __name__ == "__main__":
    sys.exit(main())
