"""A leader's link flaps in step with `resend_s`, while enough heartbeats pass to keep it leader."""

import pytest

from concur import Simulation
from concur.faults import Lasting, Schedule
from concur.protocols import as_protocol
from concur.simulate import Network
from tests.scale import scaled

PROTOCOLS = (
    "zab", "multi-paxos", "pig-paxos", "fast-paxos", "viewstamped-replication",
    "viewstamped-replication-on-disk", "jit-paxos", "nopaxos", "craq",
    "virtual-log:loglet=native-loglet",
)  # fmt: skip


@pytest.mark.parametrize("seed", range(scaled(1, 10)))
@pytest.mark.parametrize("name", PROTOCOLS)
def test_a_lost_write_is_repaired_in_every_phase_of_the_flapping(name: str, seed: int) -> None:
    protocol = as_protocol(name).set_params(
        heartbeat_s=0.033, election_timeout_s=(0.1, 0.2), resend_s=0.1, retry_s=0.2
    )
    for at_s in (0.3, 0.305, 0.31, 0.315):
        fault = Lasting(at_s=at_s, host="leader", kind="flapping", for_s=0.01, gap_s=0.01)
        run = Simulation(protocol, replicas=3, clients=1, seed=seed, check_every=0).run(
            "uniform:keys=1,reads=0,updates=1,think_s=0.02",
            faults=Schedule((fault,), at_s),
            seconds=1.5,
        )
        assert run.violations_ == ()


@pytest.mark.parametrize("seed", range(4))
def test_raft_repairs_a_loss_although_every_acknowledgement_arrives_in_a_gap(seed: int) -> None:
    # The round trip is one and a half periods of the flapping.
    net = Network(name="far", regions=("far",), one_way_ns=((15_000_000,),), jitter=0.0)
    protocol = as_protocol("raft").set_params(heartbeat_s=0.033, election_timeout_s=(0.5, 1.0))
    fault = Lasting(at_s=1, host="leader", kind="flapping", for_s=0.01, gap_s=0.01)
    run = Simulation(protocol, replicas=3, clients=1, network=net, seed=seed, check_every=0).run(
        "uniform:keys=1,reads=0,updates=1,think_s=0.013", faults=Schedule((fault,), 1), seconds=4
    )
    assert run.violations_ == ()
