"""Databases, watches and conditional commits of the Redis machine, and its snapshot formats."""

from itertools import product
from pathlib import Path
from typing import Any

import pytest

from concur.machines import MachineError
from concur.machines import redis as m
from concur.machines.redis import keyspace
from concur.machines.redis.commands import MESSAGES_BYTES_MAX
from concur.machines.redis.transactions import MOVABLE, refresh
from concur.messages import encode
from tests.machines.redis_helpers import EVERY_KIND, REDIS, after, call, increment, results, within

DATA = Path(__file__).parent.parent / "compat" / "data"


def test_databases_are_separate_and_flushall_spares_the_scripts() -> None:
    state = after(*[within(n, m.Set(b"a", b"%d" % n)) for n in (0, 1, 2, m.SCRIPTS)])
    reads = [within(n, m.Get(b"a")) for n in (0, 1, 2, 3, m.SCRIPTS)]
    assert results(*reads, state=state) == [b"0", b"1", b"2", None, b"16"]
    assert results(m.FlushDb(), *reads, state=state)[1:] == [None, b"1", b"2", None, b"16"]
    assert results(within(1, m.FlushDb()), *reads, state=state)[1:4] == [b"0", None, b"2"]
    assert results(m.FlushAll(), *reads, state=state)[1:] == [None, None, None, None, b"16"]


def test_all_databases_have_one_time() -> None:
    state = after(m.Tick(1000), within(3, m.SetWith(b"a", b"", ttl_ms=100)), m.Tick(500))
    assert (state.now_ms, keyspace.due(state, 1050), keyspace.due(state, 1200)) == (
        1000, False, True,
    )  # fmt: skip
    assert results(m.Tick(1200), within(3, m.DbSize()), state=state) == [None, 0]


@pytest.mark.parametrize("command", [m.Tick(5), m.Exec(()), within(1, m.DbSize()), m.FlushAll()])
def test_a_command_for_the_whole_store_cannot_run_in_one_database(command: Any) -> None:
    assert isinstance(results(within(1, command))[0], MachineError)


@pytest.mark.parametrize("number", [0, 5])
@pytest.mark.parametrize("key", [b"a", b"long" * 100])
def test_a_watch_notices_every_change_and_nothing_else(number: int, key: bytes) -> None:
    present, other = m.SetWith(key, b"1", ttl_ms=100), key + b"2"
    for before, between, changed in [
        ([present], [m.Set(key, b"2"), present], True),
        ([present], [m.Delete((key,))], True),
        ([present], [m.Delete((key,)), m.Watch((key,)), present], True),
        ([present], [m.Tick(100)], True),  # expired, but not swept
        ([present], [m.Tick(1000)], True),
        ([present], [m.FlushDb()], True),
        ([present], [m.FlushAll()], True),
        ([present], [m.Expire(key)], True),
        ([present], [m.Rename((key, other))], True),
        ([], [present, m.Delete((key,))], True),
        ([], [present, m.Tick(1000)], True),
        ([], [m.ListPush(key, (b"",)), m.ListPop(key)], True),
        ([present], [m.Tick(99), m.Watch((key,)), m.SetWith(key, b"2", "nx")], False),
        ([present], [m.Set(other, b""), m.Get(key)], False),
        ([present, m.Tick(100)], [m.Tick(1000)], False),
        ([], [m.Delete((key,)), m.FlushAll()], False),
    ]:
        state = REDIS.initial()
        for command in (*before, watch := m.Watch((key,)), *between):
            whole = type(command) in (m.Tick, m.FlushAll)
            state, result = REDIS.apply(state, command if whole else within(number, command))
            if command is watch:
                guard = call(within(number, m.Stamps((key,))), result)
        for each in (state, REDIS.restore(REDIS.snapshot(state))):
            outcome, value = results(
                m.ExecIf((guard, call(m.Set(b"x", b"")))), m.Get(b"x"), state=each
            )
            assert (outcome is None, value is None) == (changed, changed), between


def test_a_watch_notices_a_batch_of_sets() -> None:
    state = after(m.Set(b"a", b""), m.Watch((b"a",)))
    done = REDIS.run_all(state, (m.Set(b"a", b""), m.Set(b"b", b"")), 100)
    assert done is not None
    assert results(m.Stamps((b"a",)), state=done[0]) == [(None,)]


def test_the_oldest_watches_are_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keyspace, "WATCHED_MAX", 10)
    keys = tuple(b"%d" % number for number in range(30))
    [stamps] = results(m.Stamps(keys), state=after(*[m.Watch((key,)) for key in keys]))
    assert set(stamps[:19]) == {None}
    assert None not in stamps[-5:]


def outcomes(*commands: Any) -> list[Any]:
    return [result[0][0] == () for result in results(*commands) if result is not None]


def test_a_commit_that_read_a_stale_value_changes_nothing_and_returns_the_current_one() -> None:
    state = after(m.SetWith(b"n", b"7", at_ms=900))
    late = m.Commit((((), (call(m.Set(b"x", b""), None), call(m.Get(b"n"), None))),), 0, b"a", 0)
    (outcome, fresh), written = results(late, m.Get(b"x"), state=state)
    assert (outcome, written) == ((False,), None)
    assert refresh(after(m.Set(b"x", b"stale")), fresh) == state


def test_gateways_that_lost_a_race_go_next_in_order() -> None:
    assert outcomes(
        increment(b"fast", None), increment(b"slow", None), increment(b"slower", None),
        increment(b"fast", b"1"), increment(b"slower", b"1"), increment(b"fast", None, b"other"),
    ) == [True, False, False, False, False, True]  # fmt: skip
    assert outcomes(
        increment(b"fast", None), increment(b"slow", None), increment(b"fast", b"1"),
        increment(b"slow", b"1"), increment(b"slow", b"2"), increment(b"fast", b"2"),
    ) == [True, False, False, True, False, True]  # fmt: skip


def test_a_blocked_commit_is_told_so() -> None:
    found = results(increment(b"a", b"9"), increment(b"b", None))
    assert [outcome for (outcome,), _ in found] == [False, True]


def test_the_claim_of_a_dead_gateway_ends() -> None:
    assert outcomes(
        increment(b"dead", b"9"), m.Tick(499), increment(b"a", None), m.Tick(500),
        increment(b"a", None),
    ) == [False, False, True]  # fmt: skip


def test_a_script_may_read_back_the_ttl_that_it_set() -> None:
    read = encode(m.ExpireTime(b"a")), MOVABLE + encode(1050)
    calls = call(m.SetWith(b"a", b"", ttl_ms=50), True), read
    assert outcomes(m.Tick(1007), m.Commit((((), calls),), 1000, b"a", 0)) == [True]
    assert outcomes(m.Tick(1007), m.Commit((((), calls),), 1003, b"a", 0)) == [False]


def test_collections_and_messages_are_bounded() -> None:
    push = m.ListPush(b"a", (b"",) * (m.ELEMENTS_MAX // 8))
    state = after(*[push] * 8)
    read = REDIS.encode(m.ListRange(b"a", 0, -1))
    full, many = results(m.ListPush(b"a", (b"",)), m.Exec((read,) * 3), state=state)
    assert full.message == "a hash or list may have at most 65536 elements"
    assert many.message == "more than 131072 elements read in a transaction"
    channels = after(*[m.Publish(b"", bytes(1 << 20))] * 20).shared.channels
    assert (channels.size, channels.messages.keys()) == (MESSAGES_BYTES_MAX, list(range(4, 20)))


def test_commands_that_declare_no_conflict_commute() -> None:
    single = (
        m.Set(b"a", b"2"), m.Delete((b"b",)), m.Get(b"a"), m.Watch((b"a",)), m.Watch((b"b",)),
        m.Stamps((b"a",)), m.Rename((b"a", b"b")), m.HashIncrBy(b"h", b"n", 1), m.DbSize(),
        m.HashItems(b"h"), m.ListPop(b"l"), m.GetExpire(b"b", None, 5), m.FlushDb(),
    )  # fmt: skip
    commands = [within(number, command) for number in (0, 2, 3) for command in single]
    commands += [m.Publish(b"a", b""), m.Publish(b"b", b""), m.Published(), increment(b"a", None)]
    state, independent = after(*EVERY_KIND), 0
    for a, b in product(commands, repeat=2):
        if not REDIS.conflicts(a, b):
            independent += 1
            ends = [REDIS.apply(state, m.Exec((encode(x), encode(y)))) for x, y in ((a, b), (b, a))]
            assert (ends[0][0], ends[0][1]) == (ends[1][0], ends[1][1][::-1]), (a, b)
    assert independent > 500


@pytest.mark.parametrize(("version", "count"), [(1, 3), (2, len(EVERY_KIND))])
def test_stored_snapshots_open(version: int, count: int) -> None:
    state = after(*EVERY_KIND[:count])
    assert REDIS.restore((DATA / f"keyspace-{version}.snapshot").read_bytes()) == state
    assert REDIS.restore(REDIS.snapshot(state)) == state
