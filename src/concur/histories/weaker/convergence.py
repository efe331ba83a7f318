"""Check causal convergence (CCv): causal consistency with an agreed order of concurrent writes.

Definition (Bouajjani, Enea, Guerraoui, Hamza, POPL 2017; many systems call it causal+): there is a
causal order, and a total *arbitration* order that contains it. Each read returns the write to its
key that is last in arbitration order within its causal past. Replicas that have received the same
writes therefore hold the same values.

Algorithm (from the same paper): check the bad patterns of causal consistency (see `causal`), and
CyclicCF. If write `a` is in the causal past of a read that saw `b`, then `a` is arbitrated before
`b`: a *conflict* edge. The union of causal order and conflict edges must be acyclic. Again the last
write of each process suffices, which gives O(n k) edges for n accesses and k processes.

Caveat: neither of CCv and causal memory implies the other. Under CCv a process that learns of a
write late may see an earlier value again, if the arbitration order says so. Two processes never see
writes in opposite orders.
"""

from collections.abc import Sequence

from concur.histories.budget import Budget
from concur.histories.places import cite
from concur.histories.weaker.accesses import Accesses
from concur.histories.weaker.causal import causal_order


def convergence(accesses: Accesses, sources: Sequence[int], budget: Budget) -> list[str]:
    """Return the lines that explain a violation of causal convergence, or []."""
    order, anomaly = causal_order(accesses, sources, budget)
    if anomaly:
        return anomaly
    conflicts = [
        (write, sources[read], read)
        for read in accesses.reads
        if sources[read] >= 0
        for write in order.last_writes(accesses.key[read], read)
        if write != sources[read]
    ]
    # Conflicts are defined by the causal order alone, so they are all collected before any is
    # added.
    for write, source, read in conflicts:
        if order.before(write, source):
            continue
        if order.before(source, write):
            return [
                "Reads disagree on the order of writes (CyclicCF).",
                f"{accesses.value(source)} came before {accesses.value(write)}:",
                *order.chain(source, write),
                f"but {accesses.value(write)} before {accesses.value(source)}, because both writes "
                "are visible to this read, which saw the latter:",
                *order.path([source, read]),
            ]
        event = accesses.operations[read].index
        why = f"{cite(event)} depends on both and saw {accesses.value(source)}"
        order.infer(write, source, why)
    return []
