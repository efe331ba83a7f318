"""Honu databases of every format keep opening. Never regenerate the archives."""

import shutil
import tarfile
from pathlib import Path
from zlib import crc32

import pytest

from concur import crdts, honu
from concur.honu.replication.network import Network
from concur.protocols.honu.records import Records
from tests.honu.helpers import DEADLINE_S, ENGINES
from tests.honu.sites import until


@pytest.mark.parametrize("engine", ENGINES)
def test_a_stored_database_is_still_read_and_written(tmp_path, engine):
    with tarfile.open(Path(__file__).with_name("data") / "honu-1.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    policies = {"conflicts": {"hits": "siblings"}, "retention": {"cache/": "one"}}
    with honu.open(tmp_path / engine, maintenance_interval_s=None, **policies) as db:
        status = db.status()
        assert (status.engine, status.name, status.tombstones_collected) == (engine, "paris", 1)
        assert list(db.iter("users/")) == [("users/ann", b"admin")]
        assert [revision.version.tombstone for revision in db.history("users/bob")] == [True, False]
        assert db.namespace("files").get("large") == bytes(10_000)
        assert (len(db.siblings("hits")), db.get_crdt("hits", crdts.Counter()).value) == (2, 2)
        db.put("users/ann", b"owner")
        assert [each.value for each in db.history("users/ann")] == [b"owner", b"admin", b"guest"]
        changed = [change.key for change in iter(db.watch("users/", after=0).poll, None)]
        assert changed == ["users/ann", "users/ann", "users/bob", "users/bob", "users/ann"]


@pytest.mark.parametrize("archive", ["honu-1-sites", "honu-2"])
def test_stored_sites_replicate_again_under_one_identity(tmp_path, monkeypatch, archive):
    with tarfile.open(Path(__file__).with_name("data") / f"{archive}.tar.gz") as stored:
        stored.extractall(tmp_path, filter="data")
    dial = Network.connect

    def connect(self, id, address):  # the stored addresses may belong to other programs now
        if address in self.options.peers:
            dial(self, id, address)

    def listening(path, *peers):
        return honu.open(path, listen="127.0.0.1:0", peers=peers, reconfigure=True)

    monkeypatch.setattr(Network, "connect", connect)
    with honu.open(tmp_path / "a") as a, honu.open(tmp_path / "b") as b:
        ids = a.replica, b.replica
        for db in (a, b):
            db.update_crdt("hits", crdts.Counter(), crdts.Counter.add)
    with (
        listening(tmp_path / "a") as a,
        listening(tmp_path / "b", a.address) as b,
    ):
        b.wait_for_peers(timeout_s=DEADLINE_S)
        assert (a.replica, b.replica) == ids
        assert a.status().cluster_id == b.status().cluster_id is not None
        for db in (a, b):
            assert [key for key, _ in db.iter("from/")] == ["from/a", "from/b", "from/gone"]
            assert (db.get("deleted"), db.get_crdt("hits", crdts.Counter()).value) == (None, 4)
            assert [peer.state for peer in db.status().peers].count("removed") == 1
            assert db._store.read(lambda records: records.state.is_upgraded)
        until(lambda: a._store.read(Records.roots) == b._store.read(Records.roots) != ())


@pytest.mark.parametrize("site", ["a", "b"], ids=["sqlite", "lmdb"])
def test_stored_seals_and_hash_trees_are_what_this_release_computes(tmp_path, site):
    with tarfile.open(Path(__file__).with_name("data") / "honu-2.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")

    def check(records):
        assert records.table.get(b"~d\0large") == crc32(records.table.get(b"d\0large")).to_bytes(4)
        stored = records.roots()
        records.rebuild_trees()
        while records.summarise():
            pass
        assert records.roots() == stored != ()

    with honu.open(tmp_path / site) as db:  # the audit checks every seal
        db._store.write(check)


@pytest.mark.parametrize("engine", ["sqlite", "rocksdb"])
def test_stored_stamps_and_positions_are_still_understood(tmp_path, engine):
    with tarfile.open(Path(__file__).with_name("data") / "honu-2.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    for state in ("crashed", "closed"):
        shutil.copytree(tmp_path / engine / state, tmp_path / "mixed", dirs_exist_ok=True)
        with honu.open(tmp_path / engine / state) as db:
            first, second = iter(db.watch(after=0).poll, None)
            assert (first.position, db.get("b")) == (1, b"2")
            assert second.position > 2
    with pytest.raises(honu.StorageError, match="mixes the files"):
        honu.open(tmp_path / "mixed")
