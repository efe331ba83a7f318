"""Dynamo on the versioned machine, and the check that no put is lost."""

import pytest

from concur import Raft, Simulation
from concur.histories import History
from concur.histories.siblings import check_siblings
from concur.machines import Versioned
from concur.machines.versioned import Get, Put
from concur.messages import encode
from concur.protocols.dynamo import Dynamo
from concur.protocols.dynamo.messages import Coordinate, Queried, Query
from concur.protocols.dynamo.replica import OBJECT_BYTES_MAX
from tests.cli.guides import blocks, run_guide
from tests.protocols import harness
from tests.protocols.harness import Table

BOTH = pytest.mark.parametrize("protocol", [Dynamo(), Raft()], ids=repr)


@pytest.fixture(autouse=True)
def versioned(monkeypatch):
    monkeypatch.setattr(harness, "KV", Versioned())


@BOTH
def test_a_put_replaces_exactly_what_was_read_however_many_siblings_there_are(protocol):
    table = Table(protocol)
    for value in range(40):
        table.do(Put("x", value, ""))
    values, context = table.do(Get("x"))
    assert values == tuple(range(40))
    table.do(Put("x", "unseen", ""))
    table.do(Put("x", "merged", context))
    values, context = table.do(Get("x"))
    assert values == ("unseen", "merged")
    table.do(Put("x", None, context))
    assert table.do(Get("x"))[0] == ()


@BOTH
def test_a_context_of_another_key_or_a_damaged_one_is_refused(protocol):
    table = Table(protocol)
    table.do(Put("x", 1, ""))
    table.do(Put("y", 1, ""))
    own = table.do(Get("x"))[1]
    for context in (table.do(Get("y"))[1], own[:-4], "2" + own[1:], "1.é", "x"):
        assert "damaged or of another key" in table.do(Put("x", 2, context)).message
    assert "needs a context" in table.do(Put("x", None, "")).message
    assert table.do(Get("x")) == ((1,), own)


@BOTH
def test_a_context_of_another_cluster_replaces_nothing(protocol):
    one, two = (Simulation(protocol, machine="versioned", clients=1, seed=i) for i in (1, 2))
    for value in range(9):
        one.propose(Put("x", value, ""))
    two.propose(Put("x", "kept", ""))
    two.propose(Put("x", "new", one.propose(Get("x"))[1]))
    assert two.propose(Get("x"))[0] == ("kept", "new")


def test_a_stored_context_of_format_1_is_accepted():
    table = Table(Dynamo())
    table.do(Put("x", 1, ""))
    table.do(Put("x", 2, "1.Ml-AykgMjOCRkq1yMi44NTg5OTM0NTkyAQ=="))
    assert table.do(Get("x"))[0] == (2,)


def test_a_full_key_refuses_additions_and_accepts_a_merge():
    table = Table(Dynamo())
    ops = [table.ask(Put("x", letter * 900_000, "")) for letter in "abcde"]
    table.settle()
    assert [("c1", op) in table.answers for op in ops] == [True] * 4 + [False]
    assert len(encode(table.nodes["r1"].objects)) < OBJECT_BYTES_MAX
    op = table.ask(Put("x", "more", ""))
    table.deliver(Query)
    table.deliver(Queried)
    assert "would exceed 1 MiB" in table.result(op).message
    assert not table.find(Coordinate)
    values, context = table.do(Get("x"))
    assert len(values) == 4
    table.do(Put("x", "merged", context))
    assert table.do(Get("x"))[0] == ("merged",)


def test_a_context_from_before_a_wipe_does_not_cover_a_later_write():
    table = Table(Dynamo(n=1, r=1, w=1), replicas=1)
    table.do(Put("x", "wiped", ""))
    context = table.do(Get("x"))[1]
    table.wipe("r1")
    table.do(Put("x", "a", ""))
    table.do(Put("x", "b", context))
    assert table.do(Get("x"))[0] == ("a", "b")


def history(*events):
    made = History("versioned")
    for at, (f, value, result) in enumerate(events):
        made.complete(made.invoke(0, f, "x", value, 2 * at), "ok", result, 2 * at + 1)
    return made


def test_a_get_that_hides_a_sibling_which_its_context_covers_is_found():
    puts = [("put", (value, ""), None) for value in "ab"]
    gets = [("get", None, (values, "both")) for values in (("a",), ("a", "b"))]
    run = history(*puts, *gets, ("put", ("a c", "both"), None))
    final = history(("get", None, (("a c",), "")))
    assert "'b' to 'x' is lost" in check_siblings(run, list(final.operations())).reason


@pytest.mark.parametrize(
    ("finals", "reason"),
    [
        ([("a b", "c")], "no acknowledged put is lost"),
        ([("a b",)], "'c' to 'x' is lost"),
        ([("a", "c")], "'a b' to 'x' is lost"),
        ([("a b", "c", "d")], "no put wrote"),
        ([("c",), ("a b", "c")], "differ"),
    ],
)
def test_the_check_finds_lost_invented_and_diverged_values(finals, reason):
    puts = [("put", each, None) for each in (("a", ""), ("a b", "after a"), ("c", ""))]
    run = history(puts[0], ("get", None, (("a",), "after a")), *puts[1:])
    final = history(*(("get", None, (values, "")) for values in finals))
    verdict = check_siblings(run, list(final.operations()))
    assert reason in verdict.reason
    assert verdict.valid is reason.startswith("no ack")


def test_substitutes_whose_hints_fill_up_do_not_count_as_tolerance():
    assert Dynamo().crash_tolerance(5) == 1
    assert Dynamo(n=2, hints_max=1).crash_tolerance(5) == 0


@pytest.mark.long
def test_the_guide_runs(tmp_path):
    exec(*blocks("guides/dynamo.md", "python"), {})
    assert "No violation" in run_guide(blocks("guides/dynamo.md", "sh"), tmp_path)[0]
