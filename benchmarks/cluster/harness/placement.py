"""Pin the servers and the load generator to CPUs.

With fewer CPUs than processes, placement alone changes the results severalfold, and no placement is
best for every system. Each result is therefore reported with its placement, and systems are
compared at their best placements.
"""

import os

from benchmarks.cluster.harness.processes import pin
from benchmarks.cluster.harness.system import System

PLACEMENTS = {
    "free": "all processes may run on all CPUs",
    "leader": "the leader, or the only server, has the first CPU; all others share the rest",
    "generator": "the generator has the last CPU; all servers share the rest",
}


def place(how: str, system: System, cpus: list[int]) -> None:
    """Pin this process, which is the load generator, and all servers of `system`."""
    leader = system.pids[system.leader() or 0]
    first, rest, last = cpus[:1], cpus[1:] or cpus, cpus[-1:]
    for pid in [os.getpid(), *system.pids]:
        if how == "free":
            allowed = cpus
        elif how == "leader":
            allowed = first if pid == leader else rest
        else:
            allowed = last if pid == os.getpid() else cpus[:-1] or cpus
        pin(pid, allowed)
