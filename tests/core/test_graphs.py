"""The shared graph searches agree with their definitions on random graphs."""

import random
from itertools import pairwise, product
from math import inf

import pytest

from concur._internal.graphs import Cycle, components, reachable, shortest_path, topological_order

NODES = range(7)


@pytest.mark.parametrize("seed", range(40))
def test_the_searches_agree_with_all_pairs_distances(seed: int) -> None:
    rng = random.Random(seed)
    graph = [{b: rng.randrange(2) for b in NODES if rng.random() < seed / 100} for _ in NODES]
    cost = {(a, b): graph[a].get(b, inf) for a, b in product(NODES, NODES)}
    for via, a, b in product(NODES, repeat=3):
        cost[a, b] = min(cost[a, b], cost[a, via] + cost[via, b])
    rank = {n: at for at, found in enumerate(components(NODES, graph.__getitem__)) for n in found}
    for a, b in cost:
        assert (b in reachable([a], graph.__getitem__)) == (a == b or cost[a, b] < inf)
        assert (rank[a] == rank[b]) == (a == b or cost[a, b] + cost[b, a] < inf)
        assert rank[a] >= rank[b] or cost[a, b] == inf
        path = shortest_path([a], lambda n: [(to, to, c) for to, c in graph[n].items()], b.__eq__)
        assert (sum(graph[x][y] for x, y in pairwise([a, *path])) if path else inf) == cost[a, b]
    if all(cost[n, n] == inf for n in NODES):
        order = topological_order(NODES, graph.__getitem__)
        assert all(order.index(b) < order.index(a) for a in NODES for b in graph[a])
    else:
        with pytest.raises(Cycle) as raised:
            topological_order(NODES, graph.__getitem__)
        assert all(b in graph[a] for a, b in pairwise(raised.value.nodes * 2))


def test_a_search_that_ends_early_names_the_nodes_that_wait() -> None:
    graph = {"a": "bcd", "b": "", "c": "a"}
    unfinished: list[str] = []
    assert list(components("a", graph.get, unfinished)) == [["b"]]
    assert unfinished == ["a", "c", "d"]


def test_a_path_may_be_longer_than_the_stack() -> None:
    ring = components([0], lambda node: [(node + 1) % 5000])
    assert list(ring) == [list(range(5000))]
