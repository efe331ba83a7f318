"""One test for each claim of the paper and of the overview in hydra.py."""

from typing import Any

import pytest

from concur.machines.kv import Put
from concur.messages import Command
from concur.parts.client import Request
from concur.parts.ordered import Stamped
from concur.protocols.hydra import EndSession, Flush, Hydra, KeepUp
from concur.protocols.nopaxos.messages import GapCommit, RequestReply, SlotLookup, SyncPrepare
from tests.mutants.hydra import Impatient
from tests.protocols.harness import KV, Table, apart


def group(kind: type[Hydra] = Hydra, replicas: int = 3, **params: Any) -> Table:
    """A group with two sequencers, s1 and s2, and a client with a session."""
    table = Table(kind(**params), replicas, 1)
    table.write("first")
    table.run(0.2)
    table.wires.clear()
    table.time_ns += 1_000_000  # since anybody has told the time
    return table


def stamp(table: Table, sequencer: str, text: str) -> Command:
    """A command of somebody else, on its way from that sequencer to all replicas."""
    body = KV.encode(Put("x", text))
    command = Command("elsewhere", len(table.observed) + table.ops + 1, body)
    table.ops += 1
    table.put("c1", sequencer, Request(command))
    table.deliver(Request)
    return command


def state(table: Table, node: str) -> Any:
    return table.nodes[node]


def bodies(table: Table, replica: str) -> list[bytes]:
    return [m.command.body for m in state(table, replica).log][2:]


def flush(table: Table, *sequencers: str) -> None:
    table.time_ns += 1_000_000
    for sequencer in sequencers:
        table.put("r1", sequencer, KeepUp(table.time_ns))
    table.deliver(KeepUp)
    table.deliver(Flush)


def force_gap_agreement(table: Table) -> None:
    """Let r1 ask for what it lacks, and get no answer; its GapCommit is on its way."""
    flush(table, "s1", "s2")
    while not table.find(GapCommit):
        table.fire("r1", "drop")
        table.take(SlotLookup)


def test_a_message_waits_until_no_earlier_one_can_come() -> None:
    table = group()
    stamp(table, "s1", "a")
    table.deliver(Stamped)
    assert bodies(table, "r1") == []
    flush(table, "s2")
    assert len(bodies(table, "r1")) == 1


def crossed(table: Table) -> list[bytes]:
    """Two commands that replicas get in different orders."""
    first, second = stamp(table, "s1", "a"), stamp(table, "s2", "b")
    table.deliver(Stamped, source="s1", to="r1")
    table.deliver(Stamped, source="s2", to="r2")
    table.deliver(Stamped, source="s1", to="r3")
    table.deliver(Stamped)
    flush(table, "s1", "s2")
    return [first.body, second.body]


def test_the_order_is_that_of_clocks_and_not_of_arrival() -> None:
    table = group()
    expected = crossed(table)
    assert [bodies(table, r) for r in ("r1", "r2", "r3")] == [expected] * 3
    table.run(0.3)


def test_without_waiting_for_the_others_replicas_disagree() -> None:
    table = group(Impatient)
    crossed(table)
    with pytest.raises(AssertionError, match="decided"):
        table.run(0.3)


def test_a_message_that_the_leader_gives_up_leaves_its_place_in_other_logs() -> None:
    """r2 and r3 have it behind another one; the no-op stands before that."""
    table = group()
    stamp(table, "s1", "other")
    stamp(table, "s2", "lost")
    table.take(Stamped, source="s2", to="r1")
    table.deliver(Stamped)
    flush(table, "s1", "s2")
    assert [len(bodies(table, r)) for r in ("r1", "r2", "r3")] == [0, 2, 2]
    for _ in range(2):
        table.fire("r1", "drop")
        table.take(SlotLookup)
    table.take(RequestReply)
    table.deliver(GapCommit)
    table.settle()
    logs = [bodies(table, r) for r in ("r1", "r2", "r3")]
    assert logs[0] == logs[1] == logs[2]
    assert [len(body) > 0 for body in logs[0]] == [False, True]
    table.run(0.3)
    assert len(set(table.decided_by.values()) - {0}) == 1


def test_a_no_op_survives_a_merge_with_a_log_that_has_only_the_next_one() -> None:
    """r3 still has "lost", behind the no-op for "lost too". r2 has executed the log of r1, and is
    not asked what it has."""
    table = group(replicas=5)
    stamp(table, "s1", "other")
    stamp(table, "s2", "lost")
    table.take(Stamped, source="s2", to="r1")
    table.deliver(Stamped)
    force_gap_agreement(table)
    table.take(GapCommit, to="r3")
    table.settle()
    for receivers in ("r2", "r4"), ("r2",):
        table.fire("r1", "sync")
        for replica in receivers:
            table.deliver(SyncPrepare, to=replica)
        table.take(SyncPrepare)
        table.settle()
    assert [state(table, r).synced for r in ("r2", "r3", "r4")] == [4, 2, 2]
    stamp(table, "s2", "lost too")
    table.take(Stamped, to="r1")
    table.deliver(Stamped)
    force_gap_agreement(table)
    table.deliver(GapCommit, to="r3")
    assert [m.number for m in state(table, "r3").log][3:] == [2, 1]
    table.crash("r1")
    table.take()
    for _ in range(2):  # the first one would be for r2 to lead
        table.fire("r3", "leader")
        table.settle(cut=apart("r2"))
    assert state(table, "r3").leads()
    table.run(1)
    assert table.decided_by["r2"] == table.decided_by["r3"] == 5


def test_a_raised_place_is_lowered_again_in_a_view_with_a_lower_floor() -> None:
    """Clocks go back where sessions begin. r3 gets "a" in a view that began behind "lost"."""
    table = group()
    now = table.time_ns

    def begin_session(sequencer: str, clock: int) -> None:
        table.time_ns = clock
        table.restart(sequencer)
        table.settle(cut=lambda source, to: source == "r3")

    stamp(table, "s2", "lost")
    table.deliver(Stamped, to="r2")
    table.take(Stamped)
    force_gap_agreement(table)
    table.take(GapCommit, to="r2")
    table.settle()
    begin_session("s1", now - 3)
    table.fire("r1", "sync")
    table.settle()
    stamp(table, "s1", "a")
    table.deliver(Stamped, to="r3")
    late = table.take(Stamped)
    begin_session("s2", now - 2)
    assert state(table, "r3").view.sessions == state(table, "r1").view.sessions
    stamp(table, "s2", "b")
    table.time_ns = now
    table.deliver(Stamped, to="r3")
    flush(table, "s2")
    for wire in late:
        table.hand(wire)
    table.run(0.5)
    assert bodies(table, "r3") == bodies(table, "r1")
    assert len(set(table.decided_by.values()) - {0}) == 1


def test_a_new_leader_with_a_snapshot_has_each_message_once() -> None:
    """r2 has got nothing else. The log of r4 begins earlier: it has not heard what is synced."""
    table = Table(Hydra(snapshot_every=5, lag_max=0, sync_every=5), 5, 1)
    leader, follower = state(table, "r1"), state(table, "r2")
    while leader.log.last_index < 10:
        table.ask(Put("x", "a"))
        table.run(0.005, cut=apart("r2"))
    table.fire("r1", "sync")
    table.settle(cut=apart("r1", "r2"))
    table.fire("r2", "drop")
    table.settle(cut=apart("r1", "r2"))
    assert (follower.synced, len(follower.log)) == (10, 0)
    while leader.log.last_index < 15:
        table.ask(Put("x", "b"))
        table.run(0.005, cut=lambda *ends: "r2" in ends or ends == ("r1", "r4"))
    assert [state(table, r).synced for r in ("r1", "r2", "r3", "r4")] == [15, 10, 10, 5]
    table.crash("r1")
    table.take()
    table.fire("r2", "leader")
    table.settle(cut=apart("r5"))
    assert [m.number for m in follower.log] == [11, 12, 13, 14, 15]
    table.run(0.3)


def test_a_snapshot_ends_before_another_message_than_the_slot_tells() -> None:
    """It covers a no-op for "lost"; r3 has "other" in that slot, and "lost" in the next one."""
    table = group(snapshot_every=1, lag_max=0)
    other = stamp(table, "s1", "other")
    stamp(table, "s2", "lost")
    table.take(Stamped, source="s2", to="r1")
    table.deliver(Stamped)
    force_gap_agreement(table)
    table.fire("r1", "sync")
    table.settle(cut=apart("r3"))
    assert [len(state(table, r).log) for r in ("r1", "r3")] == [1, 2]
    table.fire("r1", "sync")
    table.deliver(SyncPrepare, to="r3")
    table.take()
    table.fire("r3", "drop")
    table.settle()
    assert state(table, "r3").synced == 3
    assert [m.command for m in state(table, "r3").log] == [other]
    table.run(0.3)


def test_a_sequencer_that_fails_is_left_out_and_comes_back_in_another_session() -> None:
    table = group()
    table.crash("s2")
    assert table.write("b") is None
    node: Any = table.nodes["r1"]
    assert node.view.sessions == (0, 1)
    table.start("s2", "restart")
    table.run(0.3)
    assert node.view.sessions[1] > 1
    assert node.view.sessions[1] % 2 == 0


def test_a_sequencer_that_was_only_slow_is_told_to_begin_another_session() -> None:
    table = group()

    def cut(source: str, to: str) -> bool:
        return "s2" in (source, to)

    table.ask(Put("x", "b"))
    table.run(0.5, cut=cut)
    assert table.saw("sequencer_left_out")
    flush(table, "s2")
    assert table.find(EndSession, to="s2")
    table.run(0.3)
    node: Any = table.nodes["r2"]
    assert node.view.sessions == (0, 2)
    assert table.read() == "b"


def test_clients_avoid_a_sequencer_for_as_long_as_it_is_left_out() -> None:
    def asked() -> str:
        table.ask(Put("x", 2))
        return table.find(Request)[0][1]

    table = group()
    assert asked() == "s1"
    table.run(0.5, cut=apart("s1"))
    assert asked() == "s2"
    table.run(0.2)  # it has long been silent, and only the leader contacts it
    table.write(3)
    assert asked() == "s1"
