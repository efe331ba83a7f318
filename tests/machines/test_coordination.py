"""The coordination machine against a naive model, and etcd's documented edge cases."""

import operator
import random
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from concur.errors import BadInput
from concur.machines import Batch, check_machine
from concur.machines.coordination import (
    Add,
    Append,
    Changes,
    Compact,
    Compare,
    Configure,
    Delete,
    Grant,
    LeaseClock,
    Put,
    Range,
    Renew,
    Revoke,
    Status,
    Tick,
    TimeToLive,
    Txn,
    history,
    prefix_end,
    tree,
)
from tests.machines.coordination_helpers import (
    ALL,
    MACHINE,
    Store,
    draw_commands,
    every_command,
)
from tests.scale import scaled

FIXTURE = Path(__file__).parent / "data" / "coordination-1.snapshot"


class Rejected(Exception):
    pass


class Model:
    """Keeps a full copy of the keys for every revision."""

    def __init__(self) -> None:
        self.versions: list[dict] = [{}, {}]
        self.compacted = 0
        self.leases: set[int] = set()

    def __call__(self, command: Any) -> Any:
        self.now, self.revision = dict(self.versions[-1]), len(self.versions) - 1
        try:
            result = self.run(command)
        except Rejected as error:
            return str(error)
        if self.revision == len(self.versions):
            self.versions.append(self.now)
        return result

    def select(self, keys: dict, request: Any) -> list:
        low, end = request.key, request.end
        chosen = [k for k in keys if (k >= low and (end == ALL or k < end) if end else k == low)]
        return [keys[key] for key in sorted(chosen)]

    def delete(self, items: list) -> None:
        for item in items:
            del self.now[item[0]]
            self.revision = len(self.versions)

    def require(self, condition: bool, message: str) -> None:
        if not condition:
            raise Rejected(message)

    def holds(self, compare: Compare) -> bool:
        test = {"==": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}
        field = ["key", "value", "create", "mod", "version", "lease"].index(compare.target)
        values = [item[field] for item in self.select(self.versions[-1], compare)]
        if not values and compare.target == "value":
            return False
        return all(test[compare.operator](value, compare.operand) for value in values or [0])

    def run(self, c: Any) -> Any:
        future = "mvcc: required revision is a future revision"
        compacted = "mvcc: required revision has been compacted"
        match c:
            case Put():
                old = self.now.get(c.key)
                self.require(bool(old) or None not in (c.value, c.lease), "key not found")
                lease = old[5] if c.lease is None else c.lease
                self.require(not lease or lease in self.leases, "requested lease not found")
                now = self.revision = len(self.versions)
                value = old[1] if c.value is None else c.value
                created, version = (old[2], old[4]) if old else (now, 0)
                self.now[c.key] = c.key, value, created, now, version + 1, lease
                return (now, old) if c.previous else now
            case Delete():
                self.delete(items := self.select(self.now, c))
                return self.revision, len(items), tuple(items) if c.previous else ()
            case Range():
                self.require(c.revision < len(self.versions), future)
                self.require(not 0 < c.revision < self.compacted, compacted)
                every = self.select(self.versions[c.revision] if c.revision else self.now, c)
                items = [i for i in every if i[3] >= c.min_mod and i[2] <= (c.max_create or 999)]
                field = ["key", "value", "create", "mod", "version"].index(c.sort)
                items.sort(key=lambda item: item[field], reverse=c.descending)
                kept = items[: c.limit or None]
                return self.revision, tuple(kept), len(every), len(kept) < len(items)
            case Txn():
                succeeded = all(map(self.holds, c.compares))
                results = tuple(map(self.run, c.then if succeeded else c.otherwise))
                return self.revision, succeeded, results
            case Compact():
                self.require(c.revision > self.compacted, compacted)
                self.require(c.revision <= self.revision, future)
                self.compacted = c.revision
                return self.revision
            case Grant():
                self.require(c.lease not in self.leases, "lease already exists")
                self.leases.add(c.lease)
                return self.revision, c.lease
            case Revoke():
                self.require(c.lease in self.leases, "requested lease not found")
                self.leases.remove(c.lease)
                self.delete([item for item in self.now.values() if item[5] == c.lease])
                return self.revision

    def events(self, start: int) -> list:
        return [
            (new.get(key, (key, b"", 0, revision, 0, 0)), old.get(key))
            for revision in range(max(start, 2), len(self.versions))
            for old, new in [self.versions[revision - 1 : revision + 1]]
            for key in sorted({*old, *new})
            if old.get(key) != new.get(key)
        ]


@settings(max_examples=scaled(60, 3000), deadline=None)
@given(st.randoms(use_true_random=True))
def test_the_machine_agrees_with_a_naive_model(rng: Any) -> None:
    store, model = Store(), Model()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tree, "WIDTH_MAX", 2)
        patch.setattr(history, "CHUNK_REVISIONS", 3)
        for command in draw_commands(rng, 60):
            assert store(command) == model(command), command
    for start in range(max(1, model.compacted), len(model.versions) + 1):
        following, events, _ = store(Changes(start, previous=True, progress=True))
        assert following == len(model.versions)
        assert [event[0][3] for event in events] == [e[0][3] for e in model.events(start)]
        assert sorted(events, key=lambda e: (e[0][3], e[0][0])) == model.events(start)
    assert MACHINE.restore(MACHINE.snapshot(store.state)) == store.state


def test_the_tree_is_an_ordered_set(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tree, "WIDTH_MAX", 3)
    rng, root, members = random.Random(0), tree.Tree(), set()
    keys = [b"%03d" % number for number in range(120)]
    for key in rng.choices(keys, k=800) + keys + keys:
        root = tree.remove(root, [key]) if key in members else tree.insert(root, key)
        members ^= {key}
        low, high = rng.choice(keys), rng.choice([None, *keys])
        expected = sorted(k for k in members if k >= low and (high is None or k < high))
        assert list(tree.walk(root, low, high)) == expected
        assert list(tree.walk(root, low, high, reverse=True)) == expected[::-1]
        assert tree.count(root, low, high) == len(expected)
    for share in 0.1, 0.5, 0.9:
        gone = sorted(rng.sample(sorted(members), int(share * len(members))))
        rest = tree.remove(root, gone)
        assert list(tree.walk(rest)) == sorted(members.difference(gone))
        for key in gone:
            rest = tree.insert(rest, key)
        assert (list(tree.walk(rest)), rest.size) == (sorted(members), len(members))
    for key in members:
        root = tree.remove(root, [key])
    assert root == tree.Tree()


def test_the_machine_is_safe_to_replicate() -> None:
    check_machine(MACHINE, every_command())


def test_a_stored_snapshot_still_opens() -> None:
    assert MACHINE.restore(FIXTURE.read_bytes()) == Store(*every_command()).state
    with pytest.raises(BadInput, match="format 4, expected 3"):
        MACHINE.restore(b"\0\0\0\x01\x04")


def test_a_batch_of_puts_equals_the_puts_one_by_one() -> None:
    puts = tuple(Put(b"%d" % (n % 90), b"x" * n) for n in range(400))
    start = Store(Configure(history_revisions=100))
    state, results = Batch(MACHINE).apply(start.state, puts)
    slow = Store(Configure(history_revisions=100), *(Txn((), (put,)) for put in puts))
    assert state == slow.state
    assert [MACHINE.decode_result(result) for result in results] == list(range(2, 402))


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (Put(b"", b"x"), "key is not provided"),
        (Txn((), (Range(b""),)), "key is not provided"),
        (Put(b"k", bytes(3 << 19)), "request is too large"),
        (Txn((), (Put(b"a", bytes(1 << 20)), Put(b"b", bytes(1 << 20)))), "request is too large"),
        (Txn((), (Range(b"k"),) * 129), "too many operations in txn request"),
        (Txn((), (Txn((), (Range(b"k"),) * 128),)), "too many operations in txn request"),
        (Txn((), (Put(b"k", b""), Put(b"k", b""))), "duplicate key given in txn request"),
        (Txn((), (), (Put(b"k", b""), Delete(b"a", ALL))), "duplicate key given in txn request"),
        (Txn((), (Delete(b"k"), Txn((), (), (Put(b"k", b""),)))), "duplicate key given in txn"),
        (Txn((Compare(b"k", "mod", "==", b"1"),)), "expected an integer"),
        (Grant(9_000_000_000_001), "too large lease TTL"),
        (Tick(0, 501), "expected 1 to 500 ms"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_invalid_commands_are_rejected_with_etcds_texts(command: Any, message: str) -> None:
    with pytest.raises(BadInput, match=message):
        MACHINE.encode(command)


def test_both_branches_of_a_nested_transaction_may_put_one_key() -> None:
    assert Store()(Txn((), (Txn((), (Put(b"k", b"1"),), (Put(b"k", b"2"),)),)))[0] == 2
    assert Store()(Txn((), (Txn((), (Put(b"k", b"1"),), (Delete(b"a", ALL),)),)))[0] == 2


def test_a_lease_expires_only_after_its_ttl_since_the_last_renewal() -> None:
    store = Store(Grant(1000), Put(b"a", b"", 1), Put(b"b", b"", 1), Tick(0, 500), Renew(1))
    assert store(Tick(0, 500)) is False  # a second sender, or a delayed tick
    assert [store(Tick(*tick)) for tick in [(500, 500), (1000, 500), (1500, 499)]] == [True] * 3
    assert store(TimeToLive(1, keys=True)) == (3, 1, 1000, (b"a", b"b"))
    store(Tick(1999, 1))
    assert [event[0][:4] for event in store(Changes(4))[1]] == [
        (k, b"", 0, 4) for k in (b"a", b"b")
    ]
    assert (store(Renew(1)), store(TimeToLive(1))[1], store(LeaseClock())) == ((4, 0), -1, None)


def test_history_is_compacted_automatically_by_revisions_and_by_bytes() -> None:
    store = Store(Configure(history_revisions=100), *[Put(b"k", b"")] * 1000)
    revision, compacted, *_ = store(Status())
    assert 100 <= revision - compacted < 100 + 2 * history.CHUNK_REVISIONS
    assert store(Changes(compacted - 1)) == (compacted - 1, (), compacted)
    assert store(Changes(compacted))[1][0][0][3] == compacted
    store = Store(Configure(history_bytes=1 << 20), *[Put(b"k", bytes(100_000))] * 100)
    assert len(MACHINE.snapshot(store.state)) < 3 << 19


def test_changes_waits_for_a_match_but_reports_progress_before_it_falls_behind() -> None:
    store = Store(*[Put(b"other", b"")] * (history.SKIPPED_MAX - 1))
    request = Changes(2, (b"a/", prefix_end(b"a/")))
    assert store(request) is None
    assert store(Changes(1000)) is None
    revision = store(Put(b"other", b""))
    assert store(request) == (revision + 1, (), 0)


def test_a_revision_too_large_for_a_reply_counts_as_compacted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(history, "REVISION_BYTES_MAX", 1000)
    store = Store(Put(b"k", bytes(2000)), Delete(b"k"))
    assert store(Changes(3, previous=True)) == (3, (), 4)
    assert store(Changes(3))[0] == 4


def test_results_are_bounded() -> None:
    store = Store(*(Put(b"%02d" % n, bytes(1 << 20)) for n in range(17)))
    _, items, count, more = store(Range(ALL, ALL))
    assert (len(items), count, more) == (4, 17, True)
    assert store(Changes(2))[0] == 3
    assert "response exceeds 16 MiB" in store(Delete(ALL, ALL, previous=True))
    assert store(Range(ALL, ALL, count_only=True)) == (18, (), 17, False)


def test_a_full_store_refuses_growth_and_accepts_deletion() -> None:
    store = Store(Put(b"a", bytes(500)), Put(b"b", bytes(500)), Configure(store_bytes=100))
    assert store(Put(b"c", b"")) == "mvcc: database space exceeded"
    assert (store(Put(b"a", b"")), store(Delete(b"b"))[1]) == (4, 1)


def test_the_reserve_is_bounded_and_only_for_small_transactions_with_a_lease() -> None:
    store, full = Store(Grant(1000), Configure(store_bytes=1)), "mvcc: database space exceeded"
    assert store(Put(b"k", b"", 1)) == store(Txn((), (Put(b"k", b""),))) == full
    assert store(Txn((), (Put(b"k", bytes(5000), 1),))) == full
    results = [store(Txn((), (Put(b"%d" % n, bytes(4000), 1),))) for n in range(300)]
    assert results[-1] == full
    assert 1_000_000 < store(Status())[3] <= 1 + (1 << 20)


def test_add_and_append_count_without_conflicts() -> None:
    store = Store(Put(b"text", b"1 "))
    both = Txn((), (Append(b"q", b"x"), Append(b"q", b"y"), Add(b"n", -3)))
    assert store(both) == (3, True, ((3, 1), (3, 2), (3, -3)))
    assert [item[1] for item in store(Range(b"q/", b"q0"))[1]] == [b"x", b"y"]
    assert store(Add(b"text")) == "value is not a decimal integer"
    assert "64-bit" in store(Add(b"q", (1 << 63) - 1))
