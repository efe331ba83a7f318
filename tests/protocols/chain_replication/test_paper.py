"""One test per claim of the chain replication paper and of the package's documentation."""

import pytest

from concur.errors import BadInput
from concur.machines.kv import Get, Put
from concur.parts.client import Read, Reply
from concur.protocols.chain_replication import ChainReplication
from concur.protocols.chain_replication.messages import Ack, Heartbeat, Update
from tests.protocols.chain_replication.helpers import chain, started, suspect
from tests.protocols.harness import Table, apart


def route(table: Table) -> list[tuple[str, str, type]]:
    """Deliver everything, and return the messages in the order of their delivery."""
    seen = []
    while table.wires:
        source, to, message = wire = table.wires.pop(0)
        seen.append((source, to, type(message)))
        table.hand(wire)
    return seen


def test_a_write_visits_each_member_once_and_only_the_tail_replies() -> None:
    table = started(5)
    table.ask(Put("x", 1))
    seen = route(table)
    links = [(f"r{i}", f"r{i + 1}") for i in range(1, 5)]
    assert [(a, b) for a, b, kind in seen if kind is Update] == links
    assert [(b, a) for a, b, kind in seen if kind is Ack] == links[::-1]
    assert [a for a, _, kind in seen if kind is Reply] == ["r5"]
    assert len(seen) == 10


def test_a_read_involves_only_the_tail() -> None:
    table = started()
    table.ask(Get("x"))
    assert route(table) == [("c1", "r3", Read), ("r3", "c1", Reply)]


def test_without_leases_a_read_waits_for_a_heartbeat_round() -> None:
    table = started(reads="quorum")
    op = table.ask(Get("x"))
    table.deliver(Read)
    assert not table.find(Reply)
    table.take(Heartbeat, to="r1")  # a majority suffices
    table.settle()
    assert table.result(op) == 0


def test_updates_that_overtake_each_other_are_not_sent_again() -> None:
    table = started()
    ops = [table.ask(Put("x", value)) for value in (1, 2, 3)]
    table.deliver(to="r1")
    for wire in reversed(table.take(Update)):
        table.hand(wire)
    table.settle()
    assert [table.result(op) for op in ops] == [None] * 3
    assert not table.saw("suffix_resent")


@pytest.mark.parametrize(
    ("victim", "event", "rest"),
    [
        ("r1", "head_removed", "r2 r3"),
        ("r2", "middle_removed", "r1 r3"),
        ("r3", "tail_removed", "r1 r2"),
    ],
)
def test_a_repair_keeps_the_order_and_completes_a_write_in_flight(victim, event, rest) -> None:
    table = started(retry_s=5.0)
    op = table.ask(Put("x", 1))
    table.deliver(to="r1")
    if victim != "r2":
        table.deliver(Update, to="r2")
    table.crash(victim)
    table.take(Update)
    table.run(1.0)
    assert table.saw(event) == [(victim,)]
    assert chain(table, rest[:2]) == rest
    assert table.result(op) is None  # the client has not repeated it
    assert table.read() == 1


def test_a_removed_tail_serves_no_read_once_the_new_chain_has_committed() -> None:
    table = started()
    suspect(table, "m1", "r3")  # wrongly, while the lease of r3 has only just begun
    cut = apart("r3", "m3", "c2")
    write = table.ask(Put("x", 1))
    table.run(0.45, cut=cut)
    assert chain(table, "r1") == "r1 r2"
    assert table.saw("lease_awaited")
    early = table.ask(Get("x"), "c2")
    table.settle(cut=cut)
    assert table.result(early, "c2") == 0
    assert ("c1", write) not in table.answers

    table.run(1.0, cut=cut)
    assert table.result(write) is None
    late = table.ask(Get("x"), "c2")
    table.run(0.5, cut=cut)
    assert ("c2", late) not in table.answers
    table.run(2.0)
    assert table.result(late, "c2") == 1


def test_a_chain_never_shrinks_below_a_majority() -> None:
    table = started()
    cut = apart("r1", "m1", "c1")
    op = table.ask(Put("x", 1))
    table.run(3.0, cut=cut)
    assert ("c1", op) not in table.answers
    assert not table.saw("sealing", "m1")
    assert (chain(table, "r1"), chain(table, "r2")) == ("r1 r2 r3", "r2 r3")


def test_a_spare_stores_nothing_until_it_replaces_a_member() -> None:
    table = started(chain_length=2)
    table.run(1.0)
    assert len(table.nodes["r3"].log) == 0
    table.crash("r1")
    table.run(1.0)
    assert chain(table, "r2") == "r2 r3"
    assert table.read() == 0


@pytest.mark.parametrize("length", [2, 6])
def test_a_chain_has_from_a_majority_to_all_of_the_replicas(length: int) -> None:
    with pytest.raises(BadInput, match="expected from 3 to 5"):
        ChainReplication(chain_length=length).validate(5)
