"""Name each peer with its version. Each function raises `NotInstalled` if its peer is missing."""

import re
import shutil
import subprocess
from importlib.metadata import version
from pathlib import Path

from benchmarks.cluster.harness.peers import Etcd, Redis, ZooKeeper
from benchmarks.cluster.harness.processes import NotInstalled
from benchmarks.cluster.harness.pysyncobj_system import PySyncObj


def etcd() -> str:
    Etcd(Path()).require()
    return _titled("etcd", ["etcd", "--version"])


def redis() -> str:
    Redis(Path()).require()
    return _titled("Redis", ["redis-server", "--version"])


def zookeeper() -> str:
    ZooKeeper(Path()).require()
    command = ["java", "-cp", str(ZooKeeper.jar), "org.apache.zookeeper.Version"]
    return _titled("ZooKeeper", command)


def pysyncobj() -> str:
    PySyncObj(Path()).require()
    return f"PySyncObj {version('pysyncobj')}"


def litestream() -> str:
    if shutil.which("litestream") is None:
        raise NotInstalled("litestream not found; put a release from litestream.io on PATH")
    return _titled("Litestream", ["litestream", "version"])


def _titled(name: str, command: list[str]) -> str:
    """Return `name`, and the version that `command` prints, if any."""
    printed = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    found = re.search(r"\d+\.\d+\.\d+", printed)
    return f"{name} {found[0]}" if found else name
