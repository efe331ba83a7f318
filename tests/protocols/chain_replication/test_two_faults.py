"""One of five replicas comes and goes, while the link between two others stays cut."""

import pytest

from concur import Simulation
from concur.faults.catalogue import Ailment, Lasting
from concur.faults.schedule import Schedule
from tests.protocols.chain_replication.test_paper import chain, started, suspect
from tests.protocols.harness import apart


def simulate(protocol: str, *faults: Lasting) -> Simulation:
    simulation = Simulation(protocol, replicas=5, clients=3, seed=0, check_every=0)
    workload = "uniform:keys=5,reads=0.5,updates=0.5,think_s=0.3"
    return simulation.run(workload, faults=Schedule(faults, 1), seconds=20)


@pytest.mark.parametrize("protocol", ["chain-replication", "craq"])
@pytest.mark.parametrize(
    ("kind", "host", "gap_s", "link"),
    [("crash-looping", "r1", 1.5, ("r5", "r4")), ("flapping", "r3", 0.7, ("r1", "r2"))],
)
def test_repeated_reconfiguration_does_not_hide_a_cut_link(
    protocol: str, kind: Ailment, host: str, gap_s: float, link: tuple[str, str]
) -> None:
    sick = Lasting(at_s=1, host=host, kind=kind, for_s=0.7, gap_s=gap_s)
    cut = Lasting(at_s=1, host=link[0], kind="cut-link", peer=link[1])
    assert simulate(protocol, sick, cut).violations_ == ()


def test_a_replica_that_crashes_during_each_probation_never_joins() -> None:
    sick = Lasting(at_s=1, host="r3", kind="crash-looping", for_s=2, gap_s=0.7)
    coverage = simulate("chain-replication", sick).coverage_
    assert (coverage["middle_removed"], coverage.get("chain_extended", 0)) == (1, 0)


def test_removing_one_replica_does_not_bring_back_another() -> None:
    table = started(5)
    table.run(2.0, cut=apart("r5", "m5"))
    assert chain(table, "r1") == "r1 r2 r3 r4"
    suspect(table, "m1", "r3")
    table.settle()
    assert chain(table, "r1") == "r1 r2 r4"


def test_a_spare_that_the_majority_does_not_need_joins_by_itself() -> None:
    table = started(5, chain_length=4)
    table.run(3.0, cut=apart("r3", "m3"))
    assert chain(table, "r1") == "r1 r2 r4 r5"
