"""Find out through fresh writes whether a cluster has failed over, and whether it has recovered."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from concur.blackbox.system import Cluster

RETRY_S = 0.25
RECOVERY_S_MAX = 30.0
"""How long a fresh write may take after a fault, and then how long its read may."""

T = TypeVar("T")


async def first_write(cluster: Cluster, nodes: Sequence[str], limit_s: float) -> object | None:
    """Write through each of `nodes` until one succeeds. Return its receipt, or None."""
    return await _first(cluster.write_fresh, nodes, limit_s)


async def check_writes(cluster: Cluster, fault: str) -> bool:
    """Return whether a fresh write succeeds after `fault`. If not, leave the run undecided."""
    if await first_write(cluster, cluster.targets(), RECOVERY_S_MAX) is not None:
        return True
    cluster.doubts.append(
        f"the system did not recover: no write succeeded within {RECOVERY_S_MAX:g} s "
        f"of the end of a fault ({fault})"
    )
    return False


async def check_recovery(cluster: Cluster) -> None:
    """Leave the run undecided unless a fresh write succeeds, and another client reads it."""
    receipt = await first_write(cluster, cluster.targets(), RECOVERY_S_MAX)

    async def read(node: str) -> bool | None:
        return await cluster.read_fresh(node, receipt) or None

    if receipt is None:
        problem = "no write succeeded"
    elif not await _first(read, cluster.targets(), RECOVERY_S_MAX):
        problem = "no other client read a fresh write"
    else:
        return
    cluster.doubts.append(
        f"the system did not recover: after the faults, {problem} within {RECOVERY_S_MAX:g} s"
    )


async def _first(
    attempt: Callable[[str], Awaitable[T | None]], nodes: Sequence[str], limit_s: float
) -> T | None:
    """Repeat `attempt` at all nodes side by side, and return the first result that is not None."""

    async def repeat(node: str) -> T:
        while (result := await attempt(node)) is None:
            await asyncio.sleep(RETRY_S)
        return result

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(repeat(node)) for node in nodes]
        done, pending = await asyncio.wait(
            tasks, timeout=limit_s, return_when=asyncio.FIRST_COMPLETED
        )
        for task in pending:
            task.cancel()
    return done.pop().result() if done else None
