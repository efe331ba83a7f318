"""One test per claim of "Fast Paxos" and of the package's documentation."""

from itertools import combinations, product
from math import ceil

import pytest

from concur.machines.kv import Get, Put
from concur.parts.client import Overloaded, Read, Reply, Request
from concur.protocols.fast_paxos import FastPaxos
from concur.protocols.fast_paxos.messages import AnyValue, FastVote
from concur.protocols.fast_paxos.tally import fast_round, most_voted
from concur.protocols.multi_paxos.messages import Accept, Accepted, Learn, LearnRequest, Prepare
from concur.simulate.campaign import campaign
from tests.protocols.harness import KV, Table, apart
from tests.scale import scaled

ALL = ("r1", "r2", "r3", "r4", "r5")


def cluster(replicas: int = 5, clients: int = 2, **params) -> Table:
    """Return a cluster in a fast round of r1, whose clients have their sessions."""
    params.setdefault("pre_vote", False)  # so that firing a timer starts a ballot
    table = Table(FastPaxos(**params), replicas, clients)
    table.run(0)
    for client in table.config.role("client"):
        table.write(0, client=client)
    table.observed.clear()
    return table


def reach(table: Table, client: str, *acceptors: str) -> None:
    for acceptor in acceptors:
        table.deliver(Request, client, acceptor)


def delays_until_executed(table: Table, commands: int) -> int:
    """Deliver all messages in lockstep until every replica has executed `commands` more."""
    replicas = [table.nodes[member] for member in table.config.members]
    goal, delays = replicas[0].executed + commands, 0
    while any(replica.executed < goal for replica in replicas):
        assert table.deliver()
        delays += 1
    return delays


@pytest.mark.parametrize("n", range(1, 30))
def test_a_fast_quorum_is_three_quarters_rounded_up(n):
    assert FastPaxos().fast_quorum(n) == ceil(3 * n / 4)


def test_flexible_quorums_keep_both_intersections():
    for n in range(1, 10):
        for phase1 in range(1, n + 1):
            fast = FastPaxos(phase1_quorum=phase1).fast_quorum(n)
            assert fast <= n
            assert 2 * fast + phase1 > 2 * n
            assert fast + (n - phase1 + 1) > n


@pytest.mark.parametrize("n", range(2, 8))
def test_every_majority_shows_the_value_of_a_fast_quorum_most_often(n):
    fast = FastPaxos().fast_quorum(n)
    for others in product("ab", repeat=n - fast):
        for seen in combinations((*others, *"v" * fast), n // 2 + 1):
            assert most_voted(seen) == "v"


def test_no_round_lies_between_a_fast_round_and_its_classic_round():
    table = cluster()
    for member in ALL:
        table.nodes[member].highest_seen = (7, "r1")
    ballots = [table.nodes[member].next_ballot() for member in ALL]
    rounds = sorted([*ballots, *map(fast_round, ballots)])
    assert [rounds.index(b) - rounds.index(fast_round(b)) for b in ballots] == [1] * 5


def test_every_replica_learns_a_command_in_two_message_delays():
    table = cluster()
    table.ask(Put("x", 1))
    assert delays_until_executed(table, 1) == 2
    assert len(table.find(Reply)) == 5


def test_the_fast_path_needs_no_coordinator():
    table = cluster()
    op = table.ask(Put("x", 1))
    table.settle(cut=apart("r1"))
    assert ("c1", op) in table.answers


def test_a_majority_of_fast_votes_chooses_nothing():
    table = cluster()
    op = table.ask(Put("x", 1))
    table.settle(cut=apart("r4", "r5"))
    assert ("c1", op) not in table.answers
    table.run(0.25, cut=apart("r4", "r5"))
    assert ("c1", op) in table.answers
    assert table.saw("fast_round_overdue")


def test_coordinated_recovery_takes_two_more_delays_and_no_phase_1():
    table = cluster()
    table.ask(Put("x", 1), "c1")
    table.ask(Put("x", 2), "c2")
    reach(table, "c2", "r4", "r5")
    reach(table, "c1", *ALL)
    reach(table, "c2", *ALL)
    assert 1 + delays_until_executed(table, 2) == 4
    table.settle()
    assert len(table.saw("collision")) == 2
    assert not table.saw("campaign")
    assert len(table.answers) == table.ops


def test_recovery_proposes_the_value_that_the_fast_round_chose():
    table = cluster()
    table.ask(Put("x", 1), "c1")
    table.ask(Put("x", 2), "c2")
    reach(table, "c1", "r1")
    reach(table, "c2", "r2", "r3", "r4", "r5")
    table.deliver(FastVote, "r2", "r1")
    table.deliver(FastVote, "r3", "r1")
    assert {m.value[0].body for _, _, m in table.find(Accept)} == {KV.encode(Put("x", 2))}


def lose_a_slot(table: Table) -> int:
    """Let c1's command reach only r5, in the slot that c2's command wins."""
    op = table.ask(Put("x", 1), "c1")
    table.ask(Put("y", 2), "c2")
    reach(table, "c1", "r5")
    table.take(Request, "c1")
    reach(table, "c2", *ALL[:4])
    table.take(Request, "c2")
    table.deliver(FastVote, "r5")
    table.settle()
    return op


def test_a_command_that_lost_its_slot_is_proposed_again_without_a_retry():
    table = cluster()
    assert ("c1", lose_a_slot(table)) in table.answers
    assert len(table.saw("proposed_again")) == 1
    assert not table.saw("campaign")


def test_a_command_that_loses_too_often_gets_a_classic_round():
    table = cluster(losses_max=0)
    assert ("c1", lose_a_slot(table)) in table.answers
    assert table.saw("classic_after_contention")
    assert table.saw("classic_command")


@pytest.mark.parametrize("reached", [("r1", "r2", "r3"), ("r5",)], ids=["behind", "ahead"])
def test_acceptors_realign_after_requests_are_lost(reached):
    table = cluster()
    table.ask(Put("x", 1))
    reach(table, "c1", *reached)
    table.take(Request)
    table.settle()
    table.ask(Put("x", 2))
    assert delays_until_executed(table, 1) == 2
    assert not table.saw("collision")


def test_a_read_waits_for_a_write_that_the_coordinator_has_not_seen():
    table = cluster()
    write = table.ask(Put("x", 1), "c1")
    late = table.take(to="r1")
    while table.wires:
        late += table.take(to="r1")
        table.deliver()
    assert ("c1", write) in table.answers
    read = table.ask(Get("x"), "c2")
    assert table.find(Read, to="r1")
    table.settle()
    assert ("c2", read) not in table.answers
    table.wires += late
    table.settle()
    assert table.result(read, "c2") == 1


def test_a_slot_whose_votes_never_reach_the_coordinator_is_found_by_phase_1():
    table = cluster()
    table.ask(Put("x", 1))
    table.settle(cut=apart("r1"))
    assert table.read(client="c2") == 1
    assert table.saw("classic_after_lost_votes")


def test_a_retry_is_executed_once():
    table = cluster()
    table.ask(Put("x", 1))
    copies = table.find(Request)
    table.wires += copies
    table.settle()
    table.write(2, client="c2")
    table.wires += copies
    table.settle()
    assert table.read() == 2
    assert table.nodes["r3"].executed == 6  # two sessions and four writes


def test_the_learners_need_no_timer_to_execute_the_slots_before_a_fast_round():
    table = Table(FastPaxos(), 5)
    table.fire("r1", "election")
    table.ask(Put("x", 1))
    table.settle()
    assert table.saw("classic_command")
    table.ask(Put("x", 2))
    assert delays_until_executed(table, 1) == 2


def test_a_late_request_opens_no_second_session():
    table = Table(FastPaxos(), 5)
    table.run(0)
    table.ask(Put("x", 1))
    late = table.take(Request, to="r5")
    table.settle()
    table.wires += late
    table.settle()
    assert len(table.nodes["r1"].sessions.table) == 1


def test_rounds_are_classic_while_no_fast_quorum_responds():
    table = cluster(3)
    table.crash("r3")
    table.run(2.5)
    assert table.saw("classic_without_fast_quorum")
    op = table.ask(Put("x", 1))
    table.settle()
    assert ("c1", op) in table.answers
    assert table.saw("classic_command")
    table.restart("r3")
    table.run(2)
    table.ask(Put("x", 2))
    assert delays_until_executed(table, 1) == 2


def test_a_new_coordinator_keeps_the_value_that_a_fast_quorum_chose():
    table = cluster()
    table.ask(Put("x", 1), "c1")
    op = table.ask(Put("x", 2), "c2")
    reach(table, "c1", "r2")
    reach(table, "c2", "r1", "r3", "r4", "r5")
    table.deliver(FastVote, to="r5")
    table.deliver(Reply)
    assert ("c2", op) in table.answers
    table.take()
    table.crash("r1")
    table.crash("r5")
    table.fire("r2", "election")
    table.settle()
    assert table.saw("collision_inherited")
    assert table.read(client="c2") == 1  # the loser follows the winner


def test_a_restarted_acceptor_does_not_vote_twice_in_a_slot():
    table = cluster()
    table.ask(Put("x", 1), "c1")
    reach(table, "c1", "r3")
    slot = table.take()[-1][2].slot
    table.restart("r3")
    table.hand(("r3", "r1", LearnRequest(1)))
    table.deliver(Learn)
    table.hand(("r1", "r3", AnyValue(table.nodes["r1"].ballot, 1)))
    table.ask(Put("x", 2), "c2")
    reach(table, "c2", "r3")
    assert {m.slot for _, _, m in table.find(FastVote)} == {slot + 1}


def test_an_acceptor_casts_no_fast_vote_after_promising_a_later_ballot():
    table = cluster()
    table.fire("r2", "election")
    table.deliver(Prepare, to="r3")
    table.ask(Put("x", 1))
    reach(table, "c1", "r3", "r4")
    table.deliver(FastVote)
    assert table.find(FastVote, "r5")
    assert not table.find((FastVote, Accepted), "r3")


def test_a_wiped_acceptor_votes_again_only_in_a_new_ballot():
    table = cluster()
    old = table.nodes["r1"].ballot
    table.wipe("r3")
    table.ask(Put("x", 1))
    table.deliver(Request)
    table.deliver(FastVote)
    assert not table.find(FastVote, "r3")
    table.run(2)
    table.ask(Put("x", 2))
    table.deliver(Request)
    assert min(m.ballot for _, _, m in table.find(FastVote, "r3")) > old


def test_a_full_pipeline_turns_classic_and_a_full_queue_rejects():
    table = cluster(clients=3, pipeline_max=1, queue_max=1)
    for client in ("c1", "c2", "c3"):
        table.ask(Put(client, 1), client)
    table.deliver(Request)
    assert len({m.slot for _, _, m in table.find(FastVote)}) == 1
    assert table.saw("classic_after_contention")
    assert table.find(Overloaded)
    table.run(3)
    assert [table.read(client) for client in ("c1", "c2", "c3")] == [1, 1, 1]


def test_seeds_with_every_kind_of_fault_break_nothing():
    seeds = scaled(2, 12)
    found = campaign(
        FastPaxos(snapshot_every=100),
        range(seeds),
        faults="all",
        workload="mixed:think_s=0.025",
        seconds=10,
        commands_min=500,
    )
    assert (found.violations, found.too_short, found.unknown) == ((), (), ())
    assert found.coverage["fast_command"] >= 100 * seeds
    assert found.coverage["collision"] >= seeds
