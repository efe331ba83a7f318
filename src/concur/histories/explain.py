"""Format values and operations for the anomaly lines of a verdict."""

from collections.abc import Sequence
from typing import Any

from concur.histories.history import Operation
from concur.histories.places import cite

PHRASE_CHARS_MAX = 60


def phrase(value: Any) -> str:
    """Return the repr of `value`, truncated to a readable length."""
    text = repr(value)
    return text if len(text) <= PHRASE_CHARS_MAX else text[: PHRASE_CHARS_MAX - 3] + "..."


def describe(op: Operation) -> str:
    """Describe an operation in one line: process, call, outcome, times and event numbers."""
    arguments = ", ".join(phrase(v) for v in (op.key, op.value) if v is not None)
    if op.type == "ok":
        outcome = "ok" if op.result is None and op.value is not None else phrase(op.result)
    elif op.type == "fail":
        outcome = f"failed ({op.error})" if op.error else "failed"
    else:
        outcome = "unknown"
    events = cite(op.index, op.return_index)
    span = f"from {_seconds(op.call_ns)} on"
    if op.return_ns is not None:
        span = f"{_seconds(op.call_ns)} to {_seconds(op.return_ns)}"
    return f"process {op.process}: {op.f}({arguments}) -> {outcome}, {span} ({events})"


def _seconds(time_ns: int) -> str:
    return f"{time_ns / 1e9:.9f}".rstrip("0").rstrip(".") + "s"


def indented(operations: Sequence[Operation], most: int, indent: str = "  ") -> list[str]:
    """Describe the first `most` operations in a line each, and count the others."""
    lines = [indent + describe(op) for op in operations[:most]]
    return lines + [f"{indent}and {len(operations) - most} more"] * (len(operations) > most)


def on_key(key: Any) -> str:
    """Return " on <key>" for use in a verdict's reason; "" if there is only one object."""
    return "" if key is None else f" on {phrase(key)}"
