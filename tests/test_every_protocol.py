"""Every installed protocol passes every conformance check.

The last check, `every_handler_is_reached`, requires walks and transcripts to run every handler.
`UNREACHABLE` lists the exceptions. The short suite runs the same checks with less effort.
"""

from pathlib import Path

import pytest

from concur.base import Protocol
from concur.protocols import all_protocols
from concur.testing import Inapplicable, parametrize_with_checks
from concur.testing.check import Check
from concur.testing.checks import model_check, simulation, subject
from tests.scale import LONG, scaled

TRANSCRIPTS = Path(__file__).parent / "protocols"
ALONE = "a single server has no peer to exchange snapshots with"
INSIDE = "it is sent only inside a ViewChangeReply"
NO_LEADER = "it is never sent: clients need not know the leader"
FULL = "it needs 4,096 queued messages; the NOPaxos tests lower that limit"
HUGE = "it answers only commands over 16 MiB; the NOPaxos tests lower that limit"
DISKLESS = "there is no disk to save a snapshot on"
SLICES = "it needs 32 KiB of commands at once; tests/parts/test_execution.py lowers that limit"
UNREACHABLE = {
    "hydra": {
        "HydraClient on NotLeader": NO_LEADER,
        "HydraClient on Overloaded": FULL,
        "HydraClient on Reply": HUGE,
        "HydraReplica on SnapshotSaved": DISKLESS,
    },
    "jit-paxos": {"Replica on DoViewChange": INSIDE, "Replica on timer execute": SLICES},
    "mrtom": {
        "MRTOMReplica on SnapshotSaved": DISKLESS,
        "NOPaxosClient on NotLeader": NO_LEADER,
        "NOPaxosClient on Overloaded": FULL,
        "Switch on Overloaded": FULL,
    },
    "multi-paxos": {"Replica on timer execute": SLICES},
    "nezha": {
        "NezhaReplica on DoViewChange": INSIDE,
        "NezhaReplica on timer execute": SLICES,
    },
    "nopaxos": {
        "NOPaxosClient on NotLeader": NO_LEADER,
        "NOPaxosClient on Overloaded": FULL,
        "NOPaxosClient on Reply": HUGE,
        "Replica on SnapshotSaved": DISKLESS,
    },
    "raft": {"Replica on timer execute": SLICES},
    "unreplicated": {
        "Server on FetchSnapshot": ALONE,
        "Server on SnapshotChunk": ALONE,
        "Server on timer transfer": ALONE,
        "UnreplicatedClient on NotLeader": "a single server leads for as long as it is up",
        "UnreplicatedClient on Overloaded": "it executes at once, so nothing waits",
    },
    "mu": {
        "LogMemory on CasCell": "the permission allows one writer, so no compare is needed",
        "Replica on SnapshotSaved": DISKLESS,
    },
    "viewstamped-replication": {
        "Replica on SnapshotSaved": DISKLESS,
        "Replica on timer execute": SLICES,
    },
    "viewstamped-replication-on-disk": {"ReplicaOnDisk on timer execute": SLICES},
}

EFFORT = scaled(0.1, 1.0)
# What the short suite needs beyond EFFORT for the checks to reach their conclusions.
WALKS = {"jit-paxos": 8, "nezha": 8, "mrtom": 12, "mu": 20}  # until a snapshot transfer times out
GROWTH_S = {"hydra": 3.2, "mu": 2.4}  # until the log is compacted in the first half of the run
STATES = {  # until the smallest bounds are exhausted
    "mrtom": 10_000,
    "nopaxos": 10_000,
    "viewstamped-replication": 5000,
    "viewstamped-replication-on-disk": 5000,
}


@pytest.fixture(autouse=True)
def minimum_effort(protocol: Protocol, short_checks: None, monkeypatch: pytest.MonkeyPatch) -> None:
    if LONG:
        return
    if protocol.name in WALKS:
        monkeypatch.setattr(subject, "WALKS", WALKS[protocol.name] / EFFORT)
    if protocol.name in GROWTH_S:
        monkeypatch.setattr(simulation, "GROWTH_S", GROWTH_S[protocol.name])
    if protocol.name in STATES:
        monkeypatch.setattr(model_check, "STATES", STATES[protocol.name] / EFFORT)


@parametrize_with_checks(
    all_protocols(), effort=EFFORT, transcripts=TRANSCRIPTS, unreachable=UNREACHABLE
)
def test_protocol_keeps_the_contract(protocol: Protocol, check: Check) -> None:
    try:
        check(protocol)  # type: ignore[arg-type]
    except Inapplicable as reason:
        if check.__name__ == model_check.every_order_within_small_bounds_is_safe.__name__:
            pytest.fail(f"the model checker must apply to every shipped protocol: {reason}")
        raise
