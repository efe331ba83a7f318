"""One test for each claim of the overview in mrtom.py."""

from typing import Any

import pytest

from concur.machines.kv import Put
from concur.parts.client import Reply, Request
from concur.parts.ordered import Stamped
from concur.protocols.mrtom import MRTOM
from concur.protocols.nopaxos.messages import RequestReply
from tests.mutants.mrtom import Hasty
from tests.protocols.harness import Table, apart


def group(kind: type[MRTOM] = MRTOM, replicas: int = 3, **params: Any) -> Table:
    table = Table(kind(**params), replicas, 1)
    table.write("first")
    table.run(0.2)
    table.wires.clear()
    return table


@pytest.mark.parametrize("replicas", [3, 5])
def test_a_client_gets_one_reply(replicas: int) -> None:
    table = group(replicas=replicas)
    table.ask(Put("x", 2))
    counts = []
    while table.wires:
        counts.append((type(table.wires[0][2]).__name__, table.deliver()))
    assert counts == [
        ("Request", 1), ("Stamped", replicas), ("RequestReply", replicas), ("Reply", 1),
    ]  # fmt: skip


def test_the_switch_answers_when_a_quorum_has_replied_the_leader_among_it() -> None:
    table = group()
    table.ask(Put("x", 2))
    table.deliver(Request)
    table.deliver(Stamped)
    for follower in ("r2", "r3"):
        table.deliver(RequestReply, source=follower)
    assert not table.find(Reply)
    table.deliver(RequestReply, source="r1")
    assert table.find(Reply)


def test_a_lost_message_comes_again_and_no_gap_is_agreed_on() -> None:
    table = group()
    op = table.ask(Put("x", 2))
    table.deliver(Request)
    table.take(Stamped, to="r1")
    table.settle()
    table.run(0.01)
    assert ("c1", op) in table.answers
    assert table.saw("sent_again")
    assert not table.saw("gap_agreement")


def test_a_lost_reply_is_sent_again() -> None:
    table = group()
    op = table.ask(Put("x", 2))
    table.deliver(Request)
    table.deliver(Stamped)
    table.take(RequestReply)
    table.run(0.01)
    assert ("c1", op) in table.answers
    node: Any = table.nodes["r1"]
    assert node.log.last_index == 3


def test_what_the_switch_has_no_memory_for_is_ordered_as_in_nopaxos() -> None:
    table = group(kept_bytes_max=1)
    op = table.ask(Put("x", 2))
    table.deliver(Request)
    table.deliver(Stamped)
    assert len(table.find(RequestReply, to="c1")) == 3
    table.settle()
    assert ("c1", op) in table.answers
    assert table.saw("not_kept")


def test_a_switch_that_fails_takes_nothing_with_it_that_counts() -> None:
    table = group()
    op = table.ask(Put("x", 2))
    table.deliver(Request)
    table.deliver(Stamped)
    table.restart("s1")
    table.run(0.5)
    assert ("c1", op) in table.answers
    assert table.read() == 2


def leader_alone_has_it(table: Table) -> None:
    """r1 gets a command, and r2 and r3 go on without it."""
    op = table.ask(Put("x", "mine"))
    table.deliver(Request)
    table.deliver(Stamped, to="r1")
    table.take(Stamped)
    table.deliver(RequestReply)
    table.deliver(Reply)
    answered = ("c1", op) in table.answers
    table.restart("s1")
    table.fire("r2", "leader")
    table.run(1.0, cut=apart("r1"))
    assert not answered or table.read() == "mine", "it was answered, and is gone"


def test_a_switch_that_answers_before_a_quorum_has_replied_loses_commands() -> None:
    leader_alone_has_it(group())
    with pytest.raises(AssertionError, match="it was answered, and is gone"):
        leader_alone_has_it(group(Hasty))


def test_when_the_switch_is_full_the_client_counts_the_replies() -> None:
    table = group(kept_max=1)
    kept, passed = table.ask(Put("x", 2)), table.ask(Put("y", 3))
    table.deliver(Request)
    table.deliver(Stamped)
    assert len(table.find(RequestReply, to="s1")) == len(table.find(RequestReply, to="c1")) == 3
    table.settle()
    assert table.result(kept) is table.result(passed) is None


def test_replies_that_take_longer_than_the_switch_remembers_reach_the_client_in_the_end() -> None:
    table = group()
    op = table.ask(Put("x", 2))
    for attempt in range(2):
        if attempt:
            table.fire("c1", ("retry", op))
        table.deliver(Request)
        table.deliver(Stamped)
        late = table.take(RequestReply)
        table.run(0.01, cut=apart("s1"))
        table.wires += late
        table.settle()
    assert ("c1", op) in table.answers
