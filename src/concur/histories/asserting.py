"""`assert_consistent`: fail a test, with an explanation, if a history is not consistent.

The failure is an ordinary AssertionError, so pytest is not required. Under pytest, the explanation
is shown instead of a traceback through Concur.
"""

from typing import Any

from concur.errors import BadInput
from concur.histories.check import check, steps_within
from concur.histories.formats.base import plain
from concur.histories.history import History
from concur.histories.linearizability.specification import Specification
from concur.histories.models import DROPPED, UNSET
from concur.histories.models import model as named
from concur.histories.transactions.levels import TRANSACTION_MODELS
from concur.histories.verdict import Verdict


def assert_consistent(
    history: History,
    model: Specification | str = "",
    consistency: str = "linearizable",
    budget_s: float = 10.0,
    *,
    initial: Any = UNSET,
    failed_cas: str = DROPPED,
) -> Verdict:
    """Assert that a history is linearizable, or satisfies a weaker consistency model.

    Parameters
    ----------
    history : History
        The operations to check.
    model : Specification or str, optional
        The sequential specification, or its name in `concur.histories.models`. Default:
        `history.model`.
    consistency : str, default "linearizable"
        The name of a consistency model in `concur.histories.weaker`, such as "causal". For the
        models "list-append" and "rw-register", an isolation level such as "serializable".
    budget_s : float, default 10.0
        Seconds for the check. Explaining a violation may take as long again.
    initial : optional
        The initial value, as in `model()`. Only allowed if `model` is a name.
    failed_cas : {"dropped", "evidence"}, default "dropped"
        How to interpret a failed compare-and-set, as in `model()`. Only allowed if `model` is a
        name.

    Returns
    -------
    Verdict
        The verdict, which is valid.

    Raises
    ------
    AssertionError
        If the history is not consistent, if the check is undecided within `budget_s`, or if no
        operation succeeded.
    BadInput
        If no model is named, or the model does not define one of the operations.

    Examples
    --------
    >>> recorder = History.record("kv")
    >>> with recorder.operation("put", key="x", value=1):
    ...     pass  # call the database here
    >>> assert_consistent(recorder.history).valid
    True
    """
    __tracebackhide__ = True
    found: Specification | str
    if isinstance(model, str) and (model or history.model) in TRANSACTION_MODELS:
        found = model or history.model
    elif isinstance(model, str):
        found = named(model or history.model, initial=initial, failed_cas=failed_cas)
    elif initial is UNSET and failed_cas == DROPPED:
        found = model
    else:
        raise BadInput(f"model {model.name}: initial and failed_cas need a model given by name")
    limits = budget_s, steps_within(budget_s)
    if isinstance(found, str):
        from concur.histories.transactions.checker import check_transactions

        if failed_cas != DROPPED:
            raise BadInput(f"model {found}: failed_cas, expected none: it has no compare-and-set")
        start = None if initial is UNSET else initial
        verdict: Verdict = check_transactions(history, found, consistency, *limits, initial=start)
    elif consistency == "linearizable":
        verdict = check(history, found, *limits)
    else:
        from concur.histories.weaker import check_consistency

        verdict = check_consistency(history, found, consistency, *limits)
    if verdict.valid is True:
        return verdict
    lines = verdict.details()
    if verdict.valid is False:
        from concur.histories.explanation import explain

        lines = tuple(str(explain(history, found, verdict, budget_s)).splitlines())
    known = "not" if verdict.valid is False else "not known to be"
    claim = f"the history of {len(history)} operations is {known} {verdict.consistency}"
    name = found if isinstance(found, str) else found.name
    report = [f"{claim} ({name})", plain(verdict.headline), *map(plain, lines), verdict.basis]
    raise AssertionError("\n".join(report))
