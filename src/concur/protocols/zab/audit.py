"""Invariants over the replicas of Zab (`concur.audits`)."""

from collections.abc import Iterator, Mapping
from typing import Any

from concur.audits import Memory, Standing, audit_crash_vectors, audit_logs, of_class
from concur.protocols.zab.replica import Replica


def audit(nodes: Mapping[str, Any], memory: Memory) -> Iterator[str]:
    """Commits survive any discovery, and a follower holds only what its leader has proposed."""
    members = (r for r in of_class(nodes, Replica).values() if r.id in r.config.members)
    voters = [r for r in members if not (r.recovering or r.installing)]
    yield from audit_logs({r.id: _standing(r) for r in voters}, memory)
    yield from audit_crash_vectors(voters, lambda ids: len(ids) >= voters[0].majority)
    for leader in [r for r in voters if r.leads()]:
        for r in voters:
            last = r.epoch_at(r.log.last_index), r.log.last_index
            inherited = last[0] < r.current_epoch == leader.current_epoch
            if inherited and last[1] > r.committed and not leader.holds(last):
                yield f"{r.id} is synchronized with {leader.id}, which lacks its transaction {last}"


def _standing(r: Replica) -> Standing:
    logged = {follower: (r.current_epoch, index) for follower, index in r.logged.items()}
    return Standing(
        r, r.born, r.accepted_epoch, r.recency, r.log, lambda ids: len(ids) >= r.majority, logged
    )
