"""Clusters and blocks: the units in which `cas_register` orders a register's operations."""

from typing import Any


class Cluster:
    """The write and the reads of one value, with their first return and last call.

    `following` is the cluster of the compare-and-set that replaced this value, if there is one.
    """

    __slots__ = (
        "block",
        "called_last",
        "first_return",
        "following",
        "last_call",
        "reads",
        "returned_first",
        "value",
        "write",
    )

    def __init__(self, write: int, value: Any) -> None:
        self.write = write
        self.value = value  # for explanations
        self.reads: list[int] = []
        self.following: Cluster | None = None
        self.block: Block | None = None
        self.last_call = self.first_return = -1  # ranks
        self.called_last = self.returned_first = write  # positions


class Block:
    """A chain of clusters linked by compare-and-sets, with its first return and last call."""

    __slots__ = ("called_last", "clusters", "first_return", "last_call", "number", "returned_first")

    def __init__(self, clusters: list[Cluster]) -> None:
        self.clusters = clusters
        self.number = 0  # index among the blocks, sorted by zone
        for cluster in clusters:
            cluster.block = self
        last = max(clusters, key=lambda cluster: cluster.last_call)
        self.last_call, self.called_last = last.last_call, last
        first = min(clusters, key=lambda cluster: cluster.first_return)
        self.first_return, self.returned_first = first.first_return, first
