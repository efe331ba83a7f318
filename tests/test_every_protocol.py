"""Every protocol that is installed keeps the contract, and nothing of it goes unseen.

The last check for each protocol is `every_handler_is_reached`: its walks and its transcripts run
every handler and so reach every `paper=` mark. What nothing can reach is listed here, and why.
"""

from pathlib import Path

from concur.base import Protocol
from concur.protocols import all_protocols
from concur.testing import parametrize_with_checks
from concur.testing.check import Check

TRANSCRIPTS = Path(__file__).parent / "protocols"
ALONE = "a single server has nobody to send a snapshot to, or to fetch one from"
INSIDE = "it comes inside a ViewChangeReply, with the guesses"
UNLED = "nobody says it: clients need not know who leads"
FULL = "4,096 messages have to wait first; the test of NOPaxos has a lower limit"
LONG = "only to a command over 16 MiB; the test of NOPaxos has a lower limit"
DISKLESS = "it has no disk to save a snapshot on"
SLICES = "32 KiB of commands have to be executed at once; tests/parts/test_execution.py lowers that"
UNREACHABLE = {
    "hydra": {
        "HydraClient on NotLeader": UNLED,
        "HydraClient on Overloaded": FULL,
        "HydraClient on Reply": LONG,
        "HydraReplica on SnapshotSaved": DISKLESS,
    },
    "jit-paxos": {"Replica on DoViewChange": INSIDE, "Replica on timer execute": SLICES},
    "mrtom": {
        "MRTOMReplica on SnapshotSaved": DISKLESS,
        "NOPaxosClient on NotLeader": UNLED,
        "NOPaxosClient on Overloaded": FULL,
        "Switch on Overloaded": FULL,
    },
    "multi-paxos": {"Replica on timer execute": SLICES},
    "nezha": {
        "NezhaReplica on DoViewChange": INSIDE,
        "NezhaReplica on timer execute": SLICES,
    },
    "nopaxos": {
        "NOPaxosClient on NotLeader": UNLED,
        "NOPaxosClient on Overloaded": FULL,
        "NOPaxosClient on Reply": LONG,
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
        "LogMemory on CasCell": "the permission leaves one writer, who need not compare",
        "Replica on SnapshotSaved": "it has no disk to save a snapshot on",
    },
    "viewstamped-replication": {
        "Replica on SnapshotSaved": "it has no disk to save a snapshot on; on disk it is reached",
        "Replica on timer execute": SLICES,
    },
    "viewstamped-replication-on-disk": {"ReplicaOnDisk on timer execute": SLICES},
}


@parametrize_with_checks(all_protocols(), transcripts=TRANSCRIPTS, unreachable=UNREACHABLE)
def test_protocol_keeps_the_contract(protocol: Protocol, check: Check) -> None:
    check(protocol)  # type: ignore[arg-type]
