"""The one-pass test for stale reads never refutes a history that has an order."""

from collections import Counter

import pytest

from concur._internal.rng import Stream
from concur.histories import check, explain, model
from concur.histories.polynomial.overwritten import overwritten
from tests.histories.helpers import Call, brute_force, history_of, random_calls
from tests.histories.polynomial.agreement import agree

VALUES = (0, 1, True, (1,), (True,), None)


def answers(name, initial, seeds):
    machine = model(name, initial=initial)
    key = "k" if name == "kv" else None

    def histories():
        for seed in seeds:
            chance = Stream(seed, "overwritten")
            values = chance.sample(list(VALUES), chance.between(2, 4))
            asks = [("write", key, value) for value in values] * 4 + [("read", key, None)] * 14
            asks += [("cas", key, (old, new)) for old in values for new in values] * (seed % 2)
            asks += [("delete", key, None)] * (2 if key else 0)
            size, processes = chance.between(3, 9), chance.between(1, 4)
            spread = chance.choice([0, 1, 3, 8])
            calls = random_calls(chance, machine, asks, size, processes, spread, wrong=0.7)
            yield history_of(calls, chance=chance)

    found = Counter(agree(overwritten, machine, histories()))
    assert found["valid"] == 0
    assert found["invalid"] > len(seeds) / 10
    return found


@pytest.mark.parametrize(("name", "initial"), [("register", None), ("kv", 0)])
def test_it_refutes_only_what_the_search_refutes(name, initial):
    answers(name, initial, range(400))


@pytest.mark.campaign
@pytest.mark.parametrize("initial", [None, 0, (1,)])
@pytest.mark.parametrize("name", ["register", "kv"])
def test_it_refutes_only_what_the_search_refutes_on_many(name, initial):
    answers(name, initial, range(400, 6000))


def test_a_stale_read_among_many_clients_needs_no_search():
    machine = model("register")
    asks = [("write", None, value) for value in range(20)] * 10 + [("read", None, None)] * 200
    calls = random_calls(Stream(1, "many"), machine, asks, 400, 30, 50, pending=0, wrong=0)
    end = max(call.end for call in calls)
    calls += [
        Call(30, "write", None, 8, end + 1, end + 2, result=8),
        Call(31, "read", None, None, end + 3, end + 4, result=7),
    ]
    history = history_of(calls)
    verdict = check(history, machine)
    assert (verdict.valid, verdict.algorithm, verdict.steps) == (False, "overwritten", 0)
    assert "every write of 7 that it could have seen had returned" in verdict.anomaly[1]
    shown = explain(history, machine, verdict, budget_s=1e9).minimal
    assert len(shown) < 20
    assert not brute_force(shown, machine)
