"""A backup is consistent, whole or refused, and never replaces anything."""

import asyncio
import shutil

import pytest

from concur import BadInput, honu
from concur.honu import backup as backups
from concur.honu import pages
from concur.honu.rebuild import rows_of
from tests.honu.helpers import ENGINES, Flat, contents
from tests.honu.memory import Memory
from tests.polling import until

DATA = {f"k/{number:02}": b"%d" % number * 100 for number in range(40)}


@pytest.fixture
def midway(monkeypatch):
    """Run an action once, when the next backup has copied and committed some rows."""

    def midway(action):
        actions = [action]

        def interrupted(view):
            for number, row in enumerate(rows_of(view)):
                if number == 20 and actions:
                    actions.pop()()
                yield row

        monkeypatch.setattr(backups, "rows_of", interrupted)
        monkeypatch.setattr(pages.writer, "CHUNK_BYTES", 2000)

    return midway


@pytest.mark.parametrize("engine", ENGINES)
def test_a_backup_has_one_state_while_writes_go_on(open_db, tmp_path, midway, engine):
    db = open_db(engine=engine)
    db.batch(DATA)
    midway(lambda: (db.batch(dict.fromkeys(DATA, b"later")), db._store.purge()))
    db.backup(tmp_path / "backups/monday")
    copy = open_db("backups/monday")
    assert (dict(copy.iter()), copy.status().engine) == (DATA, engine)
    assert db.get("k/00") == b"later"
    assert [each.key for each in iter(copy.watch(after=0).poll, None)] == list(DATA)
    copy.put("k/00", b"restored")
    assert [each.value for each in copy.history("k/00")] == [b"restored", DATA["k/00"]]


def test_a_users_engine_is_backed_up_into_an_empty_directory(open_db, tmp_path):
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


@pytest.mark.parametrize("by_copying", [False, True])
def test_a_backup_prunes_nothing_until_it_is_written_to(open_db, tmp_path, caplog, by_copying):
    db, path = open_db(retention="landmarks"), tmp_path / "copy"
    db.put("k", b"1"), db.put("k", b"2")
    shutil.copytree(tmp_path / "data", path) if by_copying else db.backup(path)
    open_db("copy").close()
    copy, sweeps = open_db("copy", maintenance_interval_s=0.001), []
    is_backup = copy._store.files.is_backup
    copy._store.files.is_backup = lambda: sweeps.append(1) or is_backup()
    until(lambda: len(sweeps) > 2)
    assert (len(copy.history("k")), caplog.text) == (2, "")
    copy.put("other", b"1")
    assert "is now restored" in caplog.text
    until(lambda: len(copy.history("k")) == 1)


def test_a_backup_that_replicates_says_so(db, site, tmp_path, caplog):
    db.backup(tmp_path / "copy")
    site("copy")
    assert "is now restored" in caplog.text


@pytest.mark.parametrize("engine", [*ENGINES, Flat])
def test_read_only_changes_nothing_and_refuses_writes(open_db, tmp_path, engine):
    def state():
        return contents(path), [each.stat().st_mtime_ns for each in (path, *path.rglob("*"))]

    with open_db(engine=engine) as db:
        db.batch(DATA)
    path = tmp_path / "data"
    before = state()
    with open_db(engine=engine, read_only=True) as db:
        assert dict(db.iter()) == DATA
        db.backup(tmp_path / "copy")
        for write in (lambda: db.put("k", b""), lambda: db.delete("k/00"), db.maintain):
            with pytest.raises(BadInput, match="read_only"):
                write()
    for options in ({"listen": "127.0.0.1:0"}, {"retention": "one", "reconfigure": True}):
        with pytest.raises(BadInput, match="read_only"):
            open_db(engine=engine, read_only=True, **options)
    with pytest.raises(BadInput, match="does not exist"):
        open_db("data/absent", read_only=True)
    assert state() == before
    assert dict(open_db("copy", engine=engine).iter()) == DATA


@pytest.mark.parametrize("name", [".gitkeep", ".keep", ".gitignore", "lost+found"])
def test_a_directory_with_a_placeholder_counts_as_empty(open_db, tmp_path, name):
    for folder in ("data", "copy"):
        (tmp_path / folder).mkdir(), (tmp_path / folder / name).touch()
    open_db().backup(tmp_path / "copy")
    assert len([*tmp_path.glob(f"*/{name}")]) == 2
