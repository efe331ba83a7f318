"""Check a history against the consistency model that a protocol declares in its `Tags`."""

from msgspec.structs import replace

from concur.histories.budget import Budget
from concur.histories.check import check
from concur.histories.history import History
from concur.histories.linearizability.specification import Specification
from concur.histories.places import citing
from concur.histories.siblings import check_siblings
from concur.histories.verdict import Verdict
from concur.histories.weaker.catalogue import Task, parse
from concur.histories.weaker.checker import STEPS_MAX, check_model
from concur.machines.versioned import Versioned

WITHOUT_TIME = {"eventual": "monotonic-writes", "bounded-staleness": "writes-follow-reads"}
"""For each model with a deadline, the strongest model without one that it implies."""


@citing
def check_declared(
    history: History, machine: Specification, consistency: str, budget_s: float, *, timed: bool
) -> Verdict:
    """Check `history`, and return a verdict that carries the name of the declared model.

    A history that is not `timed` records only the order of events, so a model with a deadline is
    checked without it. Plain "eventual" has no deadline to check in any history; the simulator
    tests convergence after the run (`concur.simulate.convergence`).
    """
    if consistency == "linearizable":
        return check(history, machine, budget_s=budget_s)
    if consistency == "eventual" and isinstance(machine, Versioned):
        return check_siblings(history)
    checked = consistency
    if consistency == "eventual" or not timed:
        checked = WITHOUT_TIME.get(consistency.partition("=")[0], consistency)
    verdict = check_model(Task(history, machine), parse(checked), Budget(budget_s, STEPS_MAX))
    if checked != consistency and verdict.valid is True:
        verdict = replace(verdict, reason="no read contradicts the writes")
    return replace(verdict, consistency=consistency)


def needs_registers(consistency: str) -> bool:
    """Return whether a model is defined only for reads and writes. Raises BadInput if unknown."""
    return parse(consistency).consistency.registers_only
