"""Search for a reads-from assignment: the write (the *source*) that each read saw.

A model holds if it holds under *some* assignment. If every value that is read was written once,
there is only one assignment. Otherwise even causal consistency is NP-complete to decide (Bouajjani,
Enea, Guerraoui, Hamza, POPL 2017), and a backtracking search is needed, bounded by the budget. It
assigns sources to the reads one at a time, likeliest first, and abandons a partial assignment as
soon as it shows a violation. This pruning is exact: the checks look for bad patterns that further
assignments never remove, so every skipped assignment contains a violation.

The likeliest source is the last write called before the read returned, because most systems are
correct most of the time. The first complete assignment therefore usually decides a valid history.
"""

from collections.abc import Callable, Sequence

from concur.histories.budget import Budget
from concur.histories.weaker.accesses import INITIAL, UNKNOWN, Accesses

Check = Callable[[Accesses, list[int]], list[str]]
"""Takes the accesses and each read's source, and returns the anomaly. Ignores UNKNOWN sources."""


def find_sources(
    accesses: Accesses, sources: list[int], reads: Sequence[int], check: Check, budget: Budget
) -> list[str]:
    """Return [] if some assignment of sources to `reads` passes `check`, or else the anomaly.

    `sources` comes from `fixed_sources`, and the entries for `reads` are filled in place. A caller
    that checks many parts of a history can share one list, provided that `check` looks only at the
    reads of its own part. Raises OutOfBudget.
    """
    open_ = [i for i in reads if len(accesses.candidates[i]) > 1]
    anomaly = check(accesses, sources)
    if anomaly or not open_:
        return anomaly
    choices = [_likeliest_first(accesses, i) for i in open_]
    for i, choice in zip(open_, choices, strict=True):
        sources[i] = choice[0]
    first = check(accesses, sources)
    if not first:
        return []
    for i in open_:
        sources[i] = UNKNOWN
    tried = [0] * len(open_)
    depth = 0
    cost = 1 + len(reads)
    while depth >= 0:
        if depth == len(open_):
            return []
        if tried[depth] == len(choices[depth]):
            tried[depth] = 0
            sources[open_[depth]] = UNKNOWN
            depth -= 1
            continue
        sources[open_[depth]] = choices[depth][tried[depth]]
        tried[depth] += 1
        budget.spend(cost)
        if not check(accesses, sources):
            depth += 1
    return [
        "Some values were written more than once, so a read may have seen one of several writes.",
        "No choice of writes explains all reads. The likeliest choice fails as follows:",
        *first,
    ]


def _likeliest_first(accesses: Accesses, read: int) -> list[int]:
    returned = accesses.operations[read].return_ns
    assert returned is not None  # pending reads are omitted from the accesses

    def unlikeliness(source: int) -> tuple[int, int]:
        if source == INITIAL:
            return 1, 0
        called = accesses.operations[source].call_ns
        return (0, -called) if called <= returned else (2, called)

    return sorted(accesses.candidates[read], key=unlikeliness)
