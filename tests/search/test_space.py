"""The candidates of a search, and the arithmetic that shortlists their placements."""

from collections import Counter
from functools import partial

import pytest

from concur import Raft, all_protocols, compare
from concur.comparison.placement import place
from concur.comparison.setting import setting
from concur.protocols import as_protocol
from concur.search import placements
from concur.search.placements import Arithmetic
from concur.search.space import Limits, deployments, overloaded_servers, undeployable
from tests.scale import scaled

DEPLOYABLE = [
    kind for kind in all_protocols() if kind.tags.runs_machine and not undeployable(kind())
]


def space(protocols=None, network="wan-5", **limits):
    defaults = {
        "param_grid": {}, "replicas": (3,), "survive": 1, "consistency": None, "placements": 1,
        "metrics": ("latency_ms_p99",), "faults": False,
    }  # fmt: skip
    return deployments(protocols, setting(network=network), Limits(**defaults | limits))


def test_by_default_only_durable_protocols_that_serve_can_run_take_part():
    found, skipped = space(network="lan")
    assert all(one.protocol.tags.durable and not one.protocol.tags.needs for one in found)
    assert skipped["viewstamped-replication"] == "is not durable"
    assert "survives the loss" in skipped["unreplicated"]


def test_no_region_holds_more_replicas_than_may_fail():
    found, _ = space(["raft", "multi-paxos"], replicas=(3, 5), survive="region", placements=5)
    for one in found:
        assert max(Counter(one.regions).values()) <= one.protocol.crash_tolerance(len(one.regions))
    assert any(len(set(one.regions)) < len(one.regions) for one in found)


def test_timeouts_follow_the_round_trips_between_the_replicas():
    (near, *_), _ = space(["multi-paxos"])
    (far, *_), _ = space(["multi-paxos"], survive="region")
    assert near.protocol.election_timeout_s[0] == 0.15 < far.protocol.election_timeout_s[0]


def test_given_parameters_are_fixed_and_a_grid_replaces_the_defaults():
    assert {one.protocol.reads for one in space(["raft:reads=quorum"])[0]} == {"quorum"}
    assert [one.protocol for one in space([Raft(reads="quorum")])[0]] == [Raft()]
    grid = {"batch_max": [1, 2], "raft.batch_max": [7]}
    found, _ = space(["raft", "multi-paxos"], param_grid=grid)
    assert {(one.name, one.protocol.batch_max) for one in found} == {
        ("raft", 7), ("multi-paxos", 1), ("multi-paxos", 2),
    }  # fmt: skip


def test_a_weaker_protocol_takes_part_only_if_the_model_allows_it():
    named = ["raft", "tests.small.gossip:Gossip"]
    assert "guarantees only" in space(named, consistency="linearizable")[1]["gossip"]
    assert len({one.name for one in space(named, consistency="eventual", survive=0)[0]}) == 2


@pytest.mark.parametrize("metric", ["latency_ms_p99", "latency_ms_mean"])
@pytest.mark.parametrize("workload", scaled(["ycsb-b:rate_total=100"], ["ycsb-b", "ycsb-a"]))
def test_moving_one_replica_at_a_time_comes_close_to_enumeration(metric, workload, monkeypatch):
    arithmetic = Arithmetic(setting(network="aws-15", workload=workload))
    replicas = scaled(4, 5)
    paths = Raft(reads="lease").request_paths(replicas)
    excess = partial(overloaded_servers, Raft(), survive="region")
    found = arithmetic.ranked(paths, replicas, metric, excess)[0]
    monkeypatch.setattr(placements, "ENUMERATED_MAX", 10**9)
    best = arithmetic.ranked(paths, replicas, metric, excess)[0]
    estimate = partial(arithmetic.estimate_ms, paths, metric=metric)
    assert estimate(found)[0] <= 1.02 * estimate(best)[0]


@pytest.mark.parametrize("kind", DEPLOYABLE, ids=lambda kind: kind.name)
def test_declared_request_paths_predict_the_simulated_latency(kind):
    conditions = {"network": "wan-5", "clients": 5, "workload": "uniform:think_s=1,keys=500"}
    (row,) = compare(kind(), seconds=12, jobs=1, **conditions).rows
    arithmetic = Arithmetic(setting(**conditions))
    paths = kind().request_paths(len(row.replica_regions))
    _, mean_ms = arithmetic.estimate_ms(paths, row.replica_regions, "latency_ms_mean")
    assert row.runs[0].metrics["latency_ms_mean"] == pytest.approx(mean_ms, rel=0.3)


def test_a_chain_is_tried_in_an_order_at_least_as_good_as_that_of_compare():
    given = setting(network="aws-15", workload="ycsb-b:rate_total=50")
    craq, arithmetic = as_protocol("craq"), Arithmetic(given)
    paths = craq.request_paths(5)
    found = arithmetic.ranked(paths, 5, "latency_ms_mean", lambda regions: 0)[0]
    estimate = partial(arithmetic.estimate_ms, paths, metric="latency_ms_mean")
    assert estimate(found) <= estimate(place(given, 5, protocol=craq).replicas)


def test_a_chain_may_have_neighbours_in_one_region():
    arithmetic = Arithmetic(setting(network="wan-3"))
    paths = as_protocol("craq").request_paths(3)
    orders = arithmetic.ranked(paths, 3, "latency_ms_mean", lambda regions: 0)
    assert any(a == b != c for a, b, c in orders)
