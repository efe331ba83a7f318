"""Record histories of client operations and check them for linearizability or weaker consistency.

A `History` lists the invocation and the completion of each operation. Build one with a `Recorder`
or load one with `read_history`. `check` returns a `Verdict`, `explain` reduces a violation to a few
operations, and `assert_consistent` does both in a test. See docs/check.md.

`check_transactions` and `isolation_levels` check transactions. See docs/guides/transactions.md.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from concur.histories.asserting import assert_consistent
from concur.histories.check import check
from concur.histories.explanation import Explanation, explain
from concur.histories.formats import (
    JsonlWriter,
    read_edn,
    read_history,
    read_jsonl,
    write_edn,
    write_history,
    write_jsonl,
)
from concur.histories.formats.jsonl import encode_events
from concur.histories.history import CompletionType, Event, EventType, History, Operation, hooks
from concur.histories.linearizability.specification import Specification
from concur.histories.models import MODELS, Nondeterministic, model
from concur.histories.record import Recorder
from concur.histories.verdict import Valid, Verdict

if TYPE_CHECKING:
    from concur.histories.transactions.checker import check_transactions, isolation_levels

hooks.recorder, hooks.encode_events, hooks.write_jsonl = Recorder, encode_events, write_jsonl

__all__ = [
    "MODELS",
    "CompletionType",
    "Event",
    "EventType",
    "Explanation",
    "History",
    "JsonlWriter",
    "Nondeterministic",
    "Operation",
    "Recorder",
    "Specification",
    "Valid",
    "Verdict",
    "assert_consistent",
    "check",
    "check_transactions",
    "explain",
    "isolation_levels",
    "model",
    "read_edn",
    "read_history",
    "read_jsonl",
    "write_edn",
    "write_history",
    "write_jsonl",
]


def __getattr__(name: str) -> Any:
    """Import the checker of transactions on first use."""
    if name in ("check_transactions", "isolation_levels"):
        return getattr(import_module("concur.histories.transactions.checker"), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
