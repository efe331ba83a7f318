"""A log may grow with the state, and its compaction leaves little work for one step."""

import sys
from unittest.mock import Mock

from concur.logs import Log
from concur.serve.storage import capacity, log_upkeep
from concur.serve.storage.log_upkeep import LogUpkeep
from tests.lifecycle import test_slow_disk

cluster = test_slow_disk.cluster


def test_the_default_limit_on_entries_grows_with_memory(cluster, monkeypatch):
    _, leader, *_ = cluster
    server = leader.process.server
    monkeypatch.setattr(server.capacity, "_limit", (1 << 40, "physical memory"))
    server.capacity.load()
    assert server.replica.params.log_entries_max == (1 << 40) // capacity.MEMORY_PER_ENTRY


def test_entries_are_hashed_ahead_and_freed_in_slices():
    marker = bytes(100)
    logs = [Log([(number, marker) for number in range(50)])]
    store = Mock(logs=lambda: logs[:], bytes_on_disk=log_upkeep.LARGE_BYTES)
    upkeep = LogUpkeep(Mock(store=store, spawn=lambda work: work.close()))
    upkeep.start()
    assert len(list(upkeep._steps())) == 50  # each slice is over at once
    assert len(logs[0]._buffer.chains) == 51
    before = sys.getrefcount(marker)
    logs[0] = logs[0].compact(40, (1, ""))
    freed = {before - sys.getrefcount(marker) for _ in upkeep._steps()}
    assert freed >= {0, 10, 20, 30, 40}
    assert logs[0].chain() == Log([(number, marker) for number in range(50)]).chain()
