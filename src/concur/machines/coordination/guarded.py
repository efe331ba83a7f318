"""A put on condition of the old value's prefix, as a transaction that every release executes."""

from concur.machines.base import INT_MAX
from concur.machines.coordination.commands import Compare, Put, Range, Txn, prefix_end

ABORT = (Range(b"\0", revision=INT_MAX),)
"""A branch that has its whole command refused with `FUTURE_REVISION`, however deep it is nested."""


def put_if_prefix(put: Put, prefix: bytes) -> Txn:
    """Return `put`, made to `ABORT` if its key has a value that does not start with `prefix`."""
    above = Txn((Compare(put.key, "value", ">", prefix_end(prefix)),), ABORT, (put,))
    return Txn((Compare(put.key, "value", "<", prefix),), ABORT, (above,))
