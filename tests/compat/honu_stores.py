"""Extract the stored Honu databases, and check their contents."""

import json
import tarfile
from pathlib import Path

from concur import crdts, honu
from tests.honu.helpers import ENGINES, Flat

KINDS = {name: name for name in ENGINES} | {"flat": Flat}
OLD = ["sqlite", "lmdb", "rocksdb"]


def extract(name, folder):
    with tarfile.open(next(Path(__file__).with_name("data").glob(f"{name}.tar.*"))) as archive:
        archive.extractall(folder, filter="data")
    return folder


def check_stored(path, engine=None, read_only=False):
    """Check a crashed store against the position, ticket and id that its program had noted."""
    noted = json.loads(path.with_suffix(".json").read_text())
    keys = [f"k/{number}" for number in range(6)]
    options = {"read_only": read_only, "durable": False, "maintenance_interval_s": None}
    with honu.open(path, engine=engine or KINDS[path.name], **options) as db:
        assert (db.replica, db.status().name) == (noted["replica"], "paris")
        assert list(dict(db.iter())) == ["doc", *keys, "large", "n", "x", "y"]
        assert (db.get("large"), db.get_crdt("n", crdts.Counter()).value) == (b"a" * 20_000, 1)
        assert db.get("k/5", ticket=honu.Ticket.decode(noted["ticket"]), timeout_s=0) == b"value 5"
        assert [each.value for each in db.history("doc")] == [b"3", b"2", b"1"]
        watch = db.watch(after=noted["position"])
        assert [each.key for each in iter(watch.poll, None)] == ["gone", "x", "y", *keys]
        if not read_only:
            db.put("doc", b"4"), db.maintain()
            assert watch.poll().key == "doc"
            kept = {each.value for each in db.history("doc")} - {b"3"}  # a landmark by its age
            assert kept == {b"4", b"1"}  # the first is marked
