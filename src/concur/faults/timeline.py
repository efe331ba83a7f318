"""Describe faults for the timelines in reports and diagrams."""

import msgspec

from concur.faults.base import Fault
from concur.faults.catalogue import Partition


class FaultSpan(msgspec.Struct, frozen=True):
    """A fault's description (`what`), with its start and end in seconds of the run."""

    from_s: float
    to_s: float
    what: str


def describe_fault(fault: Fault) -> str:
    """Return `str(fault)`, except that a partition counts its clients instead of listing them."""
    if not isinstance(fault, Partition):
        return str(fault)
    sides = []
    for group in fault.groups:
        clients = sum(host.startswith("c") for host in group)
        named = [host for host in group if not host.startswith("c")]
        named += [f"{clients} client{'s'[: clients != 1]}"] if clients else []
        sides.append(" ".join(named))
    return f"partition {' | '.join(sides)}"
