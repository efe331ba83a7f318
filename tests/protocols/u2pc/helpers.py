"""Scenarios that the tests of U2PC share."""

from concur.parts.transactions.messages import Prepare, Status
from tests.protocols.transactions import Shards


def wipe(shards, replica):
    shards.crash(replica, wiped=True)
    shards.restart(replica, kind="wiped")


def refused_by_r1_only(protocol):
    """Return a cluster in which r1 has refused c1's x=1, y=1, and all others have locked it."""
    shards = Shards(protocol)
    shards.begin("c2", x=2)
    shards.pass_on(Prepare, to="r1")
    shards.take()
    shards.crash("c2")
    op = shards.begin("c1", x=1, y=1)
    shards.pass_on(Prepare)
    shards.pass_on(Status)
    return shards, op
