"""Fail-over, crashes of each role, compaction, and lost disks."""

import pytest

from concur.machines.kv import Get, Put
from concur.protocols.compartmentalized_paxos import CompartmentalizedPaxos, acceptor
from concur.protocols.compartmentalized_paxos.messages import (
    Accept,
    Accepted,
    Chosen,
    Prepare,
    Promise,
    Propose,
)
from concur.simulate.campaign import campaign
from tests.protocols.compartmentalized_paxos.helpers import cluster
from tests.protocols.harness import Table, apart
from tests.scale import scaled


def propose(table: Table, value: int) -> int:
    """Start a write, and stop when its `Accept` messages are in flight."""
    op = table.ask(Put("x", value))
    table.deliver()
    table.deliver(Propose)
    return op


@pytest.mark.parametrize(
    "victims", ["r1", "l1", "a1", "a4", "p1", "p1 p2", "b1", "u1 u2", "r1 l1 a1 p1 b1 u1"]
)
def test_service_returns_to_full_speed_after_a_crash(victims: str) -> None:
    table = cluster(batchers=2, unbatchers=2)
    for victim in victims.split():
        table.crash(victim)
    table.run(2)
    table.write(1)  # the client may need a timeout to find a live batcher, row and replica
    assert table.read() == 1
    before = table.time_ns
    for number in range(4):
        table.write(number)
        assert table.read() == number
    assert table.time_ns == before


def test_a_new_leader_completes_a_slot_that_no_replica_knows() -> None:
    table = cluster()
    propose(table, 1)
    table.deliver(Accept)
    for node in ("l1", "p1", "p2"):
        table.crash(node)
    table.settle()
    table.restart("p1")
    table.restart("p2")
    table.fire("l2", "election")
    table.settle()
    assert [table.nodes[r].committed for r in ("r1", "r2", "r3")] == [3, 3, 3]
    assert table.read() == 1


def test_a_vote_that_phase_1_missed_does_not_block_reads() -> None:
    table = cluster()
    propose(table, 1)
    assert table.deliver(Accept, to="a2") == 1
    table.take()
    table.crash("l1")
    table.fire("l2", "election")
    table.settle(cut=apart("a1", "a2"))  # the second row elects it
    read = table.ask(Get("x"))
    table.run(0.5)
    assert table.saw("no_op_proposed")
    assert table.result(read) == 0


def test_a_restarted_leader_never_reuses_a_ballot() -> None:
    table = cluster()
    table.wipe("l1")
    table.fire("l1", "election")
    table.settle()
    first, second = table.saw("leader", "l1")
    assert first < second


def test_a_leader_that_reaches_no_acceptor_steps_down() -> None:
    table = cluster()
    table.run(3, cut=lambda source, to: to == "l1" and source.startswith("a"))
    assert table.saw("stepped_down", "l1")
    assert table.saw("leader", "l2")


def test_a_restart_of_all_servers_loses_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acceptor, "PAGE_BYTES_MAX", 100)  # promises take several pages
    monkeypatch.setattr("concur.protocols.compartmentalized_paxos.replica.RECOVER_MAX", 2)
    table = cluster(snapshot_every=16, lag_max=0)
    for number in range(25):
        table.write(number, f"k{number}")
    for node in list(table.nodes):
        table.restart(node)
    assert [table.read(f"k{number}") for number in range(25)] == list(range(25))


def test_acceptors_compact_once_enough_replicas_have_snapshots() -> None:
    table = cluster(snapshot_every=4, lag_max=0)
    for number in range(6):
        table.ask(Put("x", number))
        table.run(0.1, cut=lambda source, to: to in ("r2", "r3"))
    assert table.nodes["r1"].saved is not None
    assert table.nodes["a1"].compacted == 0, "r1 might lose its disk"
    table.run(0.5, cut=apart("r3"))
    assert (table.nodes["a1"].compacted, len(table.nodes["a1"].votes)) == (8, 0)
    table.run(0.5)
    assert table.saw("snapshot_installed", "r3")


def test_a_full_log_waits_for_snapshots() -> None:
    table = cluster(snapshot_every=4, lag_max=0, log_entries_max=4)
    table.auto_save = False
    ops = [table.ask(Put("x", number)) for number in range(3)]
    table.run(0.3)
    assert [("c1", op) in table.answers for op in ops] == [True, True, False]
    table.save()
    table.settle()
    assert ("c1", ops[2]) in table.answers


def test_a_wiped_replica_has_recovered_only_with_a_new_snapshot() -> None:
    table = cluster()
    table.auto_save = False
    table.wipe("r3")
    table.run(0.5)
    assert table.nodes["r3"].committed == 2
    assert not table.saw("recovered")
    table.save()
    assert table.saw("recovered", "r3")


def test_a_wiped_acceptor_copies_the_votes_that_only_its_column_has(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(acceptor, "PAGE_BYTES_MAX", 100)
    table = cluster()
    for number in range(10):
        table.write(number, f"k{number}")
    table.wipe("a1")
    table.run(0.1, cut=apart("a3"))
    assert not table.saw("recovered")
    table.run(0.5)
    assert table.saw("recovered", "a1")
    table.crash("a3")
    for node in ("l1", "r1", "r2", "r3"):
        table.restart(node)
    assert [table.read(f"k{number}") for number in range(10)] == list(range(10))


def test_two_wiped_acceptors_of_one_row_both_rejoin() -> None:
    table = cluster(grid_rows=3, grid_columns=3)
    table.wipe("a1")
    table.wipe("a2")
    table.settle()
    assert len(table.saw("recovered")) == 2


def test_a_vote_from_before_a_wipe_does_not_count() -> None:
    table = cluster()
    propose(table, 1)
    (late,) = table.take(Accept, to="a4")
    table.deliver(Accept, to="a2")
    assert table.deliver(Accepted) == 1
    table.wipe("a2")
    table.settle()
    table.hand(late)
    assert table.deliver(Accepted) == 1
    assert not table.find(Chosen), "the first row has no trace of this value"


def test_a_promise_from_before_a_wipe_does_not_count() -> None:
    table = cluster()
    table.fire("l2", "election")
    table.deliver(Prepare, to="a1")
    (late,) = table.take(Prepare, to="a2")
    table.take(Prepare)
    assert table.deliver(Promise) == 1
    table.wipe("a1")
    table.settle()
    table.hand(late)
    assert table.deliver(Promise) == 1
    assert not table.saw("leader", "l2"), "the first column would still vote for l1"


def test_seeds_with_every_kind_of_fault_break_nothing() -> None:
    seeds = scaled(2, 12)
    found = campaign(
        CompartmentalizedPaxos(snapshot_every=100, batchers=2, unbatchers=2),
        range(seeds),
        faults="all",
        workload="mixed:think_s=0.025",
        seconds=15,
        commands_min=1000,
    )
    assert (found.violations, found.too_short, found.unknown) == ((), (), ())
    assert found.runs == seeds
    assert found.coverage["slot_recovered"] >= seeds


@pytest.mark.parametrize(
    "links", [{("r1", "c1")}, {("p1", "a1"), ("p1", "a2")}], ids=["replier", "proxy"]
)
def test_a_write_avoids_a_server_that_answers_heartbeats_but_fails_at_its_job(links) -> None:
    table = cluster(proxy_leaders=1)
    op = table.ask(Put("x", 1))
    table.run(5, cut=lambda source, to: (source, to) in links)
    assert table.result(op) is None


@pytest.mark.parametrize("replica", ["r1", "r2"])
def test_retries_reach_every_replier_if_the_first_attempt_is_lost(replica) -> None:
    table = cluster(replicas=2)
    op = table.ask(Put("x", 1))
    table.run(0.01, cut=lambda source, to: source == "c1")
    table.run(5, cut=lambda source, to: (source, to) == (replica, "c1"))
    assert table.result(op) is None
