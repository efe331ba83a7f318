"""The systems that the cluster benchmarks can run, by name, and helpers to start them."""

import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from benchmarks.cluster.harness.concur_system import ConcurSystem
from benchmarks.cluster.harness.peers import Etcd, Redis, ZooKeeper
from benchmarks.cluster.harness.processes import ClusterError, NotInstalled
from benchmarks.cluster.harness.pysyncobj_system import PySyncObj, PySyncObjDefault
from benchmarks.cluster.harness.system import System
from concur.protocols import all_protocols
from concur.serve.load.drive import Unreachable

PEERS: dict[str, Callable[[Path], System]] = {
    kind.name: kind for kind in (Etcd, ZooKeeper, PySyncObj, Redis)
}
CONCUR_SYSTEMS: dict[str, Callable[[Path], System]] = {
    kind.name: partial(ConcurSystem, name=kind.name)
    for kind in all_protocols()
    if not kind.tags.needs and kind.name != "paxos"
}
CONCUR_SYSTEMS["raft-quorum"] = partial(ConcurSystem, name="raft", reads="quorum")  # without leases
SYSTEMS: dict[str, Callable[[Path], System]] = {
    **CONCUR_SYSTEMS,
    **PEERS,
    PySyncObjDefault.name: PySyncObjDefault,
}


@contextmanager
def running(names: Sequence[str], where: Path) -> Iterator[list[System]]:
    """Start clusters in a temporary directory under `where`. Report and skip any that fail."""
    folder = Path(tempfile.mkdtemp(prefix="cluster-", dir=where))
    started: list[System] = []
    try:
        for name in names:
            system = SYSTEMS[name](folder / name)
            try:
                started.append(system)
                system.start()
                print(f"{name}: {system.about}", flush=True)
            except (NotInstalled, ClusterError, Unreachable) as why:
                print(f"{name}: skipped, {why}", flush=True)
                started.remove(system)
                system.stop()
        yield started
    finally:
        for system in started:
            system.stop()
        shutil.rmtree(folder, ignore_errors=True)
