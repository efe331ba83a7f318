"""A backup is consistent, whole or refused, and never replaces anything."""

import asyncio
import shutil

import pytest

from concur import BadInput, honu
from concur.honu import backup as backups
from concur.honu.engines import lmdb
from concur.parts.engine import walk
from tests.honu.helpers import ENGINES
from tests.honu.test_engines import Memory

DATA = {f"k/{number:02}": b"%d" % number * 100 for number in range(40)}


@pytest.fixture
def midway(monkeypatch):
    """Run an action once, when the next backup has copied and committed some rows."""

    def midway(action):
        actions = [action]

        def interrupted(table, prefix):
            for number, row in enumerate(walk(table, prefix)):
                if number == 20 and actions:
                    actions.pop()()
                yield row

        monkeypatch.setattr(backups, "walk", interrupted)
        monkeypatch.setattr(backups, "COMMIT_BYTES", 2000)

    return midway


@pytest.mark.parametrize("engine", ENGINES)
def test_a_backup_has_one_state_while_writes_go_on(open_db, tmp_path, midway, engine):
    db = open_db(engine=engine)
    db.batch(DATA)
    midway(lambda: db.batch(dict.fromkeys(DATA, b"later")))
    db.backup(tmp_path / "backups/monday")
    copy = open_db("backups/monday")
    assert (dict(copy.iter()), copy.status().engine) == (DATA, engine)
    assert db.get("k/00") == b"later"
    copy.put("k/00", b"restored")
    assert [each.value for each in copy.history("k/00")] == [b"restored", DATA["k/00"]]


def test_an_engine_without_snapshots_is_backed_up_into_an_empty_directory(open_db, tmp_path):
    db = open_db(engine=Memory)
    db.batch(DATA)
    (tmp_path / "copy").mkdir()
    db.backup(tmp_path / "copy")
    assert dict(open_db("copy", engine=Memory).iter()) == DATA


def test_the_asyncio_api_backs_up(open_db, tmp_path):
    async def main():
        async with await honu.open_async(tmp_path / "data") as db:
            await db.put("a", b"1")
            await db.backup(tmp_path / "copy")

    asyncio.run(main())
    assert open_db("copy").get("a") == b"1"


def test_a_backup_starts_again_when_lmdb_grows(open_db, tmp_path, midway, monkeypatch):
    monkeypatch.setattr(lmdb, "MAP_BYTES", 1 << 20)
    db = open_db(engine="lmdb")
    db.batch(DATA)
    midway(lambda: db.put("large", bytes(2 << 20)))
    db.backup(tmp_path / "copy")
    assert dict(open_db("copy").iter()) == dict(db.iter())


def test_a_backup_cut_short_by_a_crash_does_not_open(db, open_db, tmp_path, midway):
    db.batch(DATA)
    midway(lambda: shutil.copytree(tmp_path / "copy", tmp_path / "crashed"))
    db.backup(tmp_path / "copy")
    with pytest.raises(BadInput, match="a backup that did not finish"):
        open_db("crashed")


@pytest.mark.parametrize("engine", ENGINES)
def test_a_failed_backup_leaves_nothing(open_db, tmp_path, midway, engine):
    db = open_db(engine=engine)
    db.batch(DATA)
    midway(db.close)
    for _ in ("closed midway", "closed before"):
        with pytest.raises(honu.Closed):
            db.backup(tmp_path / "copy")
        assert not (tmp_path / "copy").exists()


def test_a_destination_in_use_or_inside_the_database_is_refused(db, tmp_path):
    db.backup(tmp_path / "old")
    (tmp_path / "link").symlink_to(tmp_path / "data")
    before = set(tmp_path.rglob("*"))
    for path, message in (
        (tmp_path / "old", "is not empty"),
        (tmp_path, "is not empty"),
        (tmp_path / "old/honu.json", "is a file"),
        (tmp_path / "data", "inside the database"),
        (tmp_path / "link/new/copy", "inside the database"),
        ("", "expected a directory"),
        (None, "expected a directory"),
    ):
        with pytest.raises(BadInput, match=message):
            db.backup(path)
    assert set(tmp_path.rglob("*")) == before
