"""Pre-votes in the Paxos family, at both feature levels and while the level rises."""

import pytest
from msgspec.structs import replace

from concur import Raft, Simulation
from concur.faults.catalogue import Crash, SlowDisk
from concur.faults.schedule import Schedule
from concur.features import ANNOUNCED, COLLECTIONS
from concur.parts.pre_vote import PreVoteGrant, PreVoteRequest
from concur.protocols import as_protocol
from tests.protocols.harness import Table

family = pytest.mark.parametrize(
    "name", ["multi-paxos", "fast-paxos", "pig-paxos", "compartmentalized-paxos"]
)


class Cluster(Table):
    """A cluster with a leader, which records who sent a message of the pre-vote."""

    def __init__(self, name: str, level: int) -> None:
        self.pre_voters: set[str] = set()
        super().__init__(as_protocol(name), 3)
        self.leader, *_, self.rival = self.config.role("leader") or self.config.members
        self.set_level(level, *self.nodes)
        self.run(0)
        self.write("first")
        self.run(0.3)

    def set_level(self, level: int, *nodes: str) -> None:
        for node in nodes:
            self.nodes[node].config = replace(self.config, feature_level=level)

    def put(self, *wire: object) -> None:
        if isinstance(wire[2], PreVoteRequest | PreVoteGrant):
            self.pre_voters.add(wire[0])
        super().put(*wire)

    def deafen_rival(self, seconds: float) -> None:
        self.run(seconds, cut=lambda source, to: to == self.rival and source != to)


@family
def test_a_server_that_times_out_alone_starts_no_ballot(name: str) -> None:
    table = Cluster(name, ANNOUNCED)
    table.fire(table.rival, "election")
    table.settle()
    table.deafen_rival(5)
    assert table.pre_voters == {table.rival}
    assert table.saw("leader") == table.saw("leader", table.leader)
    assert not table.saw("campaign", table.rival)


@family
def test_below_the_level_a_server_campaigns_directly(name: str) -> None:
    table = Cluster(name, COLLECTIONS)
    table.fire(table.rival, "election")
    table.settle()
    assert table.saw("leader", table.rival)
    assert not table.pre_voters


@pytest.mark.parametrize("name", ["multi-paxos", "fast-paxos", "pig-paxos"])
def test_below_the_level_a_deaf_server_deposes_leaders_but_others_follow(name: str) -> None:
    table = Cluster(name, COLLECTIONS)
    table.deafen_rival(10)
    assert len(table.saw("leader")) > 2
    assert not table.pre_voters


@pytest.mark.parametrize("name", ["multi-paxos", "fast-paxos", "pig-paxos"])
@pytest.mark.parametrize("risen", [("r2",), ("r3",), ("r2", "r3")], ids="+".join)
def test_a_leader_is_elected_while_the_level_rises(name: str, risen: tuple[str, ...]) -> None:
    table = Cluster(name, COLLECTIONS)
    table.set_level(ANNOUNCED, *risen)
    table.crash("r1")
    table.write("second")
    assert table.read() == "second"
    assert table.pre_voters <= set(risen)


def test_a_separate_proposer_is_elected_once_the_acceptors_know_the_level() -> None:
    table = Cluster("compartmentalized-paxos", COLLECTIONS)
    table.set_level(ANNOUNCED, table.rival)
    table.crash(table.leader)
    table.run(2)
    assert table.pre_voters == {table.rival}
    table.set_level(ANNOUNCED, *table.nodes)
    table.write("second")
    assert table.saw("leader", table.rival)


@family
def test_a_pre_vote_is_abandoned_when_the_level_falls(name: str) -> None:
    table = Cluster(name, ANNOUNCED)
    table.crash(table.leader)
    table.fire(table.rival, "election")
    assert table.take(PreVoteRequest)
    table.set_level(COLLECTIONS, *table.nodes)
    table.write("second")
    assert table.pre_voters == {table.rival}


@pytest.mark.parametrize("seed", range(3))
def test_raft_widens_a_range_of_timeouts_that_keeps_splitting_the_votes(seed: int) -> None:
    """A vote takes a sync of 0.2 s, and the timeouts differ by 0.1 s at most."""
    slow = tuple(SlowDisk(at_s=1, host=f"r{i}", factor=2000) for i in range(1, 6))
    faults = Schedule((*slow, Crash(at_s=2, host="leader")), heal_at_s=20)
    run = Simulation(Raft(election_timeout_s=(0.5, 0.6)), replicas=5, clients=1, seed=seed).run(
        "uniform:think_s=0.5", faults=faults, seconds=20
    )
    assert any(o.type == "ok" and 3e9 < o.return_ns < 15e9 for o in run.history_.operations())
