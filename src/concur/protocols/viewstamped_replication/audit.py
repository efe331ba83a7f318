"""Invariants over the replicas of Viewstamped Replication (`concur.audits`)."""

from collections.abc import Iterator, Mapping
from typing import Any

from concur.audits import Memory, Standing, audit_crash_vectors, audit_logs, of_class
from concur.protocols.viewstamped_replication.replica import BaseReplica


def audit(nodes: Mapping[str, Any], memory: Memory) -> Iterator[str]:
    """In the latest epoch, commits survive any view change."""
    active = [r for r in of_class(nodes, BaseReplica).values() if r.is_active()]
    epoch = max([r.epoch for r in active], default=0)
    latest = [r for r in active if r.epoch == epoch and not r.awaits_disk]
    yield from audit_logs({r.id: _standing(r) for r in latest}, memory)
    yield from audit_crash_vectors(
        latest,
        lambda ids: latest[0].is_quorum(ids),
        lambda r: r.born > r.configuration.born_of(r.id),
    )


def _standing(r: BaseReplica) -> Standing:
    acks = {backup: (r.view, op_number) for backup, op_number in r.acks.items()}
    recency = r.last_normal_view, r.op_number
    return Standing(r, r.born, r.view, recency, r.log, lambda ids: r.is_quorum(tuple(ids)), acks)
