"""Damaged logs, lost locks, small address spaces and file modes: no write vanishes silently."""

import os
import shutil
import stat
import subprocess
import sys
from contextlib import closing

import pytest

from concur import honu
from concur.honu.engines import engine_class, lmdb
from concur.honu.engines.logs import UNSYNCED
from concur.honu.engines.snapshots import SnapshotLost
from tests.honu.helpers import DEADLINE_S, ENGINES, run

COMMITS = 12
LOGS = {"sqlite": "*-wal", "rocksdb": "*.log"}


def write(engine, key, value):
    engine.begin().put(key, value)
    engine.commit()


class Crashed:
    """The files of an engine that did not close. `ends` has the log's size after each commit."""

    def __init__(self, tmp_path, name, durable=True, value_bytes=None):
        self.kind, self.image, self.path = engine_class(name), tmp_path / "image", tmp_path / "data"
        self.path.mkdir()
        with closing(self.kind(self.path, durable)) as engine:
            (self.log,), self.ends = self.path.glob(LOGS[name]), []
            for number in range(COMMITS):
                write(
                    engine,
                    b"%02d" % number,
                    b"v" * (value_bytes or (40_000 if number == 3 else 300)),
                )
                self.ends.append(self.log.stat().st_size)
            shutil.copytree(self.path, self.image)
        self.data = (self.image / self.log.name).read_bytes()

    def recover(self, data):
        """Return how many commits are left if the log holds `data`."""
        shutil.rmtree(self.path)
        shutil.copytree(self.image, self.path)
        self.log.write_bytes(data)
        return self.reopen()

    def reopen(self):
        with closing(self.kind(self.path, True)) as engine:
            return len(engine.scan(b"", None, 99))

    def flipped(self, at):
        return self.data[:at] + bytes([self.data[at] ^ 0x10]) + self.data[at + 1 :]


@pytest.mark.parametrize("engine", LOGS)
def test_damage_in_a_log_is_reported_and_left_alone(tmp_path, engine):
    crashed = Crashed(tmp_path, engine)
    data, ends = crashed.data, crashed.ends
    offsets = [0, 9, 17, ends[2] + 9000, ends[-2] - 1, *range(ends[8], ends[8] + 24, 5)]
    zeroed = data[: ends[5]] + bytes(ends[7] - ends[5]) + data[ends[7] :]
    for damaged in (*map(crashed.flipped, offsets), zeroed):
        with pytest.raises(honu.StorageError, match="would lose acknowledged writes"):
            crashed.recover(damaged)
        assert crashed.log.read_bytes() == damaged
    (crashed.path / UNSYNCED).touch()  # as the message says
    assert crashed.reopen() == 6
    assert not (crashed.path / UNSYNCED).exists()


def test_a_zeroed_block_of_whole_rocksdb_records_is_reported(tmp_path):
    crashed = Crashed(tmp_path, "rocksdb", value_bytes=(32 << 10) - 26)
    data, ends = crashed.data, crashed.ends
    assert ends[0] == 32 << 10
    with pytest.raises(honu.StorageError, match="would lose acknowledged writes"):
        crashed.recover(data[: ends[0]] + bytes(ends[0]) + data[ends[1] :])


@pytest.mark.parametrize("engine", LOGS)
def test_a_torn_tail_opens(tmp_path, engine):
    crashed = Crashed(tmp_path, engine)
    data, ends = crashed.data, crashed.ends
    assert crashed.recover(data) == crashed.recover(data + bytes(9000)) == COMMITS
    assert crashed.recover(data[:-1]) == crashed.recover(data[: ends[-2] + 3]) == COMMITS - 1
    assert crashed.recover(crashed.flipped(ends[2] + 100)[: ends[3]]) == 3  # sectors out of order


@pytest.mark.parametrize("engine", LOGS)
def test_a_hole_in_an_unsynced_log_opens_with_a_warning(tmp_path, engine, caplog):
    crashed = Crashed(tmp_path, engine, durable=False)
    assert crashed.recover(crashed.flipped(crashed.ends[4] + 100)) == 5
    assert "last writes are lost" in caplog.text


OTHER_PROGRAMS = {
    "sqlite": "import sqlite3; sqlite3.connect('data.sqlite', 0).execute('SELECT * FROM pairs')",
    "lmdb": "import lmdb; lmdb.open('.').begin()",
    "rocksdb": "import rocksdict as r; r.Rdict('.', r.Options(raw_mode=True))",
}


@pytest.mark.skipif(sys.platform != "linux", reason="needs locks on open file descriptions")
@pytest.mark.parametrize("engine", ENGINES)
def test_other_programs_stay_locked_out_after_a_copy(open_db, tmp_path, engine):
    def other_program():
        command, folder = [sys.executable, "-c", OTHER_PROGRAMS[engine]], tmp_path / "data/engine"
        return subprocess.run(command, cwd=folder, capture_output=True, timeout=DEADLINE_S)

    with open_db(engine=engine) as db:
        shutil.copytree(tmp_path / "data", tmp_path / "copy")
        assert other_program().returncode == 1
        db.put("a", b"1")
    assert other_program().returncode == 0
    assert open_db().get("a") == b"1"


def test_lmdb_grows_its_map_within_a_transaction(tmp_path, monkeypatch):
    monkeypatch.setattr(lmdb, "MAP_BYTES", 1 << 16)
    with closing(lmdb.LMDB(tmp_path, False)) as engine:
        for number in range(60):
            write(engine, b"%02d" % number, bytes(1500))
        with engine.read_snapshot() as snapshot:
            table = engine.begin()
            table.delete(b"00")
            table.put(b"large", bytes(3 << 20))
            engine.commit()
            with pytest.raises(SnapshotLost):
                snapshot.get(b"00")
    with closing(lmdb.LMDB(tmp_path, False)) as engine:
        assert [len(value) for _, value in engine.scan(b"", None, 99)] == [1500] * 59 + [3 << 20]


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="needs an enforced RLIMIT_AS")
def test_lmdb_fills_a_limited_address_space_and_says_so(tmp_path):
    script = """
        import itertools, resource
        resource.setrlimit(resource.RLIMIT_AS, (256 << 20, 256 << 20))
        db = honu.open(sys.argv[1], engine="lmdb", durable=False, maintenance_interval_s=None)
        try:
            for count in itertools.count():
                db.put(str(count), bytes(200_000))
        except honu.StorageError as error:
            print(count, len(db.get(str(count - 1))), error, sep="\\n")
    """
    count, size, error = run(script, tmp_path)
    assert int(count) * int(size) > 64 << 20
    assert "address space" in error


def test_lmdb_refuses_a_truncated_file_unless_only_free_pages_are_missing(tmp_path):
    file = tmp_path / "data.mdb"
    with closing(lmdb.LMDB(tmp_path, False)) as engine:
        for number in range(5):
            write(engine, b"%d" % number, bytes(1500))
        table = engine.begin()
        table.put(b"4", b"")
        table.put(b"large", bytes(100_000))
        table.delete(b"large")
        engine.commit()
    assert file.stat().st_size < 100_000
    with closing(lmdb.LMDB(tmp_path, False)) as engine:
        write(engine, b"large", bytes(300_000))
    os.truncate(file, 200_000)
    with pytest.raises(honu.StorageError, match="cut short"):
        lmdb.LMDB(tmp_path, False)


def test_lmdb_maps_no_sparse_lock_file(open_db, tmp_path):
    open_db(engine="lmdb")
    found = (tmp_path / "data/engine/lock.mdb").stat()
    assert found.st_blocks * 512 >= found.st_size


@pytest.mark.parametrize("engine", ENGINES)
def test_a_new_database_is_private_and_an_old_one_keeps_its_mode(open_db, tmp_path, engine):
    path = tmp_path / "data"
    with open_db(engine=engine):
        files = path.glob("*") if engine == "rocksdb" else path.rglob("*")
        assert {each.stat().st_mode & 0o077 for each in (path, *files)} == {0}
    path.chmod(0o750)
    open_db()
    assert stat.S_IMODE(path.stat().st_mode) == 0o750
