"""Rehearse a recommendation on this machine, and set the result beside the simulator's."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import msgspec

from concur.errors import BadInput, between
from concur.rehearsal import Figures, Rehearsal, predict, rehearse_deployment, side_by_side
from concur.score.losses import Loss, losses_of
from concur.score.run import run
from concur.search.failures import failure_setting, loss_tasks, noise_tasks, worst_loss
from concur.search.results import SearchResult, Trial
from concur.search.space import overloaded_servers
from concur.serve.config import runs_on_tcp


class Rehearsed(msgspec.Struct, frozen=True):
    """The `measured` figures of a real cluster, the `predicted` ones, and `notes` on both."""

    measured: Rehearsal
    predicted: Figures
    notes: tuple[str, ...] = ()

    def __str__(self) -> str:
        table = side_by_side(self.measured, self.predicted)
        return "\n".join(("Rehearsed on this machine:", table, *self.notes))

    __repr__ = __str__

    def as_json(self) -> dict[str, Any]:
        """Return the attributes as `concur search --rehearse --json` prints them."""
        return dict(msgspec.to_builtins(self))


def rehearse_best(
    found: SearchResult, seconds: float, progress: Callable[[str], None]
) -> Rehearsed:
    """Do the work of `ProtocolSearch.rehearse`, which documents it."""
    between("seconds", seconds, 0.1, 3600)
    if (best := found.best) is None:
        raise BadInput("there is no recommendation, so nothing can be rehearsed")
    one, notes = best.deployment, []
    runs_on_tcp(one.protocol)
    given, worst = failure_setting(one, found.setting), _worst_region(found, best)
    lose = worst.region if worst else None
    measured = _outside_event_loop(
        partial(rehearse_deployment, one, given, lose, seconds=seconds, progress=progress)
    )
    if worst is None:
        notes.append("No region was killed: this placement cannot survive the loss of each.")
    elif worst.leaders[0] is not None and set(worst.leaders) != {measured.leader}:
        # Latency depends on which replica wins the election, so compare like with like.
        if alike := [r for r in worst.runs if r.leader_region_at_end == measured.leader]:
            (worst,) = losses_of(alike)
            notes.append(f"The prediction is from the seeds in which {measured.leader} took over.")
        else:
            notes.append(f"The new leader was in {measured.leader}, unlike in any simulated run.")
    if given.workload != found.setting.workload:
        notes.append("Both columns are for the lighter load of the runs with losses.")
        given = noise_tasks(one, found.setting, 0)[0].setting
    return Rehearsed(measured, predict(one, given, worst, best.effort.seeds), tuple(notes))


def _worst_region(found: SearchResult, best: Trial) -> Loss | None:
    """Return the worst loss of a region, or None if the placement does not survive every one."""
    one = best.deployment
    if found.survive == "region" and best.row.losses:
        return worst_loss(best.row.losses)
    if overloaded_servers(one.protocol, one.regions, "region"):
        return None
    tasks = (t for s in best.effort.seeds for t in loss_tasks(one, found.setting, "region", s))
    return worst_loss(losses_of(map(run, tasks)))


def _outside_event_loop(measure: Callable[[], Rehearsal]) -> Rehearsal:
    """Call `measure`, in another thread if this one runs an event loop, as a notebook's does."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(measure).result()
    return measure()
