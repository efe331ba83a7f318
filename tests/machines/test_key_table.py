"""A packed keyspace behaves like a loose one, and costs little for each key."""

import sys
from io import BytesIO
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from concur.errors import BadInput
from concur.machines import Batch, Redis, frames
from concur.machines import redis as m
from concur.machines.redis import key_table, keyspace
from concur.machines.redis.key_table import page_of
from concur.machines.redis.keyspace import Keyspace, bind, bind_all
from concur.machines.redis.values import StoredHash, from_encoded
from tests.scale import scaled

MACHINE = Batch(Redis())
ONE_PAGE = [b"a", b"k97583", b"k360957"]


def strings(count: int) -> dict[bytes, bytes]:
    return {b"key:%012d" % number: b"%064d" % number for number in range(count)}


keys = st.sampled_from([*ONE_PAGE, b"", b"b"])
values = st.sampled_from([b"", b"1", b"x" * (key_table.PACKED_BYTES_MAX + 1)])
commands = st.one_of(
    st.builds(m.SetWith, keys, values, st.just(""), st.integers(0, 300)),
    st.builds(m.Delete, st.tuples(keys)),
    st.builds(m.HashIncrBy, keys, st.just(b"f"), st.just(1)),
    st.builds(m.Append, keys, values),
    st.builds(m.Tick, st.integers(0, 300)),
    st.sampled_from([m.DbSize(), m.Scan(0, b"*", 2), m.KeysLike(b"*")]),
)
batches = st.one_of(
    st.lists(each, min_size=1, max_size=4).map(tuple)
    for each in (commands, st.builds(m.Set, keys, values), st.builds(m.Get, keys))
)


@settings(max_examples=scaled(60, 2000), deadline=None)
@given(st.lists(batches, max_size=12), st.sampled_from([0, 2]))
def test_no_result_shows_which_values_are_packed(log: list[Any], loose_max: int) -> None:
    def run() -> list[Any]:
        states, results = [MACHINE.initial()], []
        for batch in log:
            state, result = MACHINE.apply(states[-1], batch)
            states.append(state)
            results.append(result)
        assert all(MACHINE.restore(MACHINE.snapshot(state)) == state for state in states)
        return [results, [{key: state.values[key] for key in state.values} for state in states]]

    assert len(set(map(page_of, ONE_PAGE))) == 1
    expected = run()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(key_table, "LOOSE_MAX", loose_max)
        assert run() == expected


@pytest.fixture
def packed(monkeypatch: pytest.MonkeyPatch) -> Keyspace:
    monkeypatch.setattr(key_table, "LOOSE_MAX", 0)
    return bind_all(Keyspace(), strings(5000))


def test_a_restore_creates_no_objects_for_packed_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_table, "LOOSE_MAX", 0)
    monkeypatch.setattr(key_table, "PAGES", 1000)
    data = MACHINE.snapshot(bind_all(Keyspace(), strings(10_000)))
    before = sys.getallocatedblocks()
    space = MACHINE.restore(data)
    assert sys.getallocatedblocks() - before < len(space.values) / 2


def test_a_scan_of_a_packed_store_finds_each_key_once(packed: Keyspace) -> None:
    found = [key for _, keys in keyspace.walk(packed, 0) for key in keys]
    assert sorted(found) == list(strings(5000))


def test_each_step_of_a_restore_reads_one_short_frame(packed: Keyspace) -> None:
    space = bind(bind(packed, b"h", from_encoded(StoredHash([(b"f", b"v")])), 900), b"s", b"v", 700)
    space = bind_all(space, {b"long%d" % number: bytes(100_000) for number in range(10)})
    data = MACHINE.snapshot(space)
    stream, offsets = BytesIO(data), [0]
    offsets += (stream.tell() for _ in MACHINE.restore_steps(stream.read, len(data)))
    assert stream.tell() == len(data)
    longest = max(map(int.__sub__, offsets[1:], offsets))
    assert longest < frames.FRAME_BYTES + 100_100 < len(data) / 3
    assert MACHINE.restore(data) == space


def test_a_truncated_or_extended_snapshot_is_rejected() -> None:
    data = MACHINE.snapshot(bind(Keyspace(), b"a", b"1", 500))
    for bad in (*(data[:end] for end in range(len(data))), data + b"\0", data + data[11:]):
        with pytest.raises(BadInput):
            MACHINE.restore(bad)


def test_keys_that_expire_together_share_out_the_index(packed: Keyspace) -> None:
    for key in strings(1500):
        packed = bind(packed, key, b"", 100)
    assert max(map(len, packed.by_expiry.values())) < 1500 * 4 / 8
    packed = keyspace.advance(packed, 1000)
    assert keyspace.key_counts(packed) == (4000, 500)
    assert keyspace.key_counts(keyspace.advance(packed, 1000)) == (3500, 0)
