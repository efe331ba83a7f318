"""Clusters and blocks: the units in which `cas_register` orders a register's operations."""

from typing import Any


class Cluster:
    """The write and the reads of one value, with their first return and last call.

    `following` is the cluster of the compare-and-set that replaced this value, if there is one.
    """

    __slots__ = (
        "block",
        "call",
        "ended",
        "finish",
        "following",
        "reads",
        "started",
        "value",
        "write",
    )

    def __init__(self, write: int, value: Any) -> None:
        self.write = write
        self.value = value  # for explanations
        self.reads: list[int] = []
        self.following: Cluster | None = None
        self.block: Block | None = None
        self.call = self.finish = -1  # ranks
        self.started = self.ended = write  # positions


class Block:
    """A chain of clusters linked by compare-and-sets, with its first return and last call."""

    __slots__ = ("call", "clusters", "ended", "finish", "number", "started")

    def __init__(self, clusters: list[Cluster]) -> None:
        self.clusters = clusters
        self.number = 0  # index among the blocks, sorted by zone
        for cluster in clusters:
            cluster.block = self
        last = max(clusters, key=lambda cluster: cluster.call)
        self.call, self.started = last.call, last
        first = min(clusters, key=lambda cluster: cluster.finish)
        self.finish, self.ended = first.finish, first
