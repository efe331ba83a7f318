"""The checker's own limits and failures are never reported as violations."""

import msgspec
import pytest

from concur.parts.transfer import SnapshotChunk
from concur.protocols import protocol
from concur.verify import verify
from concur.verify.nodes import histories, step
from concur.verify.reductions.renaming import NotRenamed, Renaming
from tests.cli.helpers import concur_json, refused

TINY = ("verify", "unreplicated", "--clients", "1", "--commands", "1", "--timeouts", "0")


@pytest.mark.parametrize("strategy", ["walks first", "breadth-first", "depth-first"])
@pytest.mark.parametrize("name", ["raft", "viewstamped-replication"])
def test_a_compacted_log_restarts_the_search_without_symmetry(name, strategy):
    compacting = protocol(name)(snapshot_every=1, lag_max=0)
    bounds = {"replicas": 1, "timeouts_max": 1 if name == "raft" else 0, "commands": 2}
    found = verify(compacting, strategy=strategy, **bounds)
    assert found.verdict == "holds"
    assert "without symmetry, since a compacted log" in found.covered
    if strategy == "depth-first":  # which has no other reduction
        assert found.unique_states == verify(compacting, reductions="none", **bounds).unique_states
    assert "symmetry" not in found.reductions


def test_a_snapshot_that_lists_interchangeable_members_restarts_the_search_too():
    raft = protocol("raft")(snapshot_every=1)
    elected = {"prologue": ("r1 timer election", "quiet"), "timeouts_max": "election=1"}
    found = verify(raft, clients=1, commands=1, states_max=300, **elected)
    assert "without symmetry, since a snapshot lists the members" in found.covered


def test_a_snapshot_in_transfer_is_not_renamed():
    chunk = SnapshotChunk(1, (1, ""), 9, b"digest", 0, b"\x92\xa2c")
    with pytest.raises(NotRenamed, match="snapshot in transfer"):
        Renaming({"c1": "c2", "c2": "c1"}, ("c1", "c2")).value(chunk)


def test_a_wrong_claim_of_symmetry_is_bad_input():
    options = ("--clients", "0", "--commands", "0", "--timeouts", "election=2")
    complaint = refused("verify", "tests.verify.test_symmetry:Claims", *options)
    assert complaint.endswith(
        "expected a correct `interchangeable`, or --reductions without symmetry"
    )


def test_an_undecided_linearizability_check_gives_unknown(monkeypatch):
    check = histories.check_declared

    def undecided(*arguments, **how):
        return msgspec.structs.replace(check(*arguments, **how), valid="unknown", reason="no time")

    monkeypatch.setattr(histories, "check_declared", undecided)
    found = concur_json(*TINY, status=3)
    assert found["reason"] == "the linearizability check of a history is undecided: no time"


def test_a_lack_of_memory_within_a_step_gives_unknown(monkeypatch):
    def exhausted(*_):
        raise MemoryError

    monkeypatch.setattr(step.NodeSlot, "jitter", exhausted)
    found = concur_json("verify", "raft", "--timeouts", "1", status=3)
    assert (found["verdict"], found["stopped_by"]) == ("unknown", "memory")


def test_an_error_in_checker_code_that_a_step_calls_is_not_a_violation(monkeypatch):
    monkeypatch.setattr(step, "TICK_NS", None)  # `NodeSlot.now` multiplies by it
    with pytest.raises(TypeError, match="NoneType"):
        verify("jit-paxos", clients=1, commands=1, clock_max=1, states_max=5000)
