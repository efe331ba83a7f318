"""Small histories of transactions: random ones, and ones written as text."""

import re
from itertools import count
from random import Random

from concur.histories import History
from tests.histories.transactions.brute import Txn


def history_of(txns, lists=False):
    history = History("list-append" if lists else "rw-register")
    for txn in txns:
        asked = [(kind, key, None if kind == "r" else value) for kind, key, value in txn.steps]
        op = history.invoke(txn.process, "txn", None, asked, txn.call)
        history.complete(op, txn.outcome, txn.steps if txn.outcome == "ok" else None, txn.end)
    return history


def written(*lines):
    """Return a history from lines such as `0 ok 1-2: r x 1, w y 2, a z 3, r z [1 3]`.

    The prefix has the process, the outcome and the times. Without it, the transaction commits in a
    process of its own, concurrently with all others.
    """
    txns = []
    for number, line in enumerate(lines):
        prefix, _, text = line.rpartition(":")
        process, outcome, span = [
            *prefix.split(),
            *[100 + number, "ok", "0-0"][len(prefix.split()) :],
        ]
        steps = []
        for step in text.split(","):
            kind, key, value = step.split(maxsplit=2)
            numbers = tuple(map(int, re.findall(r"\d+", value)))
            value = numbers if "[" in value else numbers[0] if numbers else None
            steps.append(("append" if kind == "a" else kind, key, value))
        txns.append(Txn(number, int(process), outcome, tuple(steps), *map(int, span.split("-"))))
    return history_of(txns, any(kind == "append" for txn in txns for kind, _, _ in txn.steps))


def random_transactions(seed, lists, repeats=False, size_max=6):
    """Run transactions on a store that is faulty in a way that the seed chooses."""
    random = Random(seed)
    keys = "xyz"[: random.choice([1, 2, 2, 3, 3])]
    view = random.choice(["snapshot", "snapshot", "subset", "subset", "each read"])
    noise = random.choice([0, 0, 0, 0.1])
    values, log, rows = count(1), [], []
    empty = () if lists else None

    def state(writes, key):
        mine = [value for written in writes for k, value in written if k == key]
        return tuple(mine) if lists else mine[-1] if mine else None

    def visible():
        if view == "subset" and not lists:
            return [writes for writes in log if random.random() < 0.6]
        return log[: max(0, len(log) - random.choice([0, 0, 1, 1, 2, 3]))]

    for at in range(random.randint(2, size_max)):
        snapshot, own, steps = visible(), [], []
        views = {key: visible() if view == "subset" and lists else snapshot for key in keys}
        for _ in range(random.randint(1, 4)):
            key = random.choice(keys)
            if random.random() < 0.45:
                own.append((key, random.randint(1, 3) if repeats else next(values)))
                if repeats and not lists and random.random() < 0.1:
                    own[-1] = key, None
                steps.append(("append" if lists else "w", *own[-1]))
                continue
            seen = visible() if view == "each read" else views[key]
            value = state([*(log if lists and state([own], key) else seen), own], key)
            if random.random() < noise:
                wrong = random.randint(1, 6)
                value = random.choice(
                    [empty, (*value, wrong), value[::-1]] if lists else [None, wrong]
                )
            steps.append(("r", key, value))
        outcome = random.choice(["ok"] * 8 + ["info", "fail"])
        if outcome == "ok" or random.random() < (0.6 if outcome == "info" else 0.2):
            log.append(own)
        now = 10 + 2 * at  # the times -1 and 0 would mark a history as untimed
        call = now - random.choice([0, 1, 3, 6])
        rows.append((call, now + random.choice([0, 1, 3, 6]), outcome, tuple(steps)))
    txns, free_at = [], {}
    for number, (call, end, outcome, steps) in enumerate(sorted(rows, key=lambda row: row[0])):
        idle = [process for process, time in free_at.items() if time <= call]
        process = random.choice(idle) if idle and random.random() < 0.8 else len(free_at)
        free_at[process] = float("inf") if outcome == "info" else end
        txns.append(Txn(number, process, outcome, steps, call, end))
    return txns


def multiversion_store(seed, size, keys, level, *, clients=8, lag=20, values=0, lists=False):
    """Return a longer history that satisfies `level`, and usually nothing stronger.

    Under snapshot isolation any transaction may read a snapshot up to `lag` commits old. Under
    serializability only read-only transactions may. With `values`, written values repeat.
    """
    random, unique = Random(seed), count(1)
    states, last_write, seen, rows = [{}], {}, [0] * clients, []
    free_at = [0] * clients
    while len(rows) < size:
        client = min(range(clients), key=free_at.__getitem__)
        kinds = random.choice(["rrr", "rr", "w", "ww", "rw"])
        at = len(states) - 1
        if "snapshot" in level or "w" not in kinds:
            at = max(at - random.randint(0, lag), seen[client] if "session" in level else 0)
        steps = []
        for kind, key in zip(kinds, random.sample(range(keys), len(kinds)), strict=True):
            value = random.randrange(values) if values else next(unique)
            steps.append((kind, key, states[at].get(key) if kind == "r" else value))
        writes = {key: value for kind, key, value in steps if kind == "w"}
        aborts = any(last_write.get(key, 0) > at for key in writes)
        if writes and not aborts:
            if lists:
                writes = {key: (*states[-1].get(key, ()), value) for key, value in writes.items()}
            at = len(states)
            last_write.update(dict.fromkeys(writes, at))
            states.append(states[-1] | writes)
        seen[client] = at
        call, free_at[client] = free_at[client], free_at[client] + random.randint(1, 100)
        steps = [("append" if lists and kind == "w" else kind, *rest) for kind, *rest in steps]
        outcome = "fail" if aborts else "ok"
        rows.append(Txn(len(rows), client, outcome, tuple(steps), call, free_at[client]))
    return history_of(rows, lists)
