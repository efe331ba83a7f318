"""Concur: consensus and replication protocols behind one API.

Importing this package is cheap. Each public name loads its module on first use.
"""

import importlib
import sys
from typing import TYPE_CHECKING, Any

from concur import compiled
from concur._internal import moved
from concur.errors import (
    BadInput,
    ClusterReplaced,
    CommandRefused,
    ConcurError,
    DefiniteError,
    IndefiniteError,
    NoQuorum,
)

if TYPE_CHECKING:
    from concur import aio
    from concur.base import Protocol, Role, Tags, parameter
    from concur.comparison.compare import compare
    from concur.comparison.comparison import Comparison
    from concur.embedded.blocking import (
        BlockingConnectedNode,
        BlockingEmbeddedNode,
        BlockingNode,
        connect,
        embed,
    )
    from concur.embedded.errors import Compacted, LeaseLost, NotAcquired
    from concur.embedded.objects.classes import command, field, query, replicated
    from concur.embedded.objects.execution import CodeMismatch
    from concur.embedded.recipes.containers import MISSING
    from concur.embedded.recipes.topic import ProducerFenced
    from concur.embedded.simulated import Program
    from concur.histories import History, Verdict
    from concur.machines import Machine, all_machines, machine
    from concur.node import Node, durable, invariant, on
    from concur.protocols import all_protocols, protocol
    from concur.protocols.abd import ABD
    from concur.protocols.adaptive_log import AdaptiveLog
    from concur.protocols.chain_replication import ChainReplication
    from concur.protocols.compartmentalized_paxos import CompartmentalizedPaxos
    from concur.protocols.craq import CRAQ
    from concur.protocols.dynamo import Dynamo
    from concur.protocols.eiger import Eiger
    from concur.protocols.epaxos import EPaxos
    from concur.protocols.fast_paxos import FastPaxos
    from concur.protocols.honu import Honu
    from concur.protocols.hydra import Hydra
    from concur.protocols.jit_paxos import JITPaxos
    from concur.protocols.jit_paxos_2020 import JITPaxos2020
    from concur.protocols.mrtom import MRTOM
    from concur.protocols.mu import Mu
    from concur.protocols.multi_paxos import MultiPaxos
    from concur.protocols.nezha import Nezha
    from concur.protocols.nopaxos import NOPaxos
    from concur.protocols.paxos import Paxos
    from concur.protocols.pig_paxos import PigPaxos
    from concur.protocols.port import PORT
    from concur.protocols.raft import Raft
    from concur.protocols.ramp import RAMP
    from concur.protocols.two_phase_commit import TwoPhaseCommit
    from concur.protocols.u2pc import U2PC
    from concur.protocols.unreplicated import Unreplicated
    from concur.protocols.viewstamped_replication import (
        ViewstampedReplication,
        ViewstampedReplicationOnDisk,
    )
    from concur.protocols.virtual_log import VirtualLog
    from concur.protocols.weighted_abd import WeightedABD
    from concur.protocols.zab import Zab
    from concur.search import ProtocolSearch
    from concur.simulate.simulation import Simulation
    from concur.status import ReplicaStatus
    from concur.values import Map, Set

compiled.prefer()
sys.meta_path.insert(0, moved.Importer())

_HOME = {
    "ABD": "concur.protocols.abd",
    "AdaptiveLog": "concur.protocols.adaptive_log",
    "BlockingConnectedNode": "concur.embedded.blocking",
    "BlockingEmbeddedNode": "concur.embedded.blocking",
    "BlockingNode": "concur.embedded.blocking",
    "CRAQ": "concur.protocols.craq",
    "ChainReplication": "concur.protocols.chain_replication",
    "CodeMismatch": "concur.embedded.objects.execution",
    "Compacted": "concur.embedded.errors",
    "Comparison": "concur.comparison.comparison",
    "CompartmentalizedPaxos": "concur.protocols.compartmentalized_paxos",
    "Dynamo": "concur.protocols.dynamo",
    "EPaxos": "concur.protocols.epaxos",
    "Eiger": "concur.protocols.eiger",
    "FastPaxos": "concur.protocols.fast_paxos",
    "History": "concur.histories",
    "Honu": "concur.protocols.honu",
    "Hydra": "concur.protocols.hydra",
    "JITPaxos": "concur.protocols.jit_paxos",
    "JITPaxos2020": "concur.protocols.jit_paxos_2020",
    "LeaseLost": "concur.embedded.errors",
    "MISSING": "concur.embedded.recipes.containers",
    "MRTOM": "concur.protocols.mrtom",
    "Machine": "concur.machines",
    "Map": "concur.values",
    "Mu": "concur.protocols.mu",
    "MultiPaxos": "concur.protocols.multi_paxos",
    "NOPaxos": "concur.protocols.nopaxos",
    "Nezha": "concur.protocols.nezha",
    "Node": "concur.node",
    "NotAcquired": "concur.embedded.errors",
    "PORT": "concur.protocols.port",
    "Paxos": "concur.protocols.paxos",
    "PigPaxos": "concur.protocols.pig_paxos",
    "ProducerFenced": "concur.embedded.recipes.topic",
    "Program": "concur.embedded.simulated",
    "Protocol": "concur.base",
    "ProtocolSearch": "concur.search",
    "RAMP": "concur.protocols.ramp",
    "Raft": "concur.protocols.raft",
    "ReplicaStatus": "concur.status",
    "Role": "concur.base",
    "Set": "concur.values",
    "Simulation": "concur.simulate.simulation",
    "Tags": "concur.base",
    "TwoPhaseCommit": "concur.protocols.two_phase_commit",
    "U2PC": "concur.protocols.u2pc",
    "Unreplicated": "concur.protocols.unreplicated",
    "Verdict": "concur.histories",
    "ViewstampedReplication": "concur.protocols.viewstamped_replication",
    "ViewstampedReplicationOnDisk": "concur.protocols.viewstamped_replication",
    "VirtualLog": "concur.protocols.virtual_log",
    "WeightedABD": "concur.protocols.weighted_abd",
    "Zab": "concur.protocols.zab",
    "all_machines": "concur.machines",
    "all_protocols": "concur.protocols",
    "command": "concur.embedded.objects.classes",
    "compare": "concur.comparison.compare",
    "connect": "concur.embedded.blocking",
    "durable": "concur.node",
    "embed": "concur.embedded.blocking",
    "field": "concur.embedded.objects.classes",
    "invariant": "concur.node",
    "machine": "concur.machines",
    "on": "concur.node",
    "parameter": "concur.base",
    "protocol": "concur.protocols",
    "query": "concur.embedded.objects.classes",
    "replicated": "concur.embedded.objects.classes",
}

__all__ = [
    "ABD",
    "CRAQ",
    "MISSING",
    "MRTOM",
    "PORT",
    "RAMP",
    "U2PC",
    "AdaptiveLog",
    "BadInput",
    "BlockingConnectedNode",
    "BlockingEmbeddedNode",
    "BlockingNode",
    "ChainReplication",
    "ClusterReplaced",
    "CodeMismatch",
    "CommandRefused",
    "Compacted",
    "Comparison",
    "CompartmentalizedPaxos",
    "ConcurError",
    "DefiniteError",
    "Dynamo",
    "EPaxos",
    "Eiger",
    "FastPaxos",
    "History",
    "Honu",
    "Hydra",
    "IndefiniteError",
    "JITPaxos",
    "JITPaxos2020",
    "LeaseLost",
    "Machine",
    "Map",
    "Mu",
    "MultiPaxos",
    "NOPaxos",
    "Nezha",
    "NoQuorum",
    "Node",
    "NotAcquired",
    "Paxos",
    "PigPaxos",
    "ProducerFenced",
    "Program",
    "Protocol",
    "ProtocolSearch",
    "Raft",
    "ReplicaStatus",
    "Role",
    "Set",
    "Simulation",
    "Tags",
    "TwoPhaseCommit",
    "Unreplicated",
    "Verdict",
    "ViewstampedReplication",
    "ViewstampedReplicationOnDisk",
    "VirtualLog",
    "WeightedABD",
    "Zab",
    "aio",
    "all_machines",
    "all_protocols",
    "command",
    "compare",
    "connect",
    "durable",
    "embed",
    "field",
    "invariant",
    "machine",
    "on",
    "parameter",
    "protocol",
    "query",
    "replicated",
]


def _load(name: str) -> Any:
    if name == "__version__":
        from importlib.metadata import version

        return version("concur-consensus")
    if name == "aio":
        return importlib.import_module("concur.aio")
    home = _HOME.get(name)
    if home is None:
        raise AttributeError(f"module 'concur' has no attribute {name!r}")
    return getattr(importlib.import_module(home), name)


if TYPE_CHECKING:  # a type checker that saw `__getattr__` would accept any name
    __version__: str
else:
    __getattr__ = _load


def __dir__() -> list[str]:
    """List the public names for tab completion, loaded or not."""
    return sorted([*__all__, "__version__"])
