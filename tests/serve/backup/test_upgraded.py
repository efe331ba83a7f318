"""What `concur admin snapshot --upgrade` means for nodes and tools of earlier releases."""

from pathlib import Path

import pytest

from concur.cli.cluster import admin
from concur.machines import Batch, machine
from concur.machines.redis import SetQuota
from concur.serve.backup import file as files
from tests.cli.helpers import concur

STORED = Path(__file__).parent / "data" / "coordination-v4.backup"


def test_a_backup_of_format_4_loads():
    store = machine("coordination")
    assert store.snapshot(files.verify(STORED).load(store)) == store.snapshot(store.initial())


@pytest.mark.parametrize(
    ("name", "used", "version"), [("coordination", 3, 1), ("coordination", 4, 4), ("redis", 4, 1)]
)
def test_only_an_upgraded_store_gets_the_new_version(name, used, version):
    batch = Batch(machine(name))
    batch.feature_level, batch.used_level = 4, used
    data = files.encode(files.verify(STORED).header, batch, batch.initial())
    assert data.startswith(b"concur backup %d\n" % version)


def test_a_redis_quota_gets_the_new_version():
    batch = Batch(machine("redis"))
    state, _ = batch.apply(batch.initial(), (SetQuota(1 << 30),))
    assert files.encode(files.verify(STORED).header, batch, state).startswith(b"concur backup 4\n")


@pytest.mark.parametrize(("answer", "status"), [({}, 1), ({"upgraded": True}, 0)])
def test_a_node_must_confirm_the_upgrade(monkeypatch, answer, status):
    row = {"node": "r1", "outcome": "ok", "snapshot": 1}
    monkeypatch.setattr(admin, "post", lambda *_: row | answer)
    assert concur("admin", "snapshot", "127.0.0.1:1", "--upgrade").exit_code == status
