"""Measure what a large state costs a real cluster: loading, restarting and catching up.

redis-benchmark loads random keys with 64-byte values, in pipelines of 64: a tenth of `--keys` into
each of three new clusters, and then all of them into another. That cluster is killed and restarted.
Finally a follower is stopped until the log is compacted, and fetches a snapshot.

The longest stall is the slowest reply to a PING, which each node is sent every 5 ms. It includes
the time that the node and the probe wait for a core. The longest turn is the CPU time of one
iteration of a node's event loop. Memory is the peak resident size, and that of the forked process
that saves a snapshot includes the pages that it shares with its node.
"""

import argparse
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median

from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.processes import memory_mb, wait_for
from benchmarks.cluster.harness.redis_benchmark import sets_per_s
from benchmarks.cluster.harness.system import START_S_MAX, send_raw
from benchmarks.cluster.harness.systems import (
    CONCUR_SYSTEMS,
    cluster_parser,
    run_benchmark,
    running,
)
from benchmarks.common import host_calibration

PING_S = 0.005


def main() -> int:
    parser = cluster_parser(__doc__, CONCUR_SYSTEMS)
    parser.number("--keys", 1_000_000, "keys to load", minimum=100_000)
    args = parser.parse_args()
    return run_benchmark(lambda: run(args), args.dir)


async def run(args: argparse.Namespace) -> int:
    for name in args.systems or ["raft"]:
        small = []
        for keys in (*[args.keys // 10] * 3, args.keys):
            with running([name], args.dir) as systems:
                if not systems:
                    return 1
                (system,) = systems
                assert isinstance(system, ConcurSystem)
                print(f"calibration: {host_calibration(args.dir)}")
                meter = system.longest_turns_ms(leader_first(system))
                with meter as turns, watching(system, f"load {keys:,} keys"):
                    took_s = keys / sets_per_s(system.addresses(False)[0], keys, 10**8, 64, 64)
                print(f"longest turn: {', '.join(f'{each:.0f}' for each in turns)} ms of CPU time")
                if keys < args.keys:
                    small.append(took_s)
                    continue
                print(f"ten times the keys took {took_s / median(small):.1f} times as long")
                restart(system)
                catch_up(system, keys)
    return 0


def restart(system: ConcurSystem) -> None:
    def size() -> bytes:
        return send_raw(system.addresses(False)[0], b"DBSIZE\r\nQUIT\r\n").split()[0][1:]

    before = size()
    for node in system.nodes:
        node.kill()
    begin = time.monotonic()
    for index in range(system.replicas):
        system.restart(index)
    wait_for("all keys", lambda: size() == before, START_S_MAX, system.nodes)
    took_s = time.monotonic() - begin
    peak = max(memory_mb(pid)[1] for pid in system.pids)
    print(f"restart: serves {int(before):,} keys after {took_s:.1f} s; memory {peak:.0f} MB")


def catch_up(system: ConcurSystem, keys: int) -> None:
    follower = (system.wait_for_leader() + 1) % system.replicas
    system.nodes[follower].kill()
    with watching(system, f"overwrite 1,000 keys {keys // 2:,} times, without one follower"):
        sets_per_s(system.addresses(False)[0], keys // 2, 1000, 64, 64)
    executed = max(status["executed"] for status in system.statuses())
    system.restart(follower)

    def caught_up() -> bool:
        done = [status for status in system.statuses() if status["executed"] >= executed]
        return len(done) == system.replicas

    with watching(system, "restart that follower and transfer a snapshot"):
        wait_for("the follower", caught_up, 2 * START_S_MAX, system.nodes)
    print(f"snapshots installed: {system.counter('snapshot_installed')}")


def leader_first(system: ConcurSystem) -> list[int]:
    """Return the indexes of the running nodes."""
    leader = system.wait_for_leader()
    nodes = [i for i, node in enumerate(system.nodes) if node.running]
    return sorted(nodes, key=lambda index: index != leader)


@contextmanager
def watching(system: ConcurSystem, what: str) -> Iterator[None]:
    """Print the duration of the block, its elections, and each node's longest stall and memory."""
    nodes = leader_first(system)
    stalls, savers, done = dict.fromkeys(nodes, 0.0), [0.0], threading.Event()

    def ping(index: int) -> None:
        address = system.endpoints[index]
        while not send_raw(address, b"PING\r\nQUIT\r\n"):  # the node may still be starting
            if done.wait(10 * PING_S):
                return
        with socket.create_connection(address) as connection:
            while not done.wait(PING_S):
                begin = time.monotonic()
                connection.sendall(b"PING\r\n")
                connection.recv(64)
                stalls[index] = max(stalls[index], time.monotonic() - begin)

    def sample_savers() -> None:
        while not done.wait(10 * PING_S):
            for pid in system.pids:
                with suppress(OSError, KeyError):  # the process has exited
                    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
                    savers.extend(memory_mb(int(child))[1] for child in children)

    threads = [threading.Thread(target=ping, args=(index,)) for index in nodes]
    threads.append(threading.Thread(target=sample_savers))
    elections, begin = system.counter("leader"), time.monotonic()
    for thread in threads:
        thread.start()
    try:
        yield
        took_s = time.monotonic() - begin
    finally:
        done.set()
        for thread in threads:
            thread.join()
    stalled = ", ".join(f"{stall * 1e3:.0f}" for stall in stalls.values())
    memory = ", ".join(f"{memory_mb(system.pids[index])[1]:.0f}" for index in nodes)
    print(
        f"{what}: {took_s:.2f} s, {system.counter('leader') - elections} elections; leader first: "
        f"longest stall {stalled} ms, memory {memory} MB; saving process {max(savers):.0f} MB",
        flush=True,
    )


if __name__ == "__main__":
    sys.exit(main())
