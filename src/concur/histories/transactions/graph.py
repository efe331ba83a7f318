"""A directed graph of transactions in which every edge has a reason.

Node `t` is the commit of transaction `t`. For snapshot isolation each transaction has a second
node, its begin, at which it takes its snapshot; otherwise the two coincide. Relays are further
nodes that connect m sources to n targets with m + n edges.
"""

from collections import deque
from collections.abc import Collection, Iterable
from itertools import chain
from typing import Any

WW, WR, RW, PROCESS, REALTIME = "ww", "wr", "rw", "process", "realtime"

Reason = tuple[str, Any, int, Any]
"""An edge's kind, its key, the round that inferred it (0: none), and what it was inferred from."""
Hop = tuple[int, int, Reason]  # source node, target node, reason

PASSING: Reason = ("", None, 0, None)
"""The reason of an edge from a begin to its commit, or into a relay."""
CYCLE_STARTS_MAX = 12
_OPEN, _DONE = 1, 2


class Cyclic(Exception):
    """The graph has a cycle, `hops`."""

    def __init__(self, hops: list[Hop]) -> None:
        self.hops = hops


class Graph:
    """A graph of `size` transactions. If `split`, the begin of `t` is node `t + shift`."""

    def __init__(self, size: int, split: bool = False) -> None:
        self.size = size
        self.shift = size if split else 0
        self.into: list[dict[int, Reason]] = [{} for _ in range(size + self.shift)]
        for commit in range(self.shift):
            self.into[commit][commit + size] = PASSING

    def add(self, source: int, target: int, reason: Reason) -> None:
        """Add an edge between two nodes. An existing edge keeps its reason."""
        self.into[target].setdefault(source, reason)

    def relay(self, sources: Iterable[int]) -> int:
        """Return a new node that follows `sources`."""
        self.into.append(dict.fromkeys(sources, PASSING))
        return len(self.into) - 1

    def transaction(self, node: int) -> int | None:
        """Return the transaction of a node; None for a relay."""
        return node % self.size if node < self.size + self.shift else None

    def sort(self, preferred: Iterable[int]) -> list[int]:
        """Return a topological order. Raises Cyclic, with a short cycle, if there is none.

        The nodes come in the `preferred` order, except that each is preceded by its ancestors.
        """
        into = self.into
        state = bytearray(len(into))
        order: list[int] = []
        for root in chain(preferred, range(len(into))):
            if state[root]:
                continue
            state[root] = _OPEN
            path, pending = [root], [iter(into[root])]
            while path:
                for source in pending[-1]:
                    if not state[source]:
                        state[source] = _OPEN
                        path.append(source)
                        pending.append(iter(into[source]))
                        break
                    if state[source] == _OPEN:
                        raise Cyclic(self._short_cycle(path[path.index(source) :], set(order)))
                else:
                    pending.pop()
                    state[path[-1]] = _DONE
                    order.append(path.pop())
        return order

    def components(self) -> list[int]:
        """Return a label for each node: the same for the nodes of a strongly connected component.

        This is Kosaraju's algorithm: search against the edges, then along them from the last node.
        """
        onto: list[list[int]] = [[] for _ in self.into]
        finished, seen = [], set()
        path = [(-1, iter(range(len(onto))))]
        while path:
            node = next((node for node in path[-1][1] if node not in seen), None)
            if node is None:
                finished.append(path.pop()[0])
                continue
            seen.add(node)
            path.append((node, iter(self.into[node])))
            for source in self.into[node]:
                onto[source].append(node)
        labels = [-1] * len(onto)
        for root in reversed(finished[:-1]):
            pending = [root]
            while pending:
                if labels[node := pending.pop()] < 0:
                    labels[node] = root
                    pending += onto[node]
        return labels

    def _short_cycle(self, members: list[int], acyclic: set[int]) -> list[Hop]:
        """Return the shortest cycle through one of some `members` of a cycle."""
        starts = [node for node in members if self.transaction(node) is not None]
        starts = starts[:: -(-len(starts) // CYCLE_STARTS_MAX)]
        best: list[Hop] = []
        for start in starts:
            found = self.path(start, [start], avoid=acyclic, cost_max=cost(best) if best else None)
            best = found or best
        return best

    def path(
        self,
        source: int,
        targets: Iterable[int],
        round_max: int | None = None,
        avoid: Collection[int] = (),
        cost_max: int | None = None,
    ) -> list[Hop]:
        """Return a cheapest non-empty path from `source` to one of `targets`; [] if there is none.

        It uses no edge that was inferred after `round_max`, and costs less than `cost_max`.
        """
        queue: deque[tuple[int, int, Hop | None]] = deque((0, node, None) for node in targets)
        onward: dict[int, Hop | None] = {}
        while queue:
            spent, node, hop = queue.popleft()
            if cost_max is not None and spent >= cost_max:
                break
            if node == source and hop is not None:
                hops = [hop]
                while (hop := onward[hops[-1][1]]) is not None:
                    hops.append(hop)
                return hops
            if node in onward:
                continue
            onward[node] = hop
            for before, reason in self.into[node].items():
                if before in avoid or (round_max is not None and reason[2] > round_max):
                    continue
                if reason[0] in ("", PROCESS):
                    queue.appendleft((spent, before, (before, node, reason)))
                else:
                    queue.append((spent + 1, before, (before, node, reason)))
        return []


def cost(hops: Iterable[Hop]) -> int:
    """Return the cost of a path. Steps along a session are free, since they print as one."""
    return sum(reason[0] not in ("", PROCESS) for _, _, reason in hops)
