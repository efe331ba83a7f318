"""A cluster whose messages the test delivers."""

from typing import Any

from concur.machines.kv import Get, Put
from concur.protocols.compartmentalized_paxos import CompartmentalizedPaxos
from tests.protocols.harness import Table


def cluster(replicas: int = 3, clients: int = 1, **params: Any) -> Table:
    """Return a cluster with a leader, in which every client has a session and knows a row."""
    params.setdefault("pre_vote", False)  # so that firing a timer starts a ballot
    table = Table(CompartmentalizedPaxos(**params), replicas, clients)
    table.run(0)
    for client in table.config.role("client"):
        table.ask(Put("x", 0), client)
        table.ask(Get("x"), client)
    table.run(0.02)
    return table
