"""Seeded placement problems for Raft, and a brute force that imports nothing from Concur."""

import math
import random
from dataclasses import dataclass, replace
from itertools import combinations, combinations_with_replacement

SYNC_MS = 0.1


@dataclass(frozen=True)
class Problem:
    """`bounds` has the limit on the median latency for some pairs of a kind and a client site."""

    rtt_ms: dict
    clients: list
    replicas: int
    survive: int | str
    reads: str
    minimize: str
    bounds: dict

    def scaled(self, factor):
        return replace(self, bounds={key: ms * factor for key, ms in self.bounds.items()})

    def requirements(self):
        return [f"{kind}_latency_ms_p50@{site}<{ms}" for (kind, site), ms in self.bounds.items()]

    def write_table(self, path):
        rows = [["from", *self.rtt_ms], *([a, *row.values()] for a, row in self.rtt_ms.items())]
        path.write_text("\n".join(",".join(map(str, row)) for row in rows))
        return path


def tight_problem(seed):
    """Return a problem whose best placement meets its bounds exactly."""
    draw = random.Random(seed)
    replicas = draw.choice([3, 5])
    sites = [f"site{letter}" for letter in "abcdefghijklmno"[: draw.randint(6, 15)]]
    points = {site: (draw.uniform(0, 200), draw.uniform(0, 100)) for site in sites}
    detour = draw.choice([1.0, 1.3, 2.0])  # breaks the triangle inequality
    rtt_ms = {site: dict.fromkeys(sites, 1.0) for site in sites}
    for a, b in combinations(sites, 2):
        ms = 5 + math.dist(points[a], points[b]) * draw.uniform(1, detour)
        rtt_ms[a][b] = rtt_ms[b][a] = round(ms)
    busy, *bounded = draw.sample(sites, draw.randint(3, 5))
    problem = Problem(
        rtt_ms=rtt_ms,
        clients=[busy, busy, busy, *bounded],  # the objective pulls away from the bounds
        replicas=replicas,
        survive=draw.choice([0, 1, replicas // 2, "region", "region"]),
        reads=draw.choice(["quorum", "lease"]),
        minimize=draw.choice(["latency_ms_p50", "latency_ms_p99", "latency_ms_mean"]),
        bounds={(draw.choice(["read", "write"]), site): draw.uniform(1, 2) for site in bounded},
    )
    return problem.scaled(lowest_ratio(problem))


def lowest_ratio(problem):
    """Return the lowest `worst_ratio` of all placements."""
    best = math.inf
    for leader in problem.rtt_ms:
        for followers in combinations_with_replacement(problem.rtt_ms, problem.replicas - 1):
            if ratio(problem, leader, followers) < best:
                best = min(best, worst_ratio(problem, (leader, *followers)))
    return best


def worst_ratio(problem, placement):
    """Return the highest `ratio` before and after any loss, whichever replica takes over."""
    everyone = range(len(placement))
    if problem.survive == "region":
        lost_sets = [[i for i in everyone if placement[i] == site] for site in placement]
    else:
        lost_sets = combinations(everyone, problem.survive)
    worst = 0.0
    for lost in [(), *lost_sets]:
        alive = [i for i in everyone if i not in lost]
        if 2 * len(alive) <= len(placement):
            return math.inf
        for leader in alive if 0 in lost else [0]:
            followers = [placement[i] for i in alive if i != leader]
            worst = max(worst, ratio(problem, placement[leader], followers))
    return worst


def ratio(problem, leader, followers):
    """Return the highest latency as a share of its bound."""
    rtt_ms = problem.rtt_ms[leader]
    commit_ms = sorted(rtt_ms[site] for site in followers)[problem.replicas // 2 - 1]
    wait_ms = {"write": commit_ms + SYNC_MS, "read": 0 if problem.reads == "lease" else commit_ms}
    return max((rtt_ms[site] + wait_ms[kind]) / ms for (kind, site), ms in problem.bounds.items())
