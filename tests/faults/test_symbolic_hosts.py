"""Faults of clocks and clients on the hosts `leader` and `follower-N`."""

import pytest

from concur import Simulation
from concur.errors import BadInput
from concur.faults import ClientCrash, ClockDrift, ClockJump, ClockSkew, Schedule


def run(fault) -> Simulation:
    return Simulation("raft", clients=1).run(faults=Schedule((fault,), 0.05), seconds=0.1)


@pytest.mark.parametrize("kind", [ClockSkew, ClockDrift, ClockJump])
@pytest.mark.parametrize("host", ["leader", "follower-1"])
def test_a_clock_fault_resolves_its_host(kind, host) -> None:
    assert run(kind(host, 1, at_s=0.01)).coverage_[f"fault: {kind.__name__}"] == 1


def test_the_leader_is_no_client() -> None:
    with pytest.raises(BadInput, match="no host 'leader'"):
        run(ClientCrash("leader", at_s=0.01))
