"""A lagging replica, and the steps of its snapshot transfer."""

from typing import Any

from concur.parts.transfer import FetchSnapshot, SnapshotChunk
from concur.protocols.multi_paxos import MultiPaxos
from concur.protocols.multi_paxos.messages import LearnRequest
from tests.protocols.harness import Table, apart


def lagging(**params: Any) -> Table:
    """r1 leads, r3 lags behind a snapshot, and the first chunk is on its way to it."""
    table = Table(
        MultiPaxos(snapshot_every=10, lag_max=0, batch_max=1, chunk_bytes_max=50, **params), 3
    )
    table.run(0)
    for number in range(26):
        table.ask(_put(number))
        table.settle(cut=apart("r3"))
    table.fire("r1", "heartbeat")
    table.deliver()
    table.take()
    table.fire("r3", "catch-up")
    table.deliver(LearnRequest)
    return table


def _put(number: int) -> Any:
    from concur.machines.kv import Put

    return Put(f"k{number}", number)


def step_through(table: Table) -> int:
    """Let chunks and requests alternate until the transfer is over; how many chunks it took."""
    chunks = 0
    while table.find(SnapshotChunk):
        chunks += table.deliver(SnapshotChunk)
        table.deliver(FetchSnapshot)
    return chunks


def installed(table: Table) -> bool:
    one, three = table.nodes["r1"], table.nodes["r3"]
    return bool(table.saw("snapshot_installed", "r3")) and three.executed >= one.executed - 10
