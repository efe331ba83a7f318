"""Run a large store with watchers and leases on a busy host: first on Concur, then on etcd.

Both have three nodes, and etcd's default election timeout of 1 to 2 s. Clients on all nodes
overwrite random keys at a fixed rate, and compact every 30 s. Each write reaches one watcher.
Leases last 10 s. Measurement starts once the store is filled, and sums over the nodes and their
snapshot processes. Concur passes with no election, lost lease, error or missing event, and at most
1.5 times etcd's CPU time, disk writes and peak memory. The default run takes about twelve minutes.

A snapshot is due when the log has grown by a share of the store. To compare the cost of a write at
two sizes, choose --seconds and --rate so that both runs save some.
"""

import argparse
import asyncio
import json
import subprocess
import sys
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

from benchmarks.cluster.harness.concur_etcd import ConcurEtcd
from benchmarks.cluster.harness.peers import Etcd
from benchmarks.cluster.harness.processes import (
    ClusterError,
    NotInstalled,
    Process,
    cpu_s,
    device_mb,
    family_total,
    pss_mb,
    written_mb,
)
from benchmarks.cluster.harness.soak_clients import Clients
from benchmarks.cluster.harness.soak_leases import LeaseProcess
from benchmarks.cluster.harness.soak_load import SoakLoad
from benchmarks.cluster.harness.system import System, http_get
from benchmarks.cluster.harness.systems import cluster_parser, run_benchmark
from benchmarks.common import Table

RATIO_MAX = 1.5
COSTS = "CPU s", "MB written", "MB at the device", "peak PSS, MB"
FAILURES = "elections", "lost leases", "errors", "missing events"
SAMPLE_S = 0.5


def main() -> int:
    parser = cluster_parser(__doc__, ("raft", "multi-paxos", "etcd"))
    parser.number("--store-mb", 200, "size of all values", minimum=1)
    parser.number("--value-bytes", 4000, "size of one value", minimum=1)
    parser.number("--seconds", 300, "length of the measurement, for each system", minimum=1)
    parser.number("--rate", 250, "writes a second", minimum=1)
    parser.number("--watchers", 2000, "watched prefixes", minimum=1)
    parser.number("--leases", 1000, "leases that are kept alive")
    parser.number("--busy", 4, "processes that compete for the cores")
    parser.flag("--quick", "only show that it works: a small store, and no limit on the costs")
    args = parser.parse_args()
    if args.quick:
        args.store_mb, args.seconds, args.watchers, args.leases, args.busy = 1, 1, 30, 30, 0
    return run_benchmark(lambda: run(args), args.dir)


async def run(args: argparse.Namespace) -> int:
    results, names = {}, args.systems or ["raft", "etcd"]
    try:
        if "etcd" in names:
            Etcd(args.dir).require()
        for name in names:
            with tempfile.TemporaryDirectory("", "cluster-", args.dir) as folder:
                results[name] = await measure(args, make_system(name, Path(folder) / name))
    except (NotInstalled, ClusterError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    failed, theirs = False, results.get("etcd", {})
    table = Table("system:<12 | measure:<20 | value:10,.2f | of etcd:>8 | verdict:<1")
    table.heading()
    for name, figures in results.items():
        for what, value in figures.items():
            ratio = value / theirs[what] if theirs.get(what) and name != "etcd" else 0
            fails = what in FAILURES and value > 0 and name != "etcd"
            fails |= what in COSTS and ratio > RATIO_MAX and not args.quick
            table.row(name, what, value, f"{ratio:.2f}" if ratio else "", "FAIL" * fails)
            failed |= fails
    return int(failed)


def make_system(name: str, folder: Path) -> System:
    if name == "etcd":
        return Etcd(folder)
    system = ConcurEtcd(folder, name)
    system.protocol.set_params(election_timeout_s=(1.0, 2.0), heartbeat_s=0.1)
    system.named = ("election_timeout_s", "heartbeat_s")
    return system


def totals(system: System) -> dict[str, float]:
    """Return the counters of a system since its start."""
    if not all(node.running for node in system.nodes):
        raise ClusterError(f"a node of {system.name} has exited")
    found = {
        "CPU s": family_total(system.pids, cpu_s),
        "MB written": family_total(system.pids, written_mb),
        "MB at the device": device_mb(system.folder),
    }
    if isinstance(system, ConcurEtcd):
        snapshots = len(system.log_lines("batches saved in"))
        return found | {"elections": system.counter("leader"), "snapshots": snapshots}
    bodies = [http_get(port, "/v3/maintenance/status", "{}") for _, port in system.endpoints]
    return found | {"elections": max(int(json.loads(body)["raftTerm"]) for body in bodies if body)}


async def measure(args: argparse.Namespace, system: System) -> dict[str, float]:
    async with AsyncExitStack() as stack:
        stack.callback(system.stop)
        system.start()
        print(f"{system.name}: {system.about}", flush=True)
        if isinstance(system, ConcurEtcd):  # give it etcd's quota, and leave compaction to clients
            limits = "--store-mib=8192", "--history-mib=8192", "--history-revisions=10000000"
            command = ["admin", "limits", *limits, "--dir", str(system.folder)]
            subprocess.run([sys.executable, "-m", "concur", *command], check=True)
        keys = max(args.store_mb * 10**6 // args.value_bytes, 1)
        clients = Clients(system.endpoints)
        stack.push_async_callback(clients.close)
        load = SoakLoad(clients, keys, args.value_bytes, args.watchers)
        await load.fill()
        await load.start_watchers()
        holders = LeaseProcess(system.endpoints, args.leases, system.folder / "leases.log")
        stack.callback(holders.stop)
        await asyncio.to_thread(holders.counts)  # waits for the grants
        before, peak_mb = totals(system), 0.0
        async with AsyncExitStack() as busy:
            for _ in range(args.busy):
                spin = [sys.executable, "-c", "while True: pass"]
                busy.callback(Process("busy", spin, system.folder / "busy.log").kill)
            writing = asyncio.create_task(load.rewrite(args.rate, args.seconds))
            while not writing.done():
                peak_mb = max(peak_mb, await asyncio.to_thread(family_total, system.pids, pss_mb))
                await asyncio.wait([writing], timeout=SAMPLE_S)
            await writing
        leases = await asyncio.to_thread(holders.counts)
        used = {what: value - before[what] for what, value in totals(system).items()}
        if not (took_s := sorted(load.latencies_s)):
            raise ClusterError(f"{system.name} completed no write")
        return used | {
            "peak PSS, MB": peak_mb,
            "lost leases": leases["lost leases"],
            "errors": load.counts["errors"] + leases["errors"],
            "missing events": max(len(took_s) - load.counts["events"], 0),
            "CPU ms per write": 1000 * used["CPU s"] / len(took_s),
            "disk kB per write": 1000 * used["MB written"] / len(took_s),
            "write p50, ms": 1000 * took_s[len(took_s) // 2],
            "write p99, ms": 1000 * took_s[len(took_s) * 99 // 100],
        }


if __name__ == "__main__":
    sys.exit(main())
