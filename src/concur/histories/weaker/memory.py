"""Check causal memory (CM): each process sees all writes in one order that respects causality.

Definition (Ahamad, Neiger, Burns, Kohli, Hutto, "Causal memory", Distributed Computing 9, 1995, in
the form given by Bouajjani, Enea, Guerraoui, Hamza, POPL 2017): there is a causal order such that,
for each access, some linear extension of its causal past explains all reads of its process up to
that access. Different processes may order concurrent writes differently.

Algorithm: check the bad patterns of causal consistency (CC, see `causal`), then saturate one view
per process (see `views`). One view suffices, because the view of a process's last access contains
those of its earlier ones. With n accesses and k processes this takes O(n k) per process if no edge
is inferred.

Caveats: neither of CM and causal convergence implies the other. If values repeat, the definition
lets a read be explained by one write in its own order, and by another write in the order of a later
access. A reads-from assignment that passes then proves CM. If none passes, that proves a violation
only if none passes CC either; otherwise the verdict is "unknown".
Ahamad et al. require one assignment for all processes, which is stronger only if values repeat.
"""

from collections.abc import Sequence

from concur.histories.budget import Budget
from concur.histories.weaker.accesses import Accesses
from concur.histories.weaker.causal import causal_order
from concur.histories.weaker.views import view


def memory(accesses: Accesses, sources: Sequence[int], budget: Budget) -> list[str]:
    """Return the lines that explain a violation of causal memory, or []."""
    order, anomaly = causal_order(accesses, sources, budget)
    if anomaly:
        return anomaly
    for chain in accesses.processes:
        reads = [i for i in chain if not accesses.is_write[i]]
        if len(reads) > 1:  # CC already explains any single read
            anomaly = view(order.fork(), reads, budget)
            if anomaly:
                return anomaly
    return []
