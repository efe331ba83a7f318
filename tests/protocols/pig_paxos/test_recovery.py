"""PigPaxos routes around failed relays, and recovers as Multi-Paxos does."""

import pytest

from concur.machines.kv import Put
from concur.protocols.pig_paxos import PigPaxos
from concur.protocols.pig_paxos.messages import Relay
from concur.simulate.campaign import campaign
from tests.protocols.harness import Table
from tests.scale import scaled

HEARTBEAT_S = PigPaxos().heartbeat_s


def cluster(replicas: int, groups: int | None = None) -> Table:
    table = Table(PigPaxos(relay_groups=groups, pre_vote=False), replicas)
    table.run(0)
    table.write("first")
    table.run(0.3)
    return table


def bypassed(table: Table, leader: str = "r1") -> tuple[str, ...]:
    return tuple(table.nodes[leader].state()["bypassed"])


def completes_without_a_timeout(table: Table, writes: int) -> bool:
    for value in range(writes):
        op = table.ask(Put("x", value))
        table.settle()
        if ("c1", op) not in table.answers:
            return False
    return True


@pytest.mark.parametrize("replicas", [4, 5, 8, 9])
def test_with_two_groups_one_crash_delays_nothing(replicas: int) -> None:
    for victim in ("r2", "r3"):
        table = cluster(replicas)
        table.crash(victim)
        assert completes_without_a_timeout(table, replicas)


def test_a_crashed_relay_delays_a_command_by_at_most_two_heartbeats() -> None:
    table = cluster(5, groups=1)
    op = table.ask(Put("x", 1))
    table.deliver()
    ((_, relay, _),) = table.find(Relay)
    table.crash(relay)
    table.settle()
    assert ("c1", op) not in table.answers
    table.run(2 * HEARTBEAT_S)
    assert ("c1", op) in table.answers


@pytest.mark.parametrize("victim", ["r2", "r3", "r4", "r5"])
def test_a_crashed_follower_is_no_relay_until_it_returns(victim: str) -> None:
    table = cluster(5, groups=1)
    table.crash(victim)
    table.run(3 * HEARTBEAT_S)
    assert bypassed(table) == (victim,)
    assert completes_without_a_timeout(table, 4)
    table.restart(victim)
    table.run(3 * HEARTBEAT_S)
    assert bypassed(table) == ()
    assert table.decided_by[victim] == table.decided_by["r1"]


def test_followers_that_reach_only_the_leader_keep_it_and_commit() -> None:
    table = cluster(7)
    op = table.ask(Put("x", 1))
    table.run(3, cut=lambda source, to: "r1" not in (source, to))
    assert ("c1", op) in table.answers
    assert len(table.saw("campaign")) == 1


def test_a_new_leader_does_not_relay_through_the_old_one() -> None:
    table = cluster(5, groups=1)
    table.crash("r1")
    table.fire("r3", "election")
    table.settle()
    assert bypassed(table, "r3") == ("r1",)
    assert table.read() == "first"


def test_a_wiped_replica_rejoins_and_relays_again() -> None:
    table = cluster(5)
    table.wipe("r2")
    table.run(2)
    assert table.saw("recovered", "r2")
    assert bypassed(table) == ()
    table.crash("r3")
    table.crash("r5")
    assert completes_without_a_timeout(table, 2)


@pytest.mark.parametrize(("replicas", "groups"), [(5, 1), (7, 2)])
def test_seeds_with_every_kind_of_fault_break_nothing(replicas: int, groups: int) -> None:
    seeds = scaled(2, 12)
    found = campaign(
        PigPaxos(relay_groups=groups, snapshot_every=100),
        range(seeds),
        replicas=replicas,
        faults="all",
        workload="mixed:think_s=0.05",
        seconds=10,
        commands_min=200,
    )
    assert (found.violations, found.too_short, found.unknown) == ((), (), ())
    assert found.runs == seeds
    assert found.coverage["bypassed"] >= seeds
    assert found.coverage["relay_timeout"] >= seeds
