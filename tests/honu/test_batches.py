"""`batch(atomic=True)` through the public API."""

import asyncio

import pytest

from concur import honu
from concur.errors import BadInput
from concur.messages import encode
from concur.parts.engine import walk
from concur.protocols.honu.versions import qualify
from tests.honu.helpers import DEADLINE_S
from tests.honu.sites import ANY_PORT, converge
from tests.polling import until


def test_the_largest_batch_arrives_whole(tmp_path):
    values = {f"k{number}": bytes([number]) * (1 << 16) for number in range(64)}
    with (
        honu.open(tmp_path / "a", listen=ANY_PORT, retention="one") as a,
        honu.open(tmp_path / "b", listen=ANY_PORT, peers=[a.address]) as b,
    ):
        ticket = a.batch(values, atomic=True)
        assert b.get("k63", ticket=ticket, timeout_s=DEADLINE_S) == values["k63"]
        assert dict(b.iter()) == values


def test_an_invalid_batch_writes_nothing(tmp_path):
    policies = {"s": "siblings", "p": honu.Conflicts(precedence=("paris",))}
    with honu.open(tmp_path, conflicts=policies) as db:
        for writes in ({"s": b""}, {"a": b"", "p": b""}, {"a": bytes(4 << 20), "b": b"1"}):
            with pytest.raises(BadInput, match="atomic batch"):
                db.batch(writes, atomic=True)
        db._store.write(lambda records: records.save(records.state.with_members((("old", ""),))))
        with pytest.raises(BadInput, match="supported by old"):
            db.batch({"a": b""}, atomic=True)
        assert not list(db.iter())


def test_the_keys_share_one_counter(tmp_path):
    async def main():
        async with await honu.open_async(tmp_path) as db:
            await db.put("a", b"1")
            await db.batch({"a": None, "b": b"2"}, atomic=True)
            return [(await db.history(key))[0].version.counter for key in "ab"]

    assert asyncio.run(main()) == [2, 2]


def test_a_backup_of_unpublished_writes_is_not_taken_for_a_rollback(tmp_path, caplog):
    with honu.open(tmp_path / "a", listen=ANY_PORT) as a:
        a.put("deleted", b"1")
        a.backup(tmp_path / "b")
        a.delete("deleted")
        a.maintain()
        with honu.open(tmp_path / "b", listen=ANY_PORT, peers=[a.address]) as b:
            converge(a, b)
            assert a.get("deleted") is b.get("deleted") is None
    assert "rolled back" not in caplog.text


def test_a_rollback_of_an_open_store_is_reported_and_repaired(tmp_path, caplog):
    def roll_back(records):
        for key, _ in list(walk(records.table, b"")):
            records.table.delete(key)
        for key, row in rows:
            records.table.put(key, row)
        records.reload()
        return records.write(qualify("after"), b"2", 0)

    with (
        honu.open(tmp_path / "a", listen=ANY_PORT) as a,
        honu.open(tmp_path / "b", listen=ANY_PORT, peers=[a.address]) as b,
    ):
        b.wait_for_peers(a.address)
        rows = a._store.read(lambda records: list(walk(records.table, b"")))
        a.put("before", b"1")
        converge(a, b)
        old = a._store.write(roll_back)
        until(lambda: dict(a.iter()) == dict(b.iter()) == {"after": b"2", "before": b"1"})
        assert b.history("after")[0].version.writer == a._store.settings.writer != old.writer
    assert "rolled back" in caplog.text


def test_two_live_clones_keep_their_writes(tmp_path):
    with honu.open(tmp_path / "a") as a, honu.open(tmp_path / "b") as b:
        cloned = encode(a._store.settings)
        b._store.step(lambda table: table.put(b"msettings", cloned))
        a.put("first", b"1")
        b.put("second", b"2")
        assert a.history("first")[0].version.dot == b.history("second")[0].version.dot
    with (
        honu.open(tmp_path / "a", listen=ANY_PORT) as a,
        honu.open(tmp_path / "b", listen=ANY_PORT, peers=[a.address]) as b,
    ):
        until(lambda: dict(a.iter()) == dict(b.iter()) == {"first": b"1", "second": b"2"})
        assert a.replica != b.replica
