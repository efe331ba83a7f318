"""How long a load must last to meet the faults of a schedule."""

from concur.faults.base import Fault
from concur.faults.catalogue import Lasting
from concur.faults.schedule import HEAL, Schedule, read_schedule, schedule_file


def fixed_end_s(spec: str | Schedule) -> float:
    """Return when the last fault with a fixed time ends. Raises BadInput for an invalid file.

    That is 0 for a generated schedule, which follows the length of the run.
    """
    if (path := schedule_file(spec)) is not None:
        spec = read_schedule(path)
    if not isinstance(spec, Schedule):
        return 0.0
    return max((_end_s(fault, spec.heal_at_s) for fault in spec.faults), default=0.0)


def _end_s(fault: Fault, heal_at_s: float) -> float:
    if isinstance(fault, Lasting) or fault.momentary:  # its effect needs time to show
        return fault.at_s / HEAL
    return min(fault.at_s + (fault.for_s or heal_at_s), heal_at_s)
