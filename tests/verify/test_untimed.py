"""The model checker explores a protocol's clock-free variant, and says so."""

from concur.protocols.multi_paxos import MultiPaxos
from concur.protocols.raft import Raft
from concur.verify.scenario import Scenario
from tests.cli.helpers import concur


def test_a_protocol_without_leases_is_explored_as_given() -> None:
    protocol = Raft(batch_max=1)
    assert Scenario(protocol=protocol).protocol is protocol


def test_paxos_is_explored_without_the_pre_votes_that_only_put_off_ballots() -> None:
    assert Scenario(protocol=MultiPaxos()).protocol == MultiPaxos(pre_vote=False)


def test_default_leases_are_replaced_and_the_output_lists_the_change() -> None:
    done = concur("verify", "chain-replication", "--clients", "1", "--timeouts", "0")
    assert done.exit_code == 0, done.output
    assert "parameters: reads='quorum'" in done.output
