"""Copies that were taken during writes, and mixes of two states, are refused."""

import shutil
from contextlib import closing

import pytest

from concur import honu
from concur.honu import store
from concur.honu.directory import UNCHECKED
from concur.honu.engines import engine_class
from concur.parts.engine import walk
from concur.protocols.honu.records import Records, Settings, configure, qualify
from tests.honu.helpers import ENGINES, replicate, run
from tests.honu.test_replaced_files import contents, overlay

TORN = r"^[^\n]*copied while it was being written[^\n]*`concur honu backup`[^\n]*unchecked[^\n]*$"


def rows(db):
    return db._store.read(lambda records: dict(walk(records.table, b"")))


def summarise(db):
    def work(records):
        while not records.trees_ready([b""]) or records.summarise():
            records.summarise()

    db._store.write(work)


def refuse(path):
    before = contents(path)
    with pytest.raises(honu.StorageError, match=TORN):
        honu.open(path)
    assert contents(path) == before


def set_rows(path, engine, changed):
    with closing(engine_class(engine)(path / "engine", False)) as opened:
        table = opened.begin()
        for key, value in changed.items():
            table.delete(key) if value is None else table.put(key, value)
        opened.commit()


@pytest.mark.parametrize("engine", ENGINES)
def test_a_copy_with_one_kind_of_row_from_an_earlier_moment_is_refused(open_db, tmp_path, engine):
    other = open_db("other")
    with open_db(engine=engine) as db:
        db.put("own", b"1"), summarise(db)
        early = rows(db)
        db.put("own", b"2"), other.put("remote", b"1")
        replicate(other, db, "remote"), summarise(db)
        late = rows(db)
        shutil.copytree(tmp_path / "data", tmp_path / "whole")
    assert dict(open_db("whole").iter()) == {"own": b"2", "remote": b"1"}
    for number, prefix in enumerate([b"d\0own", b"d\0remote", b"f", b"i", b"s"]):
        copy = shutil.copytree(tmp_path / "data", tmp_path / str(number))
        set_rows(copy, engine, {key: early.get(key) for key in late if key.startswith(prefix)})
        refuse(copy)


@pytest.mark.parametrize("engine", ["sqlite", "lmdb"])
def test_knowledge_that_is_ahead_of_the_data_is_refused(open_db, tmp_path, engine):
    with open_db(engine=engine) as db:
        db.backup(tmp_path / "copy")
        db.put("k", b"1")
        db._store.write(lambda records: records.begin_writer("00"))
        state = {key: row for key, row in rows(db).items() if key.endswith(b"mstate")}
    set_rows(tmp_path / "copy", engine, state)
    refuse(tmp_path / "copy")


@pytest.mark.parametrize("engine", ["sqlite", "lmdb"])
def test_a_value_with_a_page_of_another_value_is_refused(open_db, tmp_path, engine):
    with open_db(engine=engine) as db:
        db.put("k", b"a" * 20_000)
    copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
    (file,) = (copy / "engine").glob("data.*")
    file.write_bytes(file.read_bytes().replace(b"a" * 4000, b"b" * 4000, 1))
    refuse(copy)
    (copy / "engine" / UNCHECKED).touch()
    assert set(open_db("copy").get("k")) == set(b"ab")
    assert not (copy / "engine" / UNCHECKED).exists()


def test_a_seal_goes_with_its_row(open_db):
    db = open_db(retention={"": honu.Retention("one")})
    db.put("k", bytes(2000))
    assert b"~d\0k" in rows(db)
    db.delete("k")
    db._store.write(lambda records: records.maintain(0))
    assert b"~d\0k" not in rows(db)


@pytest.mark.parametrize("engine", ["sqlite", "lmdb"])
def test_a_file_with_pages_of_two_moments_is_one_of_them_or_is_refused(open_db, tmp_path, engine):
    states, images = [], []
    for value in (b"early", b"later"):
        with open_db(engine=engine) as db:
            for start in range(0, 150, 30):
                db.batch({str(number): value * 20 for number in range(start, start + 30)})
            states.append(dict(db.iter()))
        (file,) = (tmp_path / "data/engine").glob("data.*")
        images.append(file.read_bytes())
    refusals = 0
    for cut in range(8192, len(images[0]), 16384):
        copy = shutil.copytree(tmp_path / "data", tmp_path / str(cut))
        (copy / "engine" / file.name).write_bytes(images[0][:cut] + images[1][cut:])
        try:
            assert dict(open_db(copy).iter()) in states
        except honu.StorageError:
            refuse(copy)
            refusals += 1
    assert refusals


def test_a_sqlite_log_that_restarted_during_the_copy_is_refused(open_db, tmp_path):
    db = open_db()
    db.put("k", b"1")
    copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
    db._store.engine._writer.execute("PRAGMA wal_checkpoint(RESTART)").fetchall()
    log, later = copy / "engine/data.sqlite-wal", tmp_path / "data/engine/data.sqlite-wal"
    early = log.read_bytes()
    while later.stat().st_size <= len(early):
        db.put("k", b"2")
    log.write_bytes(early + later.read_bytes()[len(early) :])
    refuse(copy)


def test_a_rocksdb_copy_that_missed_a_flush_is_refused(open_db, tmp_path):
    db = open_db(engine="rocksdb")
    db.put("k", b"1")
    copy = shutil.copytree(tmp_path / "data", tmp_path / "log")
    for log in (copy / "engine").glob("*.log"):
        log.unlink()
    refuse(copy)
    db._store.engine._database.flush()
    for name, missing in (("table", "*.sst"), ("manifest", "MANIFEST-*")):
        ignore = shutil.ignore_patterns(missing)
        refuse(shutil.copytree(tmp_path / "data", tmp_path / name, ignore=ignore))


@pytest.mark.parametrize("engine", ["sqlite", "rocksdb"])
def test_a_mix_of_two_states_without_stamps_is_refused(tmp_path, engine):
    path = tmp_path / "data"
    for turn in range(3):
        with honu.open(path, engine=engine, durable=False) as db:
            db.batch({f"{turn}/{number}": bytes(100) for number in range(100)})
            if turn == 2:
                overlay(path, tmp_path / "mixed")
        if turn == 0:
            overlay(path, tmp_path / "old")
    overlay(tmp_path / "old", tmp_path / "mixed")
    for file in (tmp_path / "mixed/engine").iterdir():
        if file.name.startswith(("log-", "open-", "closed-")):
            file.unlink()
        elif file.name == "data.sqlite":
            file.write_bytes(file.read_bytes()[:60] + bytes(4) + file.read_bytes()[64:])
    refuse(tmp_path / "mixed")


@pytest.mark.parametrize("engine", ["sqlite", pytest.param("rocksdb", marks=pytest.mark.long)])
def test_a_lack_of_resources_is_not_called_damage(open_db, tmp_path, engine):
    with open_db(engine=engine) as db:
        db.put("k", b"1")
    script = """
        import resource
        honu.open(sys.argv[1]).close()  # imports the engine
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        for limit in range(4, 64):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            try:
                with honu.open(sys.argv[2]) as db:
                    value = db.get("k")
                print(value)
                break
            except honu.StorageError as error:
                print(error)
    """
    copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
    *errors, value = run(script, tmp_path / "data", copy)
    assert value == "b'1'"
    assert errors
    assert all("try again" in each for each in errors), errors


def test_a_copy_whose_feed_has_wrapped_opens(tmp_path):
    honu.open(tmp_path / "data").close()
    with closing(engine_class("sqlite")(tmp_path / "data/engine", False)) as engine:
        table = engine.begin()
        for key, _ in list(walk(table, b"")):
            table.delete(key)
        configure(table, Settings("a", feed_max=4))
        records = Records(table)
        records.trees_ready([b""]), records.summarise()
        for number in range(11):
            records.write(qualify(str(number % 7)), b"1", 0)
        engine.commit()
    copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
    with closing(store.Store(copy, None, False, lambda settings, _: settings)) as opened:
        assert opened.read(lambda records: records.head) == 11


@pytest.mark.parametrize("engine", ENGINES)
def test_only_the_first_open_of_a_copy_is_audited(open_db, tmp_path, monkeypatch, engine):
    audited, audit = [], store.audit
    monkeypatch.setattr(store, "audit", lambda *given: (audited.append(given[1]), audit(*given)))
    with open_db(engine=engine) as db:
        db.put("k", bytes(5000))
        shutil.copytree(tmp_path / "data", tmp_path / "copy")
    (tmp_path / "data").rename(tmp_path / "moved")
    for name in ("moved", "copy", "copy"):
        with open_db(name) as db:
            assert db.get("k") == bytes(5000)
    assert audited == [tmp_path / "copy/engine"]
