"""Measure the CPU time of a mirror under one new row a second, beside Litestream's.

    python -m benchmarks.honu.mirror_cost --megabytes 2000

Litestream runs if it is on PATH, with its defaults and a replica in a folder. Each system has its
own database, and both get the same rows at the same time. The first contents are zeros, which
shortens the first copy. The measurement starts after that copy, and after Litestream's first
compaction. CPU time includes child processes. It needs Linux, and disk space of thrice the size.
"""

import os
import shutil
import sqlite3
import subprocess
import tempfile
import time
from contextlib import ExitStack, chdir, closing
from pathlib import Path
from statistics import median

import psutil

from benchmarks.cluster.harness.processes import family_total, own_cpu_s
from benchmarks.common import Parser, Table, host_calibration
from benchmarks.honu.mirror import Roles, start, wait_s

FILL = """
CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)
SELECT zeroblob(4000) AS v FROM n
"""
PAGE_BYTES = 4096
WARM_UP_S = 5
QUIET_S = 2
QUIET_CPU_S_MAX = 0.05


def create(stack: ExitStack, path: str, megabytes: int) -> sqlite3.Connection:
    app = stack.enter_context(closing(sqlite3.connect(path, timeout=60, isolation_level=None)))
    app.execute("PRAGMA synchronous=OFF")
    app.execute(FILL, [megabytes * 10**6 // PAGE_BYTES])
    app.executescript("PRAGMA journal_mode=WAL")
    return app


def start_mirror(stack: ExitStack) -> Roles:
    hub, address = start(stack, "hub hub --listen 127.0.0.1:0")
    follower, _ = start(stack, f"follow reader shop copy.db --peer {address}")
    publisher, _ = start(stack, f"publish writer shop app.db --peer {address}")
    return {"publisher": publisher, "hub": hub, "follower": follower}


def start_litestream(stack: ExitStack) -> psutil.Process:
    command = ["litestream", "replicate", "other.db", Path("replica").absolute().as_uri()]
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
    stack.callback(process.terminate)
    return psutil.Process(process.pid)


def cpu_s(roles: Roles) -> dict[str, float]:
    return {role: family_total([process.pid], own_cpu_s) for role, process in roles.items()}


def is_quiet(roles: Roles) -> bool:
    before = cpu_s(roles)
    time.sleep(QUIET_S)
    return all(used - before[role] < QUIET_CPU_S_MAX for role, used in cpu_s(roles).items())


def add_rows(apps: list[sqlite3.Connection], seconds: int) -> None:
    started_s = time.monotonic()
    for second in range(1, seconds + 1):
        row = [os.urandom(50).hex()]
        for app in apps:
            app.execute("INSERT INTO t VALUES (?)", row)
        time.sleep(max(0, started_s + second - time.monotonic()))


def wait_for_copy(app: sqlite3.Connection) -> None:
    query = "SELECT max(rowid) FROM t"
    wait_s(Path("copy.db").exists)
    with closing(sqlite3.connect("file:copy.db?mode=ro", timeout=60, uri=True)) as copy:
        wait_s(lambda: copy.execute(query).fetchall() == app.execute(query).fetchall())


def start_and_warm_up(stack: ExitStack, megabytes: int) -> tuple[list[sqlite3.Connection], Roles]:
    """Return the databases, with the mirror's first, and the processes that copy them."""
    app = create(stack, "app.db", megabytes)
    apps = [app]
    roles = start_mirror(stack)
    if shutil.which("litestream"):
        apps.append(create(stack, "other.db", megabytes))
        roles["litestream"] = start_litestream(stack)
        wait_s(lambda: any(Path("replica/ltx/1").glob("*.ltx")))
        wait_s(lambda: is_quiet({"litestream": roles["litestream"]}))
    else:
        print("litestream is not on PATH, so only the mirror runs")
    for _ in range(2):  # the first commit to an empty log can cost a scan
        add_rows(apps, 1)
        wait_for_copy(app)
    add_rows(apps, WARM_UP_S)
    wait_for_copy(app)
    return apps, roles


def measure(megabytes: int, rounds: int, seconds: int) -> dict[str, list[float]]:
    """Return each process's CPU milliseconds a second, in each round."""
    with tempfile.TemporaryDirectory() as folder, chdir(folder), ExitStack() as stack:
        apps, roles = start_and_warm_up(stack, megabytes)
        found: dict[str, list[float]] = {role: [] for role in roles}
        for _ in range(rounds):
            before = cpu_s(roles)
            add_rows(apps, seconds)
            for role, used_s in cpu_s(roles).items():
                found[role].append((used_s - before[role]) / seconds * 1e3)
        wait_for_copy(apps[0])
    return found


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--megabytes", 20, "the size of the database", minimum=1)
    parser.number("--rounds", 5, "rounds", minimum=1)
    parser.number("--seconds", 30, "the length of a round", minimum=1)
    args = parser.parse_args()
    print(f"{host_calibration(Path(tempfile.gettempdir()))}, load {os.getloadavg()[0]:.1f}")
    found = measure(args.megabytes, args.rounds, args.seconds)
    table = Table("CPU ms a second:<16 | median:8.1f | min:8.1f | max:8.1f")
    table.heading()
    for role, used in found.items():
        table.row(role, median(used), min(used), max(used))


if __name__ == "__main__":
    main()
