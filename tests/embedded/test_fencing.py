"""One program, simulated and in real processes: only fencing stops a holder that was paused.

Three workers each deposit 1 into an account outside the cluster, under a lock. The first is paused
between reading and writing the balance, until its lease has expired and the others have deposited.
"""

import asyncio
import json
import os
import signal
import socket
import sqlite3
import subprocess
import sys
import time
from contextlib import ExitStack, closing, suppress

import pytest

from concur import aio
from concur.embedded.errors import LeaseLost
from tests.processes import ROOT

DEADLINE_S = 120


class Account:
    """A balance in SQLite, which counts its reads and the deposits that it has acknowledged."""

    def __init__(self, path, fenced):
        self.path, self.fenced = str(path), fenced

    def sql(self, statement, *arguments):
        with closing(sqlite3.connect(self.path, timeout=DEADLINE_S)) as db, db:
            return db.execute(statement, arguments).fetchall()

    def create(self):
        self.sql("CREATE TABLE account AS SELECT 0 balance, 0 reads, 0 deposits, 0 fence")

    def column(self, name):
        return self.sql(f"SELECT {name} FROM account")[0][0]

    def read(self, token):
        self.sql("UPDATE account SET reads = reads + 1, fence = max(fence, ?)", token)
        return self.column("balance")

    def write(self, balance, token):
        update = "UPDATE account SET balance = ?, deposits = deposits + 1 WHERE fence <= ? OR NOT ?"
        self.sql(update, balance, token, self.fenced)


async def worker(node, account, pause):
    """Deposit once. `pause` freezes this process; it is None in all workers but the first."""
    while not pause and not account.column("reads"):
        await asyncio.sleep(0.05)
    with suppress(LeaseLost):
        async with node.lock("account", ttl_s=1 if pause else DEADLINE_S) as held:
            balance = account.read(held.token)
            if pause:
                await pause()
            account.write(balance + 1, held.token)


def run_simulated(account, request):
    async def program(node):
        await worker(node, account, None if node.instance else lambda: node.pause(5))

    request.getfixturevalue("simulate")(program, instances=3)


def run_in_processes(account, request):
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in "abc"]
        nodes = {n: f"127.0.0.1:{s.getsockname()[1]}" for n, s in zip("abc", sockets, strict=True)}
    processes = []
    for name in nodes:
        arguments = json.dumps([name, nodes, account.path, account.fenced])
        processes.append(subprocess.Popen([sys.executable, "-m", __name__, arguments], cwd=ROOT))
        request.addfinalizer(processes[-1].wait)
        request.addfinalizer(processes[-1].kill)
    deadline = time.monotonic() + DEADLINE_S
    while account.column("deposits") < 2:
        assert time.monotonic() < deadline
        assert not any(process.poll() for process in processes)
        time.sleep(0.05)
    processes[0].send_signal(signal.SIGCONT)
    assert [process.wait(DEADLINE_S) for process in processes] == [0, 0, 0]


async def main(name, nodes, path, fenced):
    async def stop():
        os.kill(os.getpid(), signal.SIGSTOP)

    async with aio.embed(name, nodes, directory=f"{path}-{name}") as node:
        await worker(node, Account(path, fenced), stop if name == "a" else None)


PROCESSES = pytest.mark.xdist_group("processes")


@pytest.mark.parametrize(
    ("run", "fenced", "deposits", "balance"),
    [
        pytest.param(run_simulated, True, 2, 2, id="fenced, simulated"),
        pytest.param(run_simulated, False, 3, 1, id="unfenced, simulated"),
        pytest.param(run_in_processes, True, 2, 2, id="fenced", marks=PROCESSES),
        pytest.param(
            run_in_processes, False, 3, 1, id="unfenced", marks=[PROCESSES, pytest.mark.long]
        ),
    ],
)
def test_a_paused_holder_loses_deposits_unless_it_is_fenced(
    run, fenced, deposits, balance, tmp_path, request
):
    account = Account(tmp_path / "account", fenced)
    account.create()
    run(account, request)
    assert (account.column("deposits"), account.column("balance")) == (deposits, balance)


if __name__ == "__main__":
    asyncio.run(main(*json.loads(sys.argv[1])))
