"""Describe this machine, and tell whether it is idle."""

import os
import platform
import re
from pathlib import Path
from statistics import median

import psutil

from benchmarks.common import calibration_s, sync_ms
from benchmarks.manual.markdown import number, paragraph
from benchmarks.manual.pages import Blocks
from concur.compiled import IN_USE

IDLE_CORES_MAX = 0.2
PATIENCE_S = 20


def becomes_idle() -> bool:
    """Wait up to `PATIENCE_S` for a second in which the machine is idle."""
    for _ in range(PATIENCE_S):
        busy_cores = sum(psutil.cpu_percent(interval=1, percpu=True)) / 100
        if busy_cores <= IDLE_CORES_MAX:
            return True
    return False


def describe(quick: bool) -> Blocks:
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.M)
    processor = model[1] if model else platform.machine()
    cores = len(os.sched_getaffinity(0))
    python = f"{platform.python_implementation()} {platform.python_version()}"
    build = "the compiled modules" if IN_USE else "the pure build"
    loop_s = median(calibration_s() for _ in range(1 if quick else 5))
    sync = sync_ms(Path(), 200, append=True)
    text = paragraph(
        f"The machine has {cores} cores ({processor}), {platform.system()}, {python} and {build}.",
        f"Five million additions in Python take {number(loop_s, 2)} s, "
        f"and an `fdatasync` takes {number(sync, 2)} ms.",
    )
    return {"machine": text}
