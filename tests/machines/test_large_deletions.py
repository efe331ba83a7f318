"""Tombstones, large leases and pages change no result, digest or snapshot."""

import random
from typing import Any

import pytest

from concur.errors import BadInput
from concur.machines.coordination import (
    Add,
    Append,
    Changes,
    Compact,
    Configure,
    Delete,
    Grant,
    PagedChanges,
    Put,
    Range,
    Renew,
    Revoke,
    Status,
    Tick,
    TimeToLive,
    Txn,
    history,
    tombstones,
    tree,
)
from concur.machines.coordination.commands import Compare
from tests.machines.coordination_helpers import ALL, MACHINE, Store
from tests.scale import scaled

KEYS = [b"%02d" % number for number in range(40)]


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tree, "WIDTH_MAX", 3)
    monkeypatch.setattr(history, "LARGE", 3)
    monkeypatch.setattr(history, "PAGE_EVENTS", 2)
    monkeypatch.setattr(history, "CHUNK_REVISIONS", 4)
    monkeypatch.setattr(tombstones, "SLICE_KEYS", 3)


def draw(rng: random.Random, revision: int, clock_ms: int) -> Any:
    def operation() -> Any:
        key, end, flag = rng.choice(KEYS), rng.choice([b"", ALL, *KEYS[::4]]), rng.random() < 0.5
        return rng.choice([
            Delete(key, end, flag), Add(key), Append(key, b"", lease), Put(key, None, None, True),
            Range(key, end, rng.randint(0, 5), rng.choice([0, past]), descending=flag),
            Txn((Compare(key, "version", ">", 0, end),), (Range(key),)),
        ])  # fmt: skip

    lease, past = rng.choice([0, 0, 1, 1, 2, 3]), max(1, revision - rng.randint(0, 15))
    if rng.random() < 0.6:
        puts = [Put(key, b"1" * rng.randint(1, 3), lease) for key in rng.sample(KEYS, 5)]
        return rng.choice([puts[0], Txn((), tuple(puts))])
    return rng.choice([
        operation(), operation(), *[Txn((), (operation(), operation(), operation()))] * 2,
        *[Grant(500, lease or 1)] * 3, Revoke(lease), Renew(lease), TimeToLive(lease, True),
        Tick(clock_ms, 300), Compact(past), Status(), Changes(past, (b"05", b"15", b"30"), True),
    ])  # fmt: skip


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("seed", range(scaled(6, 300)))
def test_a_store_with_tombstones_agrees_with_one_that_visits_every_key(seed: int) -> None:
    rng, limits = random.Random(seed), Configure(30, 4000, 2500)
    lazy, eager, unswept = Store(limits), Store(limits), 0
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tombstones, "KEYS_PER_WRITE", rng.choice([0, 1, 4]))
        for step in range(300):
            command = draw(rng, lazy.state.revision, lazy.state.leases.clock_ms)
            try:
                MACHINE.validate(command)
            except BadInput:
                continue
            patch.setattr(history, "LARGE", 1000)
            expected = eager(command)
            patch.setattr(history, "LARGE", 3)
            assert lazy(command) == expected, command
            unswept += len(lazy.state.tombstones.unswept)
            if step % 20 == 0:
                digests = [list(MACHINE.digest_items(each.state)) for each in (lazy, eager)]
                assert set(digests[0]) == set(digests[1])
                data = MACHINE.snapshot(lazy.state)
                assert data == MACHINE.snapshot(eager.state)
                restored = MACHINE.restore(data)
                assert (restored, hash(restored)) == (lazy.state, hash(lazy.state))
                lazy.state = restored if step % 100 == 0 else lazy.state
    assert unswept


def filled(lease: int = 0) -> Store:
    return Store(Configure(history_bytes=1000), Grant(1000), *[Put(k, b"v", lease) for k in KEYS])


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("deletion", [Delete(ALL, ALL), Revoke(1)])
def test_a_large_deletion_visits_no_item_and_later_writes_free_them_all(deletion: Any) -> None:
    store = filled(lease=1)
    items = store.state.items
    store(deletion)
    assert store.state.items is items
    assert store(Status())[2:4] == (0, 0)
    for _ in range(80):
        store(Put(b"other", b""))
    assert (len(store.state.items), store.state.tombstones[1:3]) == (1, ((), ()))


@pytest.mark.usefixtures("small")
def test_pages_continue_on_a_restored_replica_and_for_a_while_after_compaction() -> None:
    store, other = filled(), Store()
    start, *_ = store(Txn((), (Put(b"z", b""), Delete(b"20", b"40"), Delete(b"00", b"20"))))
    other.state = MACHINE.restore(MACHINE.snapshot(store.state))
    while store(Status())[1] <= start:
        store(Put(b"other", b""))
    assert store(Changes(start))[1] == ()
    at, key, seen = start, b"", []
    while at == start:
        request = PagedChanges(at, (b"05", b"30", b"x"), previous=True, key=key)
        at, events, compacted, key = (other if len(seen) % 4 else store)(request)
        assert (len(events), compacted) <= (2, 0)
        seen += [event[0][0] for event in events]
    assert seen == [*KEYS[5:30], b"z"]
