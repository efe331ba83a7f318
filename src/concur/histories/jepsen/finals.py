"""Find the final reads of an object: those that a test makes after the system has settled."""

from concur.histories.history import Operation


def final_reads(operations: list[Operation], marked: set[int]) -> tuple[list[Operation], bool]:
    """Return the final reads, whatever their outcomes, and whether the file marks them.

    `marked` has the indices of the events with `final?`. Without any, a process's last operation is
    final if it is a read that began after every add. A failed read that was retried is left out.
    """
    last = {op.process: op for op in operations}
    reads = [op for op in operations if op.f == "read"]
    if found := [op for op in reads if op.index in marked or op.return_index in marked]:
        return [op for op in found if op.type == "ok" or last[op.process] is op], True
    adds = (op for op in operations if op.f == "add" and op.type != "fail")
    quiet_ns = max((op.return_ns or op.call_ns for op in adds), default=float("-inf"))
    return [op for op in reads if last[op.process] is op and op.call_ns >= quiet_ns], False


def ended_before(op: Operation, other: Operation) -> bool:
    """Return whether `op` is known to have returned before `other` was called."""
    if op.process == other.process:
        return op.index < other.index
    return op.return_ns is not None and op.return_ns < other.call_ns
