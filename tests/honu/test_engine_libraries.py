"""The built-in engines avoid the traps of their libraries."""

import shutil
from contextlib import ExitStack, closing
from unittest.mock import ANY, Mock, call

import pytest

from concur.honu.engines import engine_class
from concur.honu.engines.built_in import repaired


def test_rocksdb_has_its_filter_and_cache_at_every_opening(tmp_path):
    pytest.importorskip("rocksdict")
    seen = []
    for _ in range(2):
        engine_class("rocksdb")(tmp_path, True).close()
        lines = (tmp_path / "LOG").read_text().splitlines()
        seen.append([line for line in lines if "filter_policy:" in line or "capacity :" in line])
    assert seen[0] == seen[1]
    assert "bloom" in str(seen[1]).lower()


def test_a_repaired_leveldb_prefers_a_new_row_to_an_old_one_in_a_later_table(tmp_path):
    plyvel = pytest.importorskip("plyvel")
    tables = {b"\x80\xa0": b"old", b"\xc0\xff": b"old", b"\xa0\xc0": b"new", b"\x80": b"new"}
    with closing(plyvel.DB(str(tmp_path), create_if_missing=True)) as database:
        for keys, value in tables.items():
            for key in keys:
                database.put(bytes([key]), value)
            database.compact_range(start=b"\0", stop=b"\0")
        database.compact_range(start=b"\x80", stop=b"\x80")
    with ExitStack() as opened:
        assert repaired(engine_class("leveldb"), tmp_path, opened).get(b"\xa0") == b"new"


@pytest.mark.parametrize("durable", [True, False])
def test_rocksdb_syncs_its_log_after_a_durable_write(tmp_path, durable):
    pytest.importorskip("rocksdict")
    with closing(engine_class("rocksdb")(tmp_path, durable)) as engine:
        engine._database = library = Mock(wraps=engine._database)
        engine.begin().put(b"a", b"1")
        engine.commit()
        assert library.mock_calls == [call.write(ANY), *[call.flush_wal(True)] * durable]


def test_rocksdb_can_recover_without_writing_a_table(tmp_path):
    rocksdb = pytest.importorskip("concur.honu.engines.rocksdb")
    with closing(rocksdb.RocksDB(tmp_path, True)) as engine:
        engine.begin().put(b"a", b"1")
        engine.commit()
        copy = shutil.copytree(tmp_path, tmp_path / "killed")
    options, access = rocksdb._settings_without_flush(), rocksdb.AccessType.read_write()
    with closing(rocksdb._connect(copy, options, access)) as database:
        assert (database[b"a"], database.live_files()) == (b"1", [])
