"""Three SQLite databases that vote on the effects of ordered blocks

Organisations that share a ledger each run their own database. Consensus gives them the same
transactions in the same order, but not the same results: a bug, a bad disk or an administrator can
change one database. chainifyDB therefore votes after execution, on the effects.

Here a topic orders blocks of transactions. Each organisation executes a block, hashes the changed
rows together with the previous hash, and publishes that as its vote. One that is outvoted restores
a checkpoint and replays the blocks. If it still disagrees, the checkpoint was corrupt too, and it
tries an older one. Corruption stays hidden until it affects a write.

Claim: a corrupted database is outvoted and repaired, an intact one never is, and all end with the
rows of a database that saw no fault, although organisations and the log's leader crash.

Source: Schuhknecht et al., "chainifyDB: How to get rid of your Blockchain and use your DBMS
instead", CIDR 2021.

Left out: different database products, signatures on transactions and votes, parallel execution,
and the pruning of checkpoints. Two databases that are corrupted alike outvote the third.
"""

import argparse
import asyncio
import hashlib
import random
import sqlite3
import sys
from collections import Counter
from contextlib import ExitStack, closing

import concur
from concur.aio import AsyncNode
from concur.faults import ClientCrash, Crash, Schedule

NAMES = ("bank", "insurer", "auditor")
MAJORITY = 2
BLOCKS = 24
CHECKPOINT_EVERY = 4
INTEREST_EVERY = 12
ACCOUNTS = 8
DORMANT = ACCOUNTS - 1  # only interest changes this account

SCHEMA = """
CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER CHECK (balance >= 0));
CREATE TABLE ledger (height INTEGER PRIMARY KEY, hash TEXT);
CREATE TABLE effects (id, old, new);
CREATE TRIGGER capture AFTER UPDATE ON accounts
    BEGIN INSERT INTO effects VALUES (old.id, old.balance, new.balance); END;
INSERT INTO ledger VALUES (0, '');
"""
# Each is one statement, so a violated constraint undoes the whole transaction.
STATEMENTS = {
    "transfer": "UPDATE accounts SET balance = balance + CASE id WHEN :source THEN -:amount "
    "ELSE :amount END WHERE id IN (:source, :target)",
    "interest": "UPDATE accounts SET balance = balance + balance * :percent / 100",
}
Block = list[tuple[str, dict[str, int]]]


class ClaimFailed(Exception):
    """The example's own check has failed."""


def create(db: sqlite3.Connection) -> None:
    db.executescript(SCHEMA)
    with db:
        db.executemany("INSERT INTO accounts VALUES (?, 1000)", [(id,) for id in range(ACCOUNTS)])


def head(db: sqlite3.Connection) -> tuple[int, str]:
    """Return the height and the hash of the last block that `db` has executed."""
    height, digest = db.execute("SELECT * FROM ledger ORDER BY height DESC LIMIT 1").fetchone()
    return height, digest


def execute(db: sqlite3.Connection, block: Block) -> None:
    """Execute `block` and extend the hash chain, in one local transaction."""
    height, previous = head(db)
    with db:
        db.execute("DELETE FROM effects")
        for name, arguments in block:
            try:
                db.execute(STATEMENTS[name], arguments)
            except sqlite3.IntegrityError:
                continue  # an overdraft has no effect
        effects = db.execute("SELECT * FROM effects ORDER BY id, old, new").fetchall()
        digest = hashlib.sha256(repr((previous, effects)).encode()).hexdigest()
        db.execute("INSERT INTO ledger VALUES (?, ?)", (height + 1, digest))


class Organisation:
    """A database and its checkpoints, which survive a crash of `run` as files would."""

    def __init__(self, name: str, stack: ExitStack) -> None:
        self.name, self.stack = name, stack
        create(db := self.connect())
        self.db, self.checkpoints = db, {0: self.copy(db)}
        self.repairs: list[tuple[int, int, int]] = []  # block, checkpoints tried, blocks replayed
        self.tampering: dict[int, int] = {}  # the fault: an account to change before a block
        self.starts = 0

    def connect(self) -> sqlite3.Connection:
        return self.stack.enter_context(closing(sqlite3.connect(":memory:")))

    def copy(self, db: sqlite3.Connection) -> sqlite3.Connection:
        db.backup(copy := self.connect())
        return copy

    async def run(self, node: AsyncNode) -> None:
        self.starts += 1
        while True:
            # After a crash this repeats the last vote, which may never have been published.
            height, digest = head(self.db)
            if (agreed := await self.vote(node, height, digest)) != digest:
                await self.repair(node, height, agreed)
            if height % CHECKPOINT_EVERY == 0:
                self.checkpoints[height] = self.copy(self.db)
            if height == BLOCKS:
                return
            while not (records := await node.topic("blocks").read(offset=height, limit=1)):
                await asyncio.sleep(0.05)
            if (account := self.tampering.get(height + 1)) is not None:
                with self.db:
                    self.db.execute(
                        "UPDATE accounts SET balance = balance + 500 WHERE id = ?", (account,)
                    )
            execute(self.db, records[0].value)

    async def vote(self, node: AsyncNode, height: int, digest: str) -> str:
        """Publish `digest`, and return the hash of the majority."""
        ballot = node.dict(f"votes-{height}")
        await ballot.put(self.name, digest)
        votes, revision = await ballot.snapshot()
        changes = ballot.watch(since=revision)
        while True:
            [(leading, count)] = Counter[str](votes.values()).most_common(1)
            if count >= MAJORITY:
                return leading
            if len(votes) == len(NAMES):
                raise ClaimFailed(f"all three databases differ at block {height}")
            change = await anext(changes)
            votes[change.key] = change.value

    async def repair(self, node: AsyncNode, height: int, agreed: str) -> None:
        """Replace the database with the newest checkpoint whose replay gives the agreed hash."""
        records = await node.topic("blocks").read(limit=height)
        for tried, start in enumerate(sorted(self.checkpoints, reverse=True), 1):
            candidate = self.copy(self.checkpoints[start])
            for record in records[start:]:
                execute(candidate, record.value)
            if head(candidate) == (height, agreed):
                self.db = candidate
                self.repairs.append((height, tried, height - start))
                return
        raise ClaimFailed(f"no checkpoint of the {self.name} leads to the hash of block {height}")


def make_blocks(rng: random.Random) -> list[Block]:
    blocks: list[Block] = [[] for _ in range(BLOCKS)]
    for height, block in enumerate(blocks, 1):
        for _ in range(3):
            source, target = rng.sample(range(DORMANT), 2)
            amount = rng.randrange(1, 900)
            block.append(("transfer", {"source": source, "target": target, "amount": amount}))
        if height % INTEREST_EVERY == 0:
            block.append(("interest", {"percent": 2}))
    return blocks


def simulate(seed: int, stack: ExitStack) -> list[str]:
    """Run the three organisations under faults, check the claim, and return the table."""
    rng = random.Random(seed)
    blocks, organisations = make_blocks(rng), [Organisation(name, stack) for name in NAMES]
    first, second = rng.sample(organisations, 2)
    first.tampering[rng.randint(2, 6)] = rng.randrange(DORMANT)
    second.tampering[rng.randint(13, 16)] = DORMANT  # hidden until two checkpoints contain it

    async def submit(node: AsyncNode) -> None:
        async with node.topic("blocks").producer("clients") as producer:
            for block in blocks:
                await producer.send(block)
                await asyncio.sleep(0.2)

    crashes = [ClientCrash(f"c{n}", at_s=rng.uniform(0.5, 4), for_s=0.6) for n in (1, 2, 3)]
    faults = Schedule((*crashes, Crash("leader", at_s=rng.uniform(1, 3), for_s=1)), heal_at_s=5)
    program = concur.Program(*(each.run for each in organisations), submit)
    run = concur.Simulation("raft", seed=seed).run(program, faults=faults)
    if run.verdict_.valid is not True or run.violations_:
        raise ClaimFailed(f"the log itself is inconsistent: {run}")

    reference = Organisation("reference", stack).db
    for block in blocks:
        execute(reference, block)
    rows = ["database  crashes  corrupted at  outvoted at  checkpoints tried  blocks replayed"]
    for each in organisations:
        if list(each.db.iterdump()) != list(reference.iterdump()):
            raise ClaimFailed(f"the {each.name} ends with other rows than an intact database")
        if len(each.repairs) != len(each.tampering):
            raise ClaimFailed(f"the {each.name} was repaired {len(each.repairs)} times")
        corrupted = min(each.tampering, default="-")
        outvoted, tried, replayed = each.repairs[0] if each.repairs else ("-", "-", "-")
        repair = f"{corrupted:>14}{outvoted:>13}{tried:>19}{replayed:>17}"
        rows.append(f"{each.name:8}{each.starts - 1:9}{repair}")
    return rows


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seed", type=int, default=0, help="the seed of the run (default: 0)")
    seed = parser.parse_args(argv).seed
    try:
        with ExitStack() as stack:
            rows = simulate(seed, stack)
    except ClaimFailed as error:
        print(f"FAILED: {error}")
        return 1
    print(f"After {BLOCKS} blocks, all three databases equal one that saw no fault.\n")
    print("\n".join(rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
