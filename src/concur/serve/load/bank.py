"""Run transfers between accounts on a sharded store, and record a history to check.

A value is a balance and a number that makes it unique, so each read identifies the write that it
saw. A run creates its own accounts, reads them all in one snapshot at the end, and deletes them.
"""

import asyncio
import random
import secrets
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

from concur.errors import BadInput, DefiniteError, IndefiniteError, whole
from concur.histories import History
from concur.machines.transactions import VALUE_LENGTH_MAX
from concur.serve.client import AsyncClient
from concur.serve.config import read_any, read_own
from concur.serve.load.bench import OPERATIONS_MAX, STEP_S, Bench, Plan, Progress
from concur.serve.load.measurements import Latencies
from concur.serve.shards.layout import is_interactive
from concur.serve.shards.session import KEYS_MAX, WRITTEN_BYTES_MAX, AsyncTransaction

Connect = Callable[[], Awaitable[AsyncClient]]
Steps = list[tuple[str, str, Any]]

BALANCE = 100
CONNECTIONS_MAX = 1024
WORKERS_PER_CLIENT = 16
BACK_OFF_S = 0.01
PATIENCE_S = 30.0
"""How long the steps before and after the measurement wait for an unavailable shard."""


class Bank:
    """One run: its accounts, its clients, and what they have seen."""

    def __init__(self, plan: Plan, connect: Connect) -> None:
        self.plan, self.connect = plan, connect
        prefix = f"bench:{secrets.token_hex(4)}"
        self.accounts = [f"{prefix}:{number}" for number in range(plan.keys)]
        self.clients: list[AsyncClient] = []
        self.history, self.answers = History("rw-register"), Latencies()
        self.numbers, self.processes = count(), count()
        self.unanswered = self.kills = 0
        self.corruption = ""
        self.stopping = False

    def value(self, balance: int) -> str:
        return f"{balance}:{next(self.numbers)}:".ljust(self.plan.value_bytes, "v")

    def balance(self, account: str, value: Any) -> int:
        try:
            return int(value.partition(":")[0])
        except (AttributeError, TypeError, ValueError):
            self.corruption = (
                self.corruption or f"{account} holds {value!r:.60}, expected a balance"
            )
            return 0

    async def recorded(
        self,
        client: AsyncClient,
        process: int,
        work: Callable[[AsyncTransaction, Steps], Awaitable[None]],
    ) -> str:
        """Run `work` as a transaction, record its last attempt, and return how it has ended."""
        steps: Steps = []
        outcome, why = "ok", None

        async def attempt(transaction: AsyncTransaction) -> None:
            steps.clear()
            await work(transaction, steps)

        op = self.history.invoke(process, "txn", None, (), time.perf_counter_ns())
        try:
            await client.transact(attempt, deadline_s=self.plan.timeout_s)
        except (DefiniteError, IndefiniteError) as error:
            outcome, why = "fail" if isinstance(error, DefiniteError) else "info", str(error)
        self.complete(op, outcome, steps, why)
        return (why and f"{outcome}: {why}") or outcome

    def complete(self, op: int, outcome: Any, steps: Steps, why: str | None = None) -> None:
        """Record the end of `op`. The history has the values without their padding."""
        short = [(f, key, v.rstrip("v") if isinstance(v, str) else v) for f, key, v in steps]
        self.history.complete(op, outcome, short, time.perf_counter_ns(), why)

    async def work(self, index: int) -> None:
        """Run random transfers and reads, one at a time."""
        rng, process = random.Random(f"{self.plan.seed} {index}"), next(self.processes)
        pair, amount = ["", ""], 0

        async def transfer(transaction: AsyncTransaction, steps: Steps) -> None:
            values = await transaction.get_many(pair)
            steps += [("r", account, value) for account, value in zip(pair, values, strict=True)]
            balances = list(map(self.balance, pair, values))
            if 0 < amount <= balances[0]:
                for account, balance, change in zip(pair, balances, (-amount, amount), strict=True):
                    transaction.put(account, value := self.value(balance + change))
                    steps.append(("w", account, value))

        while not self.stopping:
            pair = rng.sample(self.accounts, 2)
            amount = 0 if rng.random() < self.plan.reads else rng.randint(1, 5)
            began_ns = time.perf_counter_ns()
            outcome = await self.recorded(
                self.clients[index % len(self.clients)], process, transfer
            )
            if outcome == "ok":
                self.answers.add(began_ns, time.perf_counter_ns())
                continue
            if outcome.startswith("info"):
                self.unanswered, process = self.unanswered + 1, next(self.processes)
            await asyncio.sleep(BACK_OFF_S)

    async def kill_clients(self, every_s: float) -> None:
        """Replace the clients in turn. Each stops at once, with its locks and reservations."""
        while not self.stopping:
            await asyncio.sleep(every_s)
            with suppress(BadInput):  # no node answers just now
                new, at = await self.connect(), self.kills % len(self.clients)
                old, self.clients[at] = self.clients[at], new
                self.kills += 1
                await asyncio.shield(old.close())

    async def fill(self, balance: int | None) -> None:
        """Give every account `balance`, or delete them all. Raises BadInput."""
        size = min(KEYS_MAX, WRITTEN_BYTES_MAX // (self.plan.value_bytes + 64))
        for start in range(0, len(self.accounts), size):

            async def write(transaction: AsyncTransaction, steps: Steps, at: int = start) -> None:
                some = self.accounts[at : at + size]
                if balance is None:  # the history has ended
                    for account in some:
                        transaction.delete(account)
                    return
                for account in some:
                    transaction.put(account, value := self.value(balance))
                    steps.append(("w", account, value))

            if balance is None:
                await self.clients[0].transact(lambda transaction: write(transaction, []))
            elif (why := await self.recorded(self.clients[0], next(self.processes), write)) != "ok":
                raise BadInput(f"cannot create the accounts: {why.partition(': ')[2]}")

    async def audit(self) -> int | None:
        """Return the total of one snapshot of all accounts, or None if there is none in time."""
        until_s, wanted = time.monotonic() + PATIENCE_S, set(self.accounts)
        while time.monotonic() < until_s:
            op = self.history.invoke(next(self.processes), "txn", None, (), time.perf_counter_ns())
            try:
                snapshot = await self.clients[0].snapshot()
                found = {key: value async for key, value in snapshot.items() if key in wanted}
            except DefiniteError as error:
                self.complete(op, "fail", [], str(error))
                await asyncio.sleep(BACK_OFF_S)
                continue
            self.complete(op, "ok", [("r", key, found.get(key)) for key in self.accounts])
            return sum(self.balance(key, found.get(key)) for key in self.accounts)
        return None

    async def measure(
        self, progress: Progress, kill_s: float | None
    ) -> tuple[dict[str, Any], bool]:
        """Run the load. Return its figures, and whether it has run to its end."""
        plan, complete = self.plan, True
        workers = [asyncio.create_task(self.work(index)) for index in range(plan.connections)]
        killer = asyncio.create_task(self.kill_clients(kill_s)) if kill_s else None
        began, used_s = time.perf_counter_ns(), time.process_time()
        begin, end = (began + int(s * 1e9) for s in (plan.warmup_s, plan.warmup_s + plan.seconds))
        try:
            while (now := time.perf_counter_ns()) < end and len(self.history) < OPERATIONS_MAX:
                progress((now - began) / 1e9, len(self.answers))
                await asyncio.sleep(min(STEP_S, (end - now) / 1e9))
        except asyncio.CancelledError:
            complete, task = False, asyncio.current_task()
            assert task is not None
            task.uncancel()
        now, used_s, self.stopping = time.perf_counter_ns(), time.process_time() - used_s, True
        if killer is not None:
            killer.cancel()
            await asyncio.wait([killer])
        await asyncio.gather(*workers)
        return self.answers.figures(min(begin, now), min(end, now)) | {
            "generator_cores": used_s * 1e9 / max(now - began, 1),
            "measured_s": max(min(end, now) - begin, 0) / 1e9,
            "unanswered": self.unanswered,
        }, complete


def connector(where: str, node: str | None = None) -> Connect:
    """Return a function that connects to `where`. A node's file lends its name and certificate."""
    if Path(where).is_file() and (node is not None or read_any(where).tls_files()):
        config = read_own(where, node)
        if tls := config.tls_files():
            return partial(AsyncClient.connect, where, tls=tls, name=config.node)
    return partial(AsyncClient.connect, where)


async def bench(
    plan: Plan, connect: Connect, progress: Progress, kill_s: float | None = None
) -> Bench:
    """Run `plan` on the cluster that `connect` leads to, and kill a client every `kill_s`.

    If the task is cancelled, return the partial result. Raises BadInput if the run cannot start.
    """
    plan.validate()
    whole("--connections", plan.connections, 1, CONNECTIONS_MAX)
    whole("--keys", plan.keys, 2, 1_000_000)
    whole("--value-bytes", plan.value_bytes, 16, VALUE_LENGTH_MAX)
    bank = Bank(plan, connect)
    try:
        for _ in range(0, plan.connections, WORKERS_PER_CLIENT):
            bank.clients.append(await connect())
            if not is_interactive(protocol := bank.clients[0].protocol):
                raise BadInput(
                    f"the cluster runs {protocol.label}, expected two-phase-commit, or the "
                    "redis:// address of a node"
                )
        await bank.fill(BALANCE)
        figures, complete = await bank.measure(progress, kill_s)
        total, expected = await bank.audit() if complete else None, BALANCE * plan.keys
        if total not in (None, expected):
            bank.corruption = bank.corruption or f"the total is {total:,}, expected {expected:,}"
        with suppress(DefiniteError, IndefiniteError):  # the servers may be unreachable by now
            await bank.fill(None)
    finally:
        await asyncio.gather(*(client.close() for client in bank.clients))
    figures |= {"total": total, "expected_total": expected, "client_kills": bank.kills}
    return Bench(
        protocol=protocol.label, metrics=figures, history=bank.history, corruption=bank.corruption,
        lost=0, complete=complete, consistency=protocol.tags.consistency,
    )  # fmt: skip
