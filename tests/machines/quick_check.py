"""A faster `check_machine` for tests that do not depend on comparing two processes."""

import pickle
from collections.abc import Iterable
from typing import Any
from unittest import mock

from concur._internal.gc_pause import gc_paused
from concur.machines import check, check_machine, probe
from tests.scale import LONG


def quick_check(machine: Any, commands: Iterable[Any] | None = None) -> None:
    """Check one seed in this process. The long suite runs the full `check_machine` instead."""
    if LONG:
        check_machine(machine, commands)
        return
    # Hypothesis registers a garbage collector callback that reads a clock, which the probe
    # would attribute to the machine.
    with gc_paused(), mock.patch.object(check, "_run", _run_here):
        check_machine(machine, commands, seeds=[0])


def _run_here(job: bytes, where: str, timeout_s: float) -> list[probe.Report]:
    parts = pickle.loads(job)
    return [probe.run(parts["machine"], parts["sequences"])] * 2
