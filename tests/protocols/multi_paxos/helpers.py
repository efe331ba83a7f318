"""A cluster whose messages the test delivers."""

from typing import Any

from concur.machines.kv import Put
from concur.messages import Command
from concur.protocols.multi_paxos import MultiPaxos
from tests.protocols.harness import KV, Table


def value(text: str) -> tuple[Command, ...]:
    return (Command("elsewhere", 1, KV.encode(Put("x", text))),)


def cluster(replicas: int = 3, **params: Any) -> Table:
    """A cluster that r1 leads, and a client with a session."""
    params.setdefault("pre_vote", False)  # so that firing a timer starts a ballot
    table = Table(MultiPaxos(**params), replicas)
    table.run(0)
    table.write("first")
    table.run(0.3)
    table.wires.clear()
    return table


def state(table: Table, node: str) -> Any:
    return table.nodes[node]
