"""After `KeepOrder`, small hashes and sets of integers have the order that Redis gives them."""

import random
from pathlib import Path

import pytest

from concur.core.features import FIRST, LATEST
from concur.machines import Batch
from concur.machines import redis as m
from concur.machines.digest import digest_of
from concur.machines.redis.quota import used_bytes
from concur.machines.redis.transactions import refresh
from concur.serve.backup import file as backups
from tests.machines.redis_helpers import REDIS, after, call, command, result, results, within

STORED = Path(__file__).parents[1] / "compat" / "data" / "redis-v6.backup"


def ordered(*lines, state=None):
    return after(m.KeepOrder(), *map(command, lines), state=state)


def descending(count):
    return tuple(b"%d" % number for number in range(count, 0, -1))


def fill(key, count):
    return m.HashSet(key, tuple((field, b"v") for field in descending(count)))


def sample():
    writes = fill(b"old", 2), m.KeepOrder(), fill(b"old", 4), within(3, fill(b"wide", 100))
    return after(*writes, command("sadd s 10 9"))


def test_random_writes_leave_the_order_of_a_dict():
    rng, state, model = random.Random(1), ordered(), {}
    for _ in range(600):
        a, b = rng.choices(range(120), k=2)
        line, named = rng.choice([
            (f"hset h {a} 1 {b} 1 {a} 2", (a, b)), (f"hsetnx h {a} 1", (a,)),
            (f"hincrby h {a} 1", (a,)), (f"hincrbyfloat h {a} 1", (a,)), (f"hdel h {a} {b}", ()),
        ])  # fmt: skip
        model |= dict.fromkeys(named)
        if not named:
            model = {field: None for field in model if field not in (a, b)}
        state, _ = Batch(REDIS).apply(state, (m.Get(b"k"), command(line)))
        assert list(map(int, result(state, "hkeys h"))) == list(model)


def test_every_read_and_copy_has_the_order():
    state = ordered("hset a z 1 b 2 y 3", "copy a b", "rename b h", "move a 2")
    assert result(state, "hvals h") == (b"1", b"2", b"3")
    assert result(state, "hscan h 0 match [yz] count 1") == (b"z", b"1", b"y", b"3")
    assert results(within(2, command("hkeys a")), state=state) == [(b"z", b"b", b"y")]


def test_hashes_that_begin_with_the_same_fields_keep_their_own_orders():
    created = ordered("hset a z 1 b 1", "hset b z 1 b 1", "hset c b 1 z 1")
    state = ordered("hdel a z", "hset b a 1", "hset d z 1 b 1", state=created)
    orders = [b"".join(result(state, f"hkeys {key}")) for key in "abcd"]
    assert orders == [b"b", b"zba", b"bz", b"zb"]


def test_fields_from_before_the_switch_stay_sorted_and_come_first():
    assert result(sample(), "hkeys old") == (b"1", b"2", b"4", b"3")


def test_a_hash_drops_its_order_beyond_512_fields():
    state = after(m.KeepOrder(), fill(b"h", 512))
    assert result(state, "hscan h 0")[::2] == descending(512)
    assert used_bytes(after(fill(b"h", 513), state=state)) == used_bytes(after(fill(b"h", 513)))


def test_only_small_sets_of_integers_are_in_numeric_order():
    before = after(command("sadd s 10 9 -1"), m.SetAdd(b"large", descending(513)))
    assert result(before, "smembers s") == (b"-1", b"10", b"9")
    state = ordered("sadd text 10 9 09", state=before)
    assert result(state, "smembers s") == result(state, "sinter s s") == (b"-1", b"9", b"10")
    assert result(state, "sscan s 0 count 1") == (0, b"-1", b"9", b"10")
    assert result(state, "smembers text") == (b"09", b"10", b"9")
    assert result(state, "smembers large")[:2] == (b"1", b"10")


def test_digests_cover_the_switch_and_the_order():
    states = after(), ordered(), ordered("hset h a 1 b 1"), ordered("hset h b 1 a 1")
    assert len({digest_of(REDIS, state) for state in states}) == 4


def test_a_failed_commit_returns_the_order():
    stale = m.Commit((((), (call(m.HashLength(b"h"), 0),)),), 0, b"", 0)
    _, (_, fresh) = REDIS.apply(ordered("hset h z 1 a 2"), stale)
    assert result(refresh(ordered(), fresh), "hkeys h") == (b"z", b"a")


@pytest.mark.parametrize("level", [FIRST, LATEST])
def test_a_snapshot_keeps_the_order(level):
    for state in (sample(), ordered("flushall")):
        restored = REDIS.restore(b"".join(REDIS.snapshot_pieces(state, level)))
        assert restored == state
        assert restored.ordered


def test_the_stored_backup_loads():
    backup = backups.verify(STORED)
    assert backup.load(REDIS) == sample()
    assert backups.encode(backup.header, Batch(REDIS), sample()).startswith(b"concur backup 6\n")
