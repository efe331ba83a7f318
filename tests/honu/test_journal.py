"""SQLite's journal of small transactions."""

import random
import shutil
import sqlite3
import tarfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from concur import honu
from concur.honu.engines import sqlite
from concur.honu.engines.sqlite import SQLite
from concur.parts.engine import walk

ARCHIVES = Path(__file__).parents[1] / "compat" / "data"


@pytest.fixture
def small_journal(monkeypatch):
    monkeypatch.setattr(sqlite, "JOURNAL_KEYS_MAX", 12)
    monkeypatch.setattr(sqlite, "ENTRY_BYTES_MAX", 6000)
    monkeypatch.setattr(sqlite, "DELETE_BYTES", 1)


def commit(engine, writes):
    table = engine.begin()
    for key, value in writes.items():
        table.delete(key) if value is None else table.put(key, value)
    engine.commit()


def after_a_crash(directory, tmp_path):
    shutil.rmtree(tmp_path / "crashed", ignore_errors=True)
    return shutil.copytree(directory, tmp_path / "crashed")


@pytest.mark.long
def test_the_engine_conforms_across_folds(small_journal):
    honu.check_engine("sqlite")


def test_pages_and_crashes_match_a_model_across_folds(tmp_path, small_journal):
    rng, model, directory = random.Random(1), {}, tmp_path / "engine"
    directory.mkdir()
    with closing(SQLite(directory, False)) as engine:
        for number in range(300):
            values = [None, None, None, b"", b"%d" % number, b"%d" % number, bytes(5000)]
            writes = {b"%02d" % rng.randrange(40): rng.choice(values) for _ in range(3)}
            commit(engine, writes)
            model = {key: value for key, value in (model | writes).items() if value is not None}
            assert list(walk(engine, b"", page=rng.randint(1, 4))) == sorted(model.items())
            if number % 50 == 49:
                with closing(SQLite(after_a_crash(directory, tmp_path), False)) as reopened:
                    assert dict(reopened.scan(b"", None, 99)) == model


def test_readers_see_whole_commits_in_order_while_the_journal_is_folded(tmp_path, small_journal):
    keys = [b"k%d" % number for number in range(4)]

    def write():
        for number in range(1, 600):
            padding = bytes(7000 if number % 7 == 0 else 1)  # a large one bypasses the journal
            others = {b"x%d" % (4 * number + n): padding for n in range(4)}
            commit(engine, dict.fromkeys(keys, b"%04d" % number) | others)

    with closing(SQLite(tmp_path, False)) as engine, ThreadPoolExecutor(1) as pool:
        commit(engine, dict.fromkeys(keys, b"0000"))
        writing, seen = pool.submit(write), []
        while not seen or not writing.done():
            seen += [engine.get(key) for key in keys]
            (scanned,) = {value for _, value in engine.scan(b"k", b"l", 9)}
            with engine.read_snapshot() as snapshot:
                (fixed,) = {snapshot.get(key) for key in keys}
            seen += [scanned, fixed]
        writing.result()
    assert seen == sorted(seen)


@pytest.mark.parametrize("executed", [False, True])
@pytest.mark.parametrize("value", [b"new", bytes(7000)], ids=["journal", "tree"])
def test_memory_agrees_with_the_disk_after_any_interruption(
    tmp_path, small_journal, executed, value
):
    directory, before = tmp_path / "engine", {b"%02d" % n: b"old" for n in range(20)}
    directory.mkdir()
    with closing(SQLite(directory, False)) as engine:
        execute, interrupted = engine._writer.execute, 0
        commit(engine, before)
        for countdown in range(14):
            commit(engine, before)  # which fills the journal
            statements = iter(range(countdown, -99, -1))

            def interrupting(*arguments, statements=statements):
                if next(statements):
                    return execute(*arguments)
                if executed:
                    execute(*arguments)
                raise KeyboardInterrupt

            engine._writer.execute = interrupting
            try:
                commit(engine, {b"00": value, b"01": None})
            except KeyboardInterrupt:
                interrupted += 1
                engine.rollback()
            engine._writer.execute = execute
            found = dict(engine.scan(b"", None, 99))
            assert (found[b"00"], found.get(b"01")) in ((b"old", b"old"), (value, None))
            with closing(SQLite(after_a_crash(directory, tmp_path), False)) as reopened:
                assert dict(reopened.scan(b"", None, 99)) == found
        assert 4 < interrupted < 14


def test_a_put_writes_about_one_page(tmp_path):
    with honu.open(tmp_path, durable=False, maintenance_interval_s=None) as db:
        db.batch({f"{n:04}": bytes(100) for n in range(3000)})
        execute = db._store.engine._writer.execute
        execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        for n in range(0, 3000, 30):
            db.put(f"{n:04}", bytes(100))
        assert 100 <= execute("PRAGMA wal_checkpoint").fetchall()[0][1] < 160


def test_a_migration_reaches_the_tree_where_an_earlier_release_finds_it(tmp_path):
    with tarfile.open(ARCHIVES / "honu-1.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    with honu.open(tmp_path / "sqlite", maintenance_interval_s=None) as db:
        db.mark("users/ann", db.history("users/ann")[1].version)
        db.put("users/ann", b"owner")
        expected = db.history("users/ann"), list(iter(db.watch(after=0).poll, None))
        crashed = after_a_crash(tmp_path / "sqlite", tmp_path)
    with closing(sqlite3.connect(crashed / "engine" / "data.sqlite")) as raw:
        found = raw.execute("SELECT value FROM pairs WHERE key = ?", (b"mformat",)).fetchall()
        assert found == [(b"2",)]
        assert raw.execute("SELECT * FROM journal").fetchall()
    with honu.open(crashed, retention="one", reconfigure=True) as db:
        assert (db.history("users/ann"), list(iter(db.watch(after=0).poll, None))) == expected
        db.maintain()
        assert [each.value for each in db.history("users/ann")] == [b"owner", b"guest"]


def test_a_stored_journal_is_still_read(tmp_path):
    with tarfile.open(ARCHIVES / "honu-2.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    for _ in range(2):  # closing folds it
        with honu.open(tmp_path / "journal", maintenance_interval_s=None) as db:
            assert dict(db.iter()) == {"ann": b"90", "bob": b"110", "large": bytes(5000)}
            new, old = db.history("ann")
            assert (new.version.batch, old.value) == (db.history("bob")[0].version.batch, b"100")
            assert new.version.batch == 4
            changed = [change.key for change in iter(db.watch(after=0).poll, None)]
            assert changed == ["ann", "gone", "large", "ann", "bob", "gone"]
