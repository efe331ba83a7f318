"""Protocols stay correct under faults when every entry and read takes several steps."""

from itertools import count

import pytest

from concur.machines import Batch
from concur.machines.lookahead import Lookahead
from concur.simulate import Simulation, hosts
from concur.simulate.costs import Costs, Cpu, Gateway
from tests.scale import scaled

SLICED = [
    "raft", "multi-paxos", "viewstamped-replication", "zab", "chain-replication", "craq",
    "fast-paxos", "pig-paxos", "compartmentalized-paxos", "virtual-log", "jit-paxos",
]  # fmt: skip


@pytest.mark.parametrize("seed", range(scaled(1, 8)))
@pytest.mark.parametrize("name", SLICED)
def test_a_run_in_slices_is_correct_and_repeatable(name, seed, monkeypatch):
    def run():
        clock = count()

        def sliced(machine, execute, charge):
            own = Batch(machine.inner)
            own.lookahead = Lookahead(own, clock.__next__)
            return own, None

        monkeypatch.setattr(hosts, "metered", sliced)
        costs = Costs(server=Cpu(command_ns=1), gateway=Gateway())
        done = Simulation(name, clients=6, costs=costs, seed=seed)
        done.run("uniform:keys=5,think_s=0.05", faults="all", seconds=3)
        assert (done.verdict_.valid, done.violations_) == (True, ())
        return next(clock), repr(done.metrics_)

    first = run()
    assert first[0] > 100
    assert seed or run() == first
