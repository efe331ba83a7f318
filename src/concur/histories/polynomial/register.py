"""Decide linearizability of a read/write register with unique writes, in O(n log n).

The general problem is NP-complete, but only because of values that are written twice. If every
value that is read was written once, each read identifies its write. The operations on one value
form a *cluster*, which must be contiguous in any linearization.

Algorithm (Gibbons and Korach, "Testing shared memories", SIAM J. Computing 26(4), 1997): if a
cluster's first return precedes its last call, the register must hold the value throughout the
interval between them, the cluster's *forward zone*. Otherwise the interval from the last call to
the first return is its *backward zone*, and the register must hold the value at some point in it.
The history is linearizable iff no read returns before its write is called, the forward zones are
pairwise disjoint, and no backward zone lies inside a forward zone.

Special cases:

* The initial value counts as a write that returned before every other event.
* A pending write never returns. If it is not read, its zone extends to infinity and lies inside no
  other zone.
* A value that is never read may be written twice. Each such write is a cluster of its own.
* If a value that is read has two writes, the decider detects this and declines.
"""

from collections.abc import Sequence
from typing import Any

from concur.histories.explain import describe, phrase
from concur.histories.history import Operation
from concur.histories.identity import identity
from concur.histories.linearizability.specification import Specification
from concur.histories.linearizability.timeline import NEVER, Timeline
from concur.histories.places import cite
from concur.histories.polynomial.base import INITIAL, READS, WRITES, Decision, explain_precedence
from concur.histories.polynomial.overlap import overlap


class Cluster:
    """The write and the reads of one value, summarised by their first return and last call."""

    __slots__ = ("called_last", "first_return", "last_call", "returned_first", "write")

    def __init__(self, write: int, call: int, first_return: int) -> None:
        self.write = write  # position of the write
        self.last_call = call  # rank of the last call
        self.called_last = write  # position of the operation that was called last
        self.first_return = first_return  # rank of the first return
        self.returned_first = write  # position of the operation that returned first


def decide_register(
    operations: Sequence[Operation],
    positions: Sequence[int],
    timeline: Timeline,
    specification: Specification,
) -> Decision | None:
    """Decide one register in O(n log n) for n positions.

    Return None if an operation is neither a read nor a write, if a value that is read was written
    more than once, or if a write's recorded result is a different value.
    """
    calls, returns = timeline.calls, timeline.returns
    initial = getattr(specification, "start", None)
    clusters = [Cluster(INITIAL, -1, -1)]
    of: dict[Any, Cluster | None] = {identity(initial): clusters[0]}  # None: written twice
    reads = []
    for position in positions:
        op = operations[position]
        if op.f in READS:
            reads.append(position)
            continue
        if op.f not in WRITES:
            return None
        value = identity(op.value)
        if op.type == "ok" and op.result is not None and identity(op.result) != value:
            return None
        cluster = Cluster(position, calls[position], returns[position])
        clusters.append(cluster)
        of[value] = None if value in of else cluster
    orphan = early = INITIAL
    for position in reads:
        value = identity(operations[position].result)
        if value not in of:
            orphan = position
            continue
        seen = of[value]
        if seen is None:
            return None
        if calls[position] > seen.last_call:
            seen.last_call, seen.called_last = calls[position], position
        if returns[position] < seen.first_return:
            seen.first_return, seen.returned_first = returns[position], position
            if seen.write != INITIAL and returns[position] < calls[seen.write]:
                early = position
    if orphan != INITIAL:
        text = phrase(operations[orphan].result)
        lines = [describe(operations[orphan]), f"  but {text} was never written"]
        return Decision(lines, [orphan])
    if early != INITIAL:
        write = of[identity(operations[early].result)]
        assert write is not None
        lines = [
            describe(operations[early]),
            "  but it returned before that value's only write was called:",
            describe(operations[write.write]),
        ]
        return Decision(lines, [early, write.write])

    def order() -> list[int]:
        """Order the clusters by the start of their zones, each write before its reads.

        If an operation of cluster `a` returned before one of cluster `b` was called, the zone of
        `a` starts earlier, whichever of the two zones are forward (forward zones do not overlap). A
        pending write that was never read is omitted.
        """
        saw: dict[Any, list[int]] = {}
        for position in sorted(reads, key=calls.__getitem__):
            saw.setdefault(of[identity(operations[position].result)], []).append(position)
        order = []
        for cluster in sorted(clusters, key=lambda c: min(c.last_call, c.first_return)):
            if cluster.write != INITIAL and cluster.first_return < NEVER:
                order.append(cluster.write)
            order += saw.get(cluster, ())
        return order

    violation = overlap(clusters)
    return _contradiction(operations, *violation, initial) if violation else Decision(order=order)


def _contradiction(
    operations: Sequence[Operation], first: Cluster, second: Cluster, initial: Any
) -> Decision:
    """Explain that each cluster has an operation that precedes one of the other cluster."""

    def value(cluster: Cluster) -> Any:
        return initial if cluster.write == INITIAL else operations[cluster.write].value

    def before(a: Cluster, b: Cluster) -> list[str]:
        return explain_precedence(operations, value(a), a.returned_first, value(b), b.called_last)

    once = [
        f"{phrase(value(c))} was written only once, "
        + (
            "as the initial value"
            if c.write == INITIAL
            else f"by {cite(operations[c.write].index)}"
        )
        for c in (first, second)
    ]
    core = {
        p
        for c in (first, second)
        for p in (c.write, c.returned_first, c.called_last)
        if p != INITIAL
    }
    return Decision([*before(first, second), *before(second, first), *once], sorted(core))
