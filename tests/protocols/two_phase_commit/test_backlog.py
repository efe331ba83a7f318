"""Slow groups: retries and sweeps add nothing to a backlog, and old transactions are forgotten."""

from concur import Raft, Simulation
from concur.protocols.two_phase_commit import TwoPhaseCommit
from concur.simulate.case import failures

WRITES = "transactions:reads=0,writes=1,think_s=0.1"


def test_retries_and_sweeps_do_not_fill_the_queue_of_a_slow_group():
    raft = Raft(batch_max=1, pipeline_max=1)
    protocol = TwoPhaseCommit(shards=1, retry_s=0.02, history_s=0.5, raft=raft)
    run = Simulation(protocol, clients=3, network="wan-3").run(WRITES, seconds=5)
    assert failures(run) == ()
    assert run.metrics_["commands"] > 20
    assert max(len(run.world_.places[r].node.group.queue) for r in ("r1", "r2", "r3")) <= 1


def test_a_transaction_that_outlasts_the_history_is_no_violation():
    run = Simulation(TwoPhaseCommit(history_s=0.1), clients=3, network="wan-3")
    assert failures(run.run(WRITES, seconds=3)) == ()
    assert run.coverage_["transactions that outlasted history_s"] > 0
