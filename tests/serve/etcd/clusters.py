"""Clusters that serve etcd's API."""

from contextlib import asynccontextmanager

from msgspec.structs import replace

from concur.protocols.raft import Raft
from tests.serve.servers import Nodes


@asynccontextmanager
async def etcd_nodes(directory, protocol=None, replicas=3, spares=0):
    """A cluster on this event loop. `servers[name].addresses["etcd"]` is a node's endpoint."""
    cluster = Nodes(directory / "cluster", protocol or Raft(), replicas, "coordination", spares)
    cluster.configs = [
        replace(config, listen=replace(config.listen, etcd="127.0.0.1:0"))
        if config.node.startswith("r")  # the servers of other roles have no store
        else config
        for config in cluster.configs
    ]
    try:
        for config in cluster.configs:
            await cluster.start(config.node)
        yield cluster
    finally:
        for name in list(cluster.servers):
            await cluster.crash(name)
