"""Simulated Honu clusters, and a check of their sessions."""

from concur import Simulation
from concur.histories.weaker import check_consistency
from concur.protocols.honu import Honu
from tests.protocols.harness import KV, Table
from tests.protocols.honu.stores import data


def cluster(kind=Honu, replicas=3, **params):
    """Return replicas that have met. Client cN uses replica rN."""
    table = Table(kind(**{"routing": "numbered"} | params), replicas, clients=replicas)
    table.run(3)
    return table


def stored(table):
    return [data(table.nodes[name].records) for name in table.config.members if name in table.nodes]


def reads_its_writes(kind=Honu, **params):
    run = Simulation(kind(routing="rotating", **params), clients=2, network="wan-3", seed=1)
    run.run("uniform:keys=4,think_s=0.001", seconds=6)
    assert run.violations_ == ()
    assert len(run.history_) > 30
    return check_consistency(run.history_, KV, "read-your-writes").valid
