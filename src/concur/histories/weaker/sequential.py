"""Check sequential consistency: one legal order of all operations that respects program order.

Definition (Lamport, "How to make a multiprocessor computer that correctly executes multiprocess
programs", IEEE Trans. Computers, 1979; Attiya and Welch, "Sequential consistency versus
linearizability", TOCS 12(2), 1994): linearizability without the real-time order between processes.

Algorithm: a linearizable history is sequentially consistent, and linearizability is cheaper to
check, so the caller tries it first. For reads and writes of unique values, `saturation` refutes
most invalid histories and the `frontier` search decides the rest. Repeated values and all other
machines use the search alone.

Caveats: sequential consistency is not local. Two keys may each be sequentially consistent while
their combination is not, so one search covers the whole history. A process that never communicates
may lag arbitrarily far behind.
"""

from collections.abc import Sequence

from concur.histories.budget import Budget
from concur.histories.explain import describe
from concur.histories.history import History, Operation
from concur.histories.identity import grouped
from concur.histories.linearizability.relevant import Relevant
from concur.histories.linearizability.specification import Specification
from concur.histories.weaker.accesses import Accesses
from concur.histories.weaker.frontier import Machines, Registers, advance
from concur.histories.weaker.saturation import saturate


def sequential_registers(accesses: Accesses, budget: Budget) -> list[str]:
    """Check registers with unique values. Return the anomaly, or [] if the model holds."""
    sources = accesses.fixed_sources()
    order, anomaly = saturate(accesses, sources, budget)
    if anomaly:
        return anomaly
    rules = Registers(order)
    stuck = advance(accesses.processes, [False] * len(accesses), rules, budget)
    return [] if stuck is None else _explain(accesses.operations, accesses.processes, stuck)


def sequential(history: History, machine: Specification, budget: Budget) -> list[str]:
    """Check any machine by search. Return the anomaly, or [] if the model holds."""
    relevant = Relevant(history.operations(), machine)
    operations = relevant.operations
    processes = list(grouped(range(len(operations)), lambda i: operations[i].process).values())
    optional = [op.type == "info" for op in operations]
    stuck = advance(processes, optional, Machines(relevant, machine), budget)
    return [] if stuck is None else _explain(operations, processes, stuck)


def _explain(
    operations: Sequence[Operation], chains: Sequence[Sequence[int]], stuck: Sequence[int]
) -> list[str]:
    done = sum(stuck)
    total = sum(map(len, chains))
    waiting = [
        "  " + describe(operations[chain[at]])
        for chain, at in zip(chains, stuck, strict=True)
        if at < len(chain)
    ]
    return [
        f"The longest legal prefix of any order has {done} of {total} operations. "
        "None of these can follow it:",
        *waiting,
    ]
