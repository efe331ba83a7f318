"""A cluster that never answers again after its faults have healed violates liveness."""

import pytest

from concur import CRAQ, MultiPaxos, Simulation
from concur.errors import BadInput
from concur.faults import Lasting, Schedule
from concur.parts.client import Request
from concur.protocols.craq import CRAQReplica
from concur.simulate.liveness import PROPERTY
from tests.scale import scaled
from tests.simulate.dead import Dead


@pytest.mark.parametrize("seed", range(scaled(1, 5)))
def test_a_cluster_without_a_leader_after_healing_is_a_violation(seed: int) -> None:
    options = {"replicas": 3, "clients": scaled(2, 10), "seed": seed}
    seconds = scaled(4, 10)
    run = Simulation(Dead(), **options).run(faults="leader-crash", seconds=seconds)
    assert [v.property for v in run.violations_] == ["every_command_completes_after_healing"]
    healthy = Simulation(MultiPaxos(), **options).run(faults="leader-crash", seconds=seconds)
    assert healthy.violations_ == ()


@pytest.mark.parametrize("protocol", [MultiPaxos(), Dead()])
def test_a_bound_of_zero_disables_the_check(protocol: MultiPaxos) -> None:
    run = Simulation(protocol, clients=2, liveness_s=0).run(faults="leader-crash", seconds=1)
    assert run.violations_ == ()


@pytest.mark.parametrize("bound", [-1, "15", None, float("inf"), float("nan")])
def test_an_invalid_bound_is_refused(bound: float) -> None:
    with pytest.raises(BadInput, match=r"liveness_s: .*, expected a number from 0"):
        Simulation("raft", liveness_s=bound).run(seconds=0.1)


def test_every_client_is_served_once_more_after_a_late_healing() -> None:
    run = Simulation(MultiPaxos(), replicas=3, clients=4, seed=1).run(
        "ycsb-a:think_s=0.5", faults="partition", seconds=4
    )
    heal = run.schedule_.heal_at_s
    asked = {o.process for o in run.history_.operations() if o.call_ns >= heal * 1e9}
    assert len(asked) >= 4


def run_serial_chain(replica: type[CRAQReplica], network: str = "wan-3") -> Simulation:
    """Run ten writers on a chain that has two slow disks, and takes one command at a time."""
    kind = type("Serial", (CRAQ,), {"replica": replica})
    protocol = kind(batch_max=1, pipeline_max=1, election_timeout_s=(2, 4), heartbeat_s=0.5)
    factor = 1200 if network == "wan-3" else 2
    slow = tuple(
        Lasting(at_s=0.001, host=r, kind="lasting-slow-disk", factor=factor) for r in ("r2", "r6")
    )
    return Simulation(protocol, replicas=6, clients=10, network=network, check_every=0).run(
        "uniform:keys=1,reads=0,updates=1,think_s=0.5", faults=Schedule(slow, 0.001), seconds=9
    )


def test_a_write_may_time_out_behind_others_in_a_narrow_pipeline() -> None:
    run = run_serial_chain(CRAQReplica)
    assert run.violations_ == ()
    assert run.coverage_["timeouts behind a narrow pipeline"] > 0


def test_a_narrow_pipeline_does_not_excuse_a_chain_that_stops() -> None:
    class Stops(CRAQReplica):
        def has_room(self) -> bool:
            return self.committed < 13 and super().has_room()

    run = run_serial_chain(Stops)
    assert run.coverage_["timeouts behind a narrow pipeline"] > 0
    assert [v.property for v in run.violations_] == [PROPERTY]


def test_a_narrow_pipeline_with_time_to_spare_does_not_excuse_a_lost_write() -> None:
    class LosesOne(CRAQReplica):
        def admit(self, source: str, m: Request) -> None:
            if (source, m.command.seq) != ("c3", 3):
                super().admit(source, m)

    run = run_serial_chain(LosesOne, "lan")
    assert [(v.property, v.node) for v in run.violations_] == [(PROPERTY, "c3")]
