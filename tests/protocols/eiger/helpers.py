"""Two datacenters, and operations that stay within one."""

from concur.parts.transactions.messages import Get
from concur.protocols.eiger import Eiger
from concur.protocols.eiger.messages import Replicate
from tests.protocols.transactions import Shards


def two_datacenters(**parameters):
    """Return a cluster with c1 and c2 at r1 and s1, and c3 and c4 at r2 and s2."""
    shards = Shards(Eiger(**parameters), clients=4)
    for client, server in zip(shards.clients, ("r2", "r2", "r1", "r1"), strict=True):
        shards.begin(client, "x")
        shards.take(Get, to=server)
        shards.settle()
    return shards


def locally(shards, client, **writes):
    """Commit a write, and return the messages that would replicate it."""
    op = shards.begin(client, **writes)
    held = shards.settle_without(Replicate)
    assert shards.outcome(op) == ()
    return held
