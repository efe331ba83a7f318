"""A snapshot transfer ends in time when its source is far away, or has crashed."""

import pytest

from concur.faults.catalogue import Crash
from concur.faults.schedule import Schedule
from concur.parts.transfer import TIMEOUTS_MAX, FetchSnapshot, SnapshotChunk
from concur.protocols.multi_paxos import MultiPaxos
from concur.protocols.raft import Raft
from concur.protocols.viewstamped_replication import ViewstampedReplicationOnDisk
from concur.simulate.simulation import Simulation
from tests.parts.transfers import lagging, step_through


@pytest.mark.parametrize("kind", [Raft, MultiPaxos, ViewstampedReplicationOnDisk])
def test_a_transfer_ends_when_a_round_trip_takes_many_client_retries(kind):
    protocol = kind(retry_s=0.02, snapshot_every=2, lag_max=0, chunk_bytes_max=32)
    faults = Schedule((Crash(at_s=0.0, host="r3"),), 3.0)
    run = Simulation(protocol, clients=1, spares=2 if kind.tags.membership else 0, network="wan-3")
    run.run("mixed:think_s=0.5", faults=faults, seconds=8.0)
    assert run.violations_ == ()
    leader, lagged = (run.world_.places[name].node.executed for name in ("r1", "r3"))
    assert lagged >= leader - 1 > 5, "only the last commit may not have reached it"


def test_a_replica_that_offers_a_snapshot_replaces_a_silent_source():
    table = lagging()
    (offer,) = table.take(SnapshotChunk)
    table.hand(offer)
    table.take(FetchSnapshot)
    table.crash("r1")
    other = ("r2", *offer[1:])
    table.hand(other)
    assert not table.take(FetchSnapshot, to="r2"), "the first source still has time to answer"
    for _ in range(TIMEOUTS_MAX):
        table.fire("r3", "transfer")
    table.hand(other)
    (request,) = table.take(FetchSnapshot, to="r2")
    table.hand(request)
    step_through(table)
    assert table.saw("snapshot_installed", "r3")
