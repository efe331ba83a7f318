"""A site answers pulls from a snapshot, and keeps nothing for a member that has left."""

from contextlib import contextmanager

from concur import honu
from concur.honu.engines.snapshots import SnapshotLost
from concur.honu.engines.sqlite import SQLite
from concur.parts.engine import walk
from tests.honu.helpers import DEADLINE_S


class Watched(SQLite):
    """Counts its snapshots, and can lose them all."""

    name = "watched"
    loses = False

    def __init__(self, directory, durable):
        super().__init__(directory, durable)
        self.opened = 0

    @contextmanager
    def read_snapshot(self):
        with super().read_snapshot() as snapshot:
            self.opened += 1
            if self.loses:
                snapshot.end(SnapshotLost("the map has grown"))
            yield snapshot


def test_pulls_are_answered_from_snapshots_even_if_those_are_lost(tmp_path):
    with (
        honu.open(tmp_path / "a", engine=Watched, listen="127.0.0.1:0") as a,
        honu.open(tmp_path / "b", listen="127.0.0.1:0", peers=[a.address]) as b,
    ):
        engine, node = a._store.engine, a._driver.node
        for engine.loses in (False, True):
            engine.opened, value = 0, b"%d" % engine.loses
            assert b.get("x", ticket=a.put("x", value), timeout_s=DEADLINE_S) == value
            assert engine.opened
        assert a._driver.node is node  # it has not failed


def test_removing_a_member_deletes_what_it_had_announced(tmp_path):
    def announced():
        return a._store.read(lambda records: [key for key, _ in walk(records.table, b"mheard/")])

    with honu.open(tmp_path / "a", listen="127.0.0.1:0") as a:
        with honu.open(tmp_path / "b", listen="127.0.0.1:0", peers=[a.address]) as b:
            b.put("x", b"1")
            b.wait_for_peers(timeout_s=DEADLINE_S)
        assert announced() == [b"mheard/" + b.replica.encode()]
        a.remove_member(b.replica)
        assert announced() == []
