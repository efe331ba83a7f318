"""One test per claim of the paper and of the package's documentation."""

from collections import Counter

import pytest

from concur.errors import BadInput
from concur.machines.kv import Get, Put
from concur.parts.client import Reply
from concur.protocols.compartmentalized_paxos import CompartmentalizedPaxos
from concur.protocols.compartmentalized_paxos.messages import Chosen, PreRead, ReadAt
from tests.protocols.compartmentalized_paxos.helpers import cluster
from tests.protocols.harness import Table, apart


def handled(table: Table) -> Counter[str]:
    """Deliver all messages, and return how many each node sent or received."""
    count: Counter[str] = Counter()
    table.settle(cut=lambda source, to: bool(count.update((source, to))))
    return count


def load_of_writes(table: Table, writes: int) -> Counter[str]:
    total: Counter[str] = Counter()
    clients = table.config.role("client")
    for number in range(writes):
        table.ask(Put("x", number), clients[number % len(clients)])
        total += handled(table)
    return total


@pytest.mark.parametrize(("replicas", "rows"), [(2, 2), (5, 3)])
def test_with_proxy_leaders_the_leader_handles_two_messages_per_slot(replicas, rows) -> None:
    load = load_of_writes(cluster(replicas, grid_rows=rows, proxy_leaders=3), 6)
    assert load["l1"] == 6 * 2
    assert load["p1"] == load["p2"] == load["p3"] == 2 * (1 + 2 * rows + replicas)


def test_without_proxy_leaders_the_leader_does_their_work() -> None:
    assert load_of_writes(cluster(proxy_leaders=0), 1)["l1"] == 1 + 2 * 2 + 3


@pytest.mark.parametrize("columns", [1, 2, 3])
def test_an_acceptor_votes_in_one_slot_for_each_column(columns: int) -> None:
    table = cluster(grid_columns=columns)
    load = load_of_writes(table, 6)
    assert {load[a] for a in table.config.role("acceptor")} == {2 * 6 // columns}


def test_every_replica_executes_each_write_and_they_share_the_replies() -> None:
    load = load_of_writes(cluster(clients=3), 6)
    assert load["r1"] == load["r2"] == load["r3"] == 6 + 2


def test_batchers_and_unbatchers_handle_the_only_messages_per_command() -> None:
    table = cluster(clients=8, batchers=1, unbatchers=1, batch_max=8, batch_delay_s=0.01)
    ops = {client: table.ask(Put("x", 1), client) for client in table.config.role("client")}
    load = handled(table)
    assert all(key in table.answers for key in ops.items())
    assert (load["b1"], load["u1"]) == (8 + 1, 1 + 8)
    assert (load["l1"], load["r1"], load["r2"]) == (2, 2, 1)


def test_a_read_involves_one_row_and_one_replica() -> None:
    table = cluster(clients=2, grid_rows=3)
    op = table.ask(Get("x"), "c2")
    assert handled(table) == {"a1": 2, "a2": 2, "r2": 2, "c2": 6}
    assert table.result(op, "c2") == 0


def test_reads_need_no_leader() -> None:
    table = cluster()
    for node in ("l1", "l2", "p1", "p2"):
        table.crash(node)
    assert table.read() == 0


def test_a_lagging_replica_holds_a_read_until_it_has_the_write() -> None:
    table = cluster(clients=2)
    write = table.ask(Put("x", 1))
    table.settle(cut=apart("r2"))
    assert ("c1", write) in table.answers
    read = table.ask(Get("x"), "c2")
    table.settle()
    assert ("c2", read) not in table.answers
    table.run(0.3)
    assert table.result(read, "c2") == 1


def test_reads_through_the_log_ask_no_acceptor() -> None:
    table = cluster(reads="log")
    op = table.ask(Get("x"))
    assert not table.find(PreRead)
    assert handled(table)["l1"] == 2
    assert table.result(op) == 0


def test_a_replica_rejects_reads_beyond_its_queue() -> None:
    table = cluster(queue_max=1)
    for seq in (1, 2):
        table.hand(("c1", "r1", ReadAt("reader", seq, b"", 99)))
    assert len(table.saw("overloaded", "r1")) == len(table.nodes["r1"].reads) == 1


def test_the_pipeline_moves_between_heartbeats() -> None:
    table = cluster(pipeline_max=4)
    before = table.time_ns
    for number in range(20):
        table.write(number)
    assert table.time_ns == before


def test_a_retry_after_a_lost_reply_is_executed_once() -> None:
    table = cluster(clients=2, batchers=2)
    op = table.ask(Put("x", 1))
    while not table.take(Reply):
        assert table.deliver()
    table.write(2, client="c2")
    table.run(1.5)
    assert table.result(op) is None
    assert table.read() == 2


def test_a_replica_executes_slots_in_order() -> None:
    table = cluster()
    table.ask(Put("x", 1))
    table.ask(Put("x", 2))
    while not table.find(Chosen):
        table.deliver()
    first, second = table.take(Chosen, to="r2")
    before = table.decided_by["r2"]
    table.hand(second)
    assert table.decided_by["r2"] == before
    table.hand(first)
    assert table.decided_by["r2"] == before + 2


@pytest.mark.parametrize("params", [{"leaders": 0}, {"grid_rows": 0}, {"batchers": -1}])
def test_an_impossible_count_is_rejected(params: dict[str, int]) -> None:
    with pytest.raises(BadInput, match=next(iter(params))):
        CompartmentalizedPaxos(**params).validate(3)
