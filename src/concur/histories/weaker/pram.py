"""Check PRAM (FIFO) consistency: every process sees each process's writes in program order.

Definition (Lipton and Sandberg, "PRAM: a scalable shared memory", 1988; Steinke and Nutt, "A
unified theory of shared memory consistency", JACM 51(5), 2004): for each process there is a total
order of all writes and its own reads that respects every process's program order, and in which each
read returns the last preceding write to its key.

Algorithm: saturate one view per process (see `views`) over all writes and that process's reads.
This is causal memory of the history without the other processes' reads. The order of the writes is
built once and forked for each process. If values repeat, the search for sources runs on one process
at a time, which is exact because views need not agree.

Caveats: program order crosses keys, so keys cannot be checked separately. In Viotti and Vukolic's
survey ("Consistency in non-transactional distributed storage systems", 2016), PRAM also requires
one arbitration order for all processes, which is stronger.
"""

from functools import partial

from concur.histories.budget import Budget
from concur.histories.weaker.accesses import Accesses
from concur.histories.weaker.order import Order
from concur.histories.weaker.sources import find_sources
from concur.histories.weaker.views import view


def pram(accesses: Accesses, budget: Budget) -> list[str]:
    """Return the lines that explain a violation of PRAM, or [] if every process has a view."""
    sources = accesses.fixed_sources()
    written = Order(accesses, sources, budget, writes_only=True)

    def check(chain: list[int], reads: list[int], _: Accesses, sources: list[int]) -> list[str]:
        order = written.seen_by(chain, sources)
        if order.cycle:
            return ["Each of these operations must precede the next:", *order.cycle]
        return view(order, reads, budget)

    for chain in accesses.processes:
        reads = [i for i in chain if not accesses.is_write[i]]
        if not reads or len(chain) == 1:
            continue  # a single access always has a view
        anomaly = find_sources(accesses, sources, reads, partial(check, chain, reads), budget)
        if anomaly:
            process = accesses.operations[chain[0]].process
            return [f"Process {process} has no view of all writes:", *anomaly]
    return []
