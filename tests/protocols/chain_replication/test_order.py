"""A chain returns to the order of its replicas."""

import pytest

from concur.machines.kv import Put
from tests.protocols.chain_replication.helpers import chain, started
from tests.protocols.harness import apart


@pytest.mark.parametrize("number", "12")
def test_a_member_that_returns_gets_its_place_back(number: str) -> None:
    table = started()
    table.run(1.5, cut=apart(f"r{number}", f"m{number}"))
    table.write(1)
    table.run(5.0)
    assert [chain(table, node) for node in ("r1", "r2", "r3")] == ["r1 r2 r3"] * 3
    assert table.read() == 1
    changes = len(table.saw("sealing"))
    table.run(5.0)
    assert len(table.saw("sealing")) == changes


def test_a_master_is_on_probation_after_a_restart_although_it_stores_nothing() -> None:
    table = started()
    assert table.nodes["m3"].may_join
    table.crash("m3")
    table.start("m3", "new")
    assert not table.nodes["m3"].may_join


def test_the_preferred_head_takes_over_although_writes_are_under_way() -> None:
    table = started()
    table.run(1.5, cut=apart("r1", "m1"))
    table.write(1)
    while chain(table, "r2") != "r2 r3 r1" or table.nodes["m2"].misordered is None:
        table.run(0.1)
    op = table.ask(Put("x", 2))
    table.deliver(to="r2")
    table.take(to="r3")
    assert table.nodes["r2"].last > table.nodes["r1"].last
    table.fire("m2", "reorder")
    table.settle()
    assert chain(table, "r2") == "r1 r2 r3"
    table.run(3.0)
    assert table.result(op) is None
    assert table.read() == 2


def test_a_member_that_keeps_failing_seldom_gets_its_place_back() -> None:
    table = started()
    for _ in range(8):
        table.run(1.5, cut=apart("r2", "m2"))
        table.run(3.0)
    assert 1 <= len(table.saw("reordered")) <= 3


@pytest.mark.parametrize("numbers", ["1", "3", "12"])
def test_spares_make_way_for_members_that_return(numbers: str) -> None:
    table = started(5, chain_length=3)
    table.run(3.0, cut=apart(*(role + number for number in numbers for role in "rm")))
    assert "r4" in chain(table, "r4")
    table.write(1)
    table.run(7.0)
    assert {chain(table, f"r{number}") for number in "12345"} == {"r1 r2 r3"}
    assert table.read() == 1
