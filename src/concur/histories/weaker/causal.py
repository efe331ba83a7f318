"""Check causal consistency (CC): a read that sees a write also sees all that the write depends on.

Definition (Bouajjani, Enea, Guerraoui, Hamza, "On verifying causal consistency", POPL 2017): there
is a strict partial order, the *causal order*, that contains program order, such that each read is
explained by some linear extension of its causal past. Different reads, even of one process, may use
different extensions.

Algorithm (from the same paper): with unique values, a read's write must lie in its causal past. The
least causal order is therefore the transitive closure of program order and reads-from, and CC holds
iff it has none of four *bad patterns*:

* ThinAirRead: a read returns a value that was never written.
* CyclicCO: the causal order has a cycle.
* WriteCOInitRead: a read returns the initial value, but its causal past has a write to the key.
* WriteCORead: a read sees write `a`, but another write `b` to the key lies causally between them.

With vector clocks it suffices to examine the last write of each process in a read's causal past.
This takes O(n k log n) for n accesses that each depend on at most k processes.

Caveats: causality crosses keys, so keys cannot be checked separately. Real time is irrelevant.
"""

from collections.abc import Sequence

from concur.histories.budget import Budget
from concur.histories.weaker.accesses import INITIAL, UNKNOWN, Accesses
from concur.histories.weaker.order import Order


def causal(accesses: Accesses, sources: Sequence[int], budget: Budget) -> list[str]:
    """Return the lines that explain a violation of causal consistency (CC), or []."""
    return causal_order(accesses, sources, budget)[1]


def causal_order(
    accesses: Accesses, sources: Sequence[int], budget: Budget
) -> tuple[Order, list[str]]:
    """Return the least causal order, and the explanation of its first bad pattern, if any."""
    order = Order(accesses, sources, budget)
    if order.cycle:
        return order, ["Each of these operations must precede the next (CyclicCO):", *order.cycle]
    for read in accesses.reads:
        source = sources[read]
        if source == UNKNOWN:
            continue
        for write in order.last_writes(accesses.key[read], read):
            budget.spend()
            if write == source:
                continue
            if source == INITIAL:
                text = "A read returned the initial value, but a write causally precedes it"
                return order, [f"{text} (WriteCOInitRead):", *order.chain(write, read)]
            if order.before(source, write):
                return order, [
                    f"{accesses.value(source)} was read, but it had been causally overwritten by "
                    f"{accesses.value(write)} (WriteCORead).",
                    *order.overwritten(source, write, read),
                ]
    return order, []
