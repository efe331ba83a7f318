"""One test for each claim of the paper and of the overview in the package."""

from typing import Any

import pytest

from concur.effects import Definite, Indefinite
from concur.errors import BadInput
from concur.machines.kv import Append, Get, Put
from concur.parts import ordered
from concur.parts.client import Overloaded, Request
from concur.parts.ordered import Stamped, no_op
from concur.protocols.nopaxos import NOPaxos
from concur.protocols.nopaxos.messages import (
    GapCommit,
    GapCommitReply,
    RequestReply,
    SlotLookup,
    StartView,
    SyncPrepare,
    SyncReply,
    View,
    ViewChange,
    ViewChangeRequest,
)
from tests.protocols.harness import Table


def group(replicas: int = 3, clients: int = 1, **params: Any) -> Table:
    """A group in its first view, led by r1, and clients with sessions."""
    table = Table(NOPaxos(**params), replicas, clients)
    for client in range(1, clients + 1):
        table.write("first", client=f"c{client}")
    table.run(0.2)
    table.wires.clear()
    return table


def state(table: Table, node: str) -> Any:
    return table.nodes[node]


def stamped(table: Table, value: str, client: str = "c1") -> int:
    """A command on its way from the sequencer to all replicas."""
    op = table.ask(Put("x", value), client)
    table.deliver(Request)
    return op


def completed(table: Table, op: int, client: str = "c1") -> bool:
    return (client, op) in table.answers


# --- normal operation -----------------------------------------------------------------------------


@pytest.mark.parametrize("replicas", [3, 5, 9])
def test_a_command_takes_one_round_trip_and_each_replica_two_messages(replicas: int) -> None:
    table = group(replicas)
    op = table.ask(Put("x", 2))
    counts = []
    while table.wires:
        counts.append((type(table.wires[0][2]).__name__, table.deliver()))
    assert counts == [("Request", 1), ("Stamped", replicas), ("RequestReply", replicas)]
    assert completed(table, op)


def test_a_quorum_with_the_leader_commits_and_none_without_it() -> None:
    table = group(5)
    op = stamped(table, "b")
    table.deliver(Stamped)
    for follower in ("r2", "r3", "r4", "r5"):
        table.deliver(RequestReply, source=follower)
    assert not completed(table, op)
    table.deliver(RequestReply, source="r1")
    assert completed(table, op)


def test_the_leader_alone_commits_nothing() -> None:
    table = group()
    op = stamped(table, "b")
    table.deliver(Stamped)
    table.deliver(RequestReply, source="r1")
    assert not completed(table, op)
    table.deliver(RequestReply, source="r3")
    assert completed(table, op)


@pytest.mark.parametrize("other", ["view", "slot", "unknown peer"])
def test_only_replies_for_the_same_slot_of_the_same_view_count(other: str) -> None:
    table = group()
    op = stamped(table, "b")
    table.deliver(Stamped)
    table.deliver(RequestReply, source="r1")
    ((_, _, reply),) = table.take(RequestReply, source="r2")
    table.take(RequestReply)
    view = View(3, (0,)) if other == "view" else reply.view
    slot = reply.slot + (other == "slot")
    forged = RequestReply(reply.session, reply.seq, view, slot, None, 0, reply.reborn)
    table.put("r9" if other == "unknown peer" else "r2", "c1", forged)
    table.deliver(RequestReply)
    assert not completed(table, op)


def test_a_command_that_is_sent_twice_is_executed_once() -> None:
    table = group()
    op = table.ask(Append("x", "b"))
    (request,) = table.find(Request)
    table.wires.append(request)
    table.settle()
    table.run(0.2)
    assert completed(table, op)
    assert table.read() == "firstb"
    assert state(table, "r2").log.last_index == 5  # opened, first, twice, read


def test_followers_execute_what_is_synchronized_and_no_more() -> None:
    table = group()
    stamped(table, "b")
    table.settle()
    assert (state(table, "r1").executed, state(table, "r2").executed) == (3, 2)
    table.fire("r1", "sync")
    table.settle()
    table.fire("r1", "sync")
    table.settle()
    assert state(table, "r2").executed == 3


# --- gap agreement --------------------------------------------------------------------------------


def dropped(table: Table, at: tuple[str, ...]) -> None:
    """One command gets lost on the way to these replicas; another follows."""
    stamped(table, "lost")
    for replica in at:
        table.take(Stamped, to=replica)
    table.deliver(Stamped)
    stamped(table, "next", "c2")
    table.deliver(Stamped)


def test_a_leader_asks_for_what_it_missed_before_it_gives_it_up() -> None:
    table = group(clients=2)
    dropped(table, ("r1",))
    table.fire("r1", "drop")
    assert table.find(SlotLookup, source="r1")
    table.settle()
    assert not table.saw("gap_agreement")
    assert state(table, "r1").log.last_index == 6


def test_a_leader_replies_for_what_follows_a_gap_when_a_quorum_has_the_no_op() -> None:
    table = group(5, clients=2)
    dropped(table, ("r1", "r2", "r3", "r4", "r5"))
    table.take(RequestReply)
    table.fire("r1", "drop")
    table.settle()
    table.fire("r1", "drop")
    table.deliver(GapCommit)
    table.take(RequestReply)
    table.deliver(GapCommitReply, source="r2")
    assert not table.find(RequestReply, source="r1")
    table.deliver(GapCommitReply, source="r3")
    assert table.find(RequestReply, source="r1")


def test_in_a_view_change_a_no_op_beats_a_message() -> None:
    table = group(clients=2)
    stamped(table, "lost")
    table.deliver(Stamped, to="r3")
    table.take(Stamped)
    node = state(table, "r2")
    for number, entry in ((1, no_op(0, 0, 5)),):
        assert node.log.last_index + number == 5
        table.put("r1", "r2", GapCommit(View(0, (0,)), 5, (entry,)))
    table.deliver(GapCommit)
    table.fire("r2", "leader")
    table.take(to="r1")
    table.settle(cut=lambda source, to: "r1" in (source, to))
    assert state(table, "r2").leads()
    assert [state(table, r).log[5].client for r in ("r2", "r3")] == ["", ""]


def test_a_leader_finds_a_message_that_waits_for_others_at_a_follower() -> None:
    table = group(clients=3)
    for client, receivers in (("c1", ["r1"]), ("c2", ["r2"]), ("c3", ["r1", "r2"])):
        stamped(table, client, client)
        for replica in receivers:
            table.deliver(Stamped, to=replica)
        table.take(Stamped)
    assert [state(table, r).log.last_index for r in ("r1", "r2")] == [7, 6]
    table.fire("r1", "drop")
    table.settle()
    table.run(0.1)
    assert not table.saw("gap_agreement")
    assert [m.client for m in state(table, "r1").log][-3:] == ["c1", "c2", "c3"]


def test_a_new_leader_looks_up_a_missing_message_before_it_uses_a_no_op() -> None:
    table = group(clients=2)
    stamped(table, "a")
    (late,) = table.take(Stamped, to="r3")
    table.take(Stamped)
    stamped(table, "b", "c2")
    table.deliver(Stamped, to="r2")
    table.take()
    table.crash("r1")
    for _ in range(3):
        table.fire("r2", "drop")
    table.fire("r2", "leader")
    table.settle()
    assert state(table, "r2").leads()
    table.hand(late)
    table.fire("r2", "drop")
    table.settle()
    assert [m.client for m in state(table, "r2").log][-2:] == ["c1", "c2"]


def test_a_no_op_does_not_outlive_its_view_where_it_had_no_place_yet() -> None:
    """r1 gives up "b" and crashes. r3, which lacks "a", has heard of it; r2 gets "b" after all."""
    table = group(clients=3)
    stamped(table, "a")
    table.take(Stamped, to="r3")
    table.deliver(Stamped)
    stamped(table, "b", "c2")
    (late,) = table.take(Stamped, to="r2")
    table.take(Stamped)
    stamped(table, "c", "c3")
    table.deliver(Stamped, to="r1")
    table.take(Stamped)
    for _ in range(2):
        table.fire("r1", "drop")
        table.take(SlotLookup)
    table.deliver(GapCommit, to="r3")
    table.crash("r1")
    table.take()
    table.fire("r2", "leader")
    table.settle()
    table.hand(late)
    table.run(0.2)
    assert state(table, "r3").synced >= 8
    assert [state(table, r).log[8].client for r in ("r2", "r3")] == ["c2", "c2"]


# --- sessions and views ---------------------------------------------------------------------------


def test_messages_of_a_later_session_end_the_view_and_keep_the_leader() -> None:
    table = group()
    table.restart("s1")
    assert table.write("b") is None
    assert state(table, "r1").view == View(0, (2,))
    assert state(table, "r1").leads()


def test_replicas_that_left_for_different_views_meet_in_one_that_follows_both() -> None:
    table = group()
    table.restart("s1")
    stamped(table, "b")
    table.deliver(Stamped, to="r3")  # to session 2
    table.take(Stamped)
    table.fire("r2", "leader")  # to leader 1
    table.settle()
    assert {state(table, r).view for r in ("r1", "r2", "r3")} == {View(1, (2,))}


def test_a_start_view_of_the_same_view_does_not_shorten_a_log() -> None:
    table = group()
    table.fire("r2", "leader")
    table.deliver(ViewChangeRequest)
    table.deliver(ViewChange)
    late = table.find(StartView, to="r3")[0]
    table.settle()
    table.write("b")
    last = state(table, "r3").log.last_index
    table.hand(late)
    assert state(table, "r3").log.last_index == last


def test_a_message_that_came_before_the_view_is_not_lost() -> None:
    table = group()
    table.restart("s1")
    op = stamped(table, "b")
    table.settle()
    assert completed(table, op)
    assert state(table, "r1").log.last_index == 3


def test_the_status_names_the_leader_of_a_started_view_only() -> None:
    table = group()
    r1, r2 = state(table, "r1"), state(table, "r2")
    assert (r1.replica_status().leads, r2.replica_status().leader) == (True, "r1")
    table.fire("r2", "leader")
    assert (r2.replica_status().leads, r2.replica_status().leader) == (False, "")
    table.settle()
    assert (r2.replica_status().leads, r1.replica_status().leader) == (True, "r2")
    assert r1.replica_status().follows


def test_every_member_may_lead() -> None:
    table = group(5)
    for leader in ("r2", "r3", "r4", "r5", "r1"):
        table.fire(leader, "leader")
        table.settle()
        assert state(table, leader).leads()


# --- limits ---------------------------------------------------------------------------------------


def test_a_full_unsynchronized_log_replies_overloaded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(ordered, "EARLY_MAX", 1)
    table = group(snapshot_every=1, lag_max=0, sync_every=1, log_entries_max=2)
    ops = []
    for value in "abcdef":
        ops.append(table.ask(Put("x", value)))
        table.deliver(Request)
        table.deliver(Stamped)
        table.take(SyncPrepare)
        table.take(SyncReply)
    assert len(state(table, "r1").log) == 2
    assert table.find(Overloaded, source="r1", to="c1")
    table.run(4.0)
    assert all(completed(table, op) for op in ops)


def test_the_message_that_all_wait_for_has_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ordered, "EARLY_MAX", 2)
    table = group(clients=3)
    for client in ("c1", "c2", "c3"):
        stamped(table, client, client)
    first, *later = table.take(Stamped, to="r1")
    for wire in (*later, first):
        table.hand(wire)
    assert [m.client for m in state(table, "r1").log][-2:] == ["c1", "c2"]
    assert table.find(Overloaded, source="r1", to="c3")


def test_a_command_that_no_message_can_carry_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ordered, "COMMAND_BYTES_MAX", 100)
    table = group()
    op = table.ask_and_run(Put("x", "x" * 200))
    assert isinstance(table.answers["c1", op], Indefinite)
    assert table.read() == "first"


def test_without_a_sequencer_clients_give_up_at_their_deadline() -> None:
    table = group(deadline_s=1.0)
    table.crash("s1")
    op = table.ask(Get("x"))
    table.run(2.0)
    assert table.gave_up(op)
    assert not isinstance(table.answers["c1", op], Definite)


def test_parameters_that_cannot_work_are_rejected() -> None:
    for wrong in ({"heartbeat_s": 0.3}, {"log_entries_max": 2000}):
        with pytest.raises(BadInput, match="expected"):
            NOPaxos(**wrong).validate(3)  # type: ignore[arg-type]


def test_a_full_follower_that_missed_a_synchronization_takes_part_in_the_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("concur.protocols.nopaxos.replica.UNSYNCED_BYTES_MAX", 3_000)
    table = group()
    table.write("unheard of")
    table.run(0.06, cut=lambda source, to: {source, to} == {"r1", "r3"})
    table.crash("r2")
    for _ in range(4):
        op = table.ask(Put("x", "v" * 1_000))
        table.settle()
    table.run(1.0)
    assert ("c1", op) in table.answers


def test_a_message_that_waited_behind_one_no_op_does_not_take_the_place_of_another() -> None:
    table = group()
    node: Any = table.nodes["r3"]
    synced, number = node.log.last_index, node.delivered[0]
    for value in range(3):
        table.ask(Put("x", value))
    table.deliver(Request)
    for wire in table.take(Stamped, to="r3")[1:]:
        table.hand(wire)
    no_ops = no_op(0, 0, number + 1), no_op(0, 0, number + 3)
    table.hand(("r1", "r3", SyncPrepare(node.view, synced, synced + 3, no_ops)))
    assert node.matched == synced + 3
    assert node.log.since(synced)[::2] == no_ops
