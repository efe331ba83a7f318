"""A long log is executed in slices, and reads wait until all of it is executed."""

from typing import Any

import pytest

from concur.machines.kv import Get, Put
from concur.parts import execution
from concur.protocols.multi_paxos import MultiPaxos
from concur.protocols.raft import Raft
from concur.protocols.viewstamped_replication import ViewstampedReplicationOnDisk
from tests.protocols.harness import Table

ENTRIES, SLICE = 60, 1000


SLICED = [MultiPaxos, Raft, ViewstampedReplicationOnDisk]


@pytest.mark.parametrize("kind", SLICED, ids=lambda kind: kind.name)
def test_replicas_that_restart_execute_a_long_log_little_by_little(
    kind: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(execution, "SLICE_BYTES", SLICE)
    table = Table(kind(), 3)
    table.run(0)
    for number in range(ENTRIES):
        table.write(f"{number}" + "x" * 100)
    for replica in ("r1", "r2", "r3"):
        table.restart(replica)
    most, executed = 0, dict.fromkeys(("r1", "r2", "r3"), 0)
    step = table.step

    def watched(id: str, event: Any) -> None:
        nonlocal most
        step(id, event)
        if id in executed:
            now = table.nodes[id].executed
            most, executed[id] = max(most, now - executed[id]), now

    monkeypatch.setattr(table, "step", watched)
    read = table.ask(Get("x"))
    for _ in range(100):
        table.run(0.1)
        if ("c1", read) in table.answers:
            break
    assert table.result(read) == f"{ENTRIES - 1}" + "x" * 100, "all that was committed, or nothing"
    assert table.write("new") is None
    assert table.read() == "new"
    table.run(1)
    assert min(executed.values()) > ENTRIES
    assert 3 < most < 10, "no step took more than a slice"


@pytest.mark.parametrize("first", [False, True])
def test_a_follower_that_acknowledges_first_executes_in_a_step_of_its_own(first: bool) -> None:
    table = Table(Raft(acknowledge_first=first), 3)
    table.run(0)
    table.write("a")
    table.run(1)
    follower = table.nodes["r2"]
    before = follower.executed
    for value in "bc":  # the second entry says that the first is committed
        asked = table.ask(Put("x", value))
        table.settle()
        assert table.result(asked) is None
    if first:
        assert follower.executed == before
        table.fire("r2", "execute")
    assert follower.executed == before + 1
