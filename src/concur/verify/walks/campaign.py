"""Run random walks in several processes, with an independent search for each range of seeds.

Like a sweep of simulations, this scales by seeds: across cores, and across machines that are given
different seeds. Each search has its own model and coverage, so its findings depend only on its
seeds. The violation from the lowest range is reported, whatever the number of processes.
"""

import warnings
from collections.abc import Callable, Iterable
from concurrent.futures import BrokenExecutor
from itertools import count
from time import monotonic
from typing import Any

import msgspec

from concur._internal.parallel import in_processes
from concur._internal.plural import counted
from concur.errors import whole
from concur.verify.budget import Budget, Progress, StoppedBy
from concur.verify.exploration import Exploration, coverage
from concur.verify.large.fingerprints import fingerprints
from concur.verify.large.parallel import PROCESSES_MAX, Make, follow
from concur.verify.model import Model
from concur.verify.nodes.node_system import NodeSystem
from concur.verify.walks.phases import PhaseGuide
from concur.verify.walks.walk import walk

WALKS_EACH = 200_000
"""The number of walks per search: enough to reach bugs that need several phases."""
SEEDS_MAX = 10_000_000

"""(model, budget, first seed, number of walks) -> result"""


def walk_from(model: Model[Any], budget: Budget, seed: int, walks: int) -> Exploration:
    """Run walks with the best guide that is available for `model`."""
    guide = PhaseGuide(model) if isinstance(model, NodeSystem) else None
    return walk(model, budget, seed=seed, walks_max=walks, guide=guide)


class _Range(msgspec.Struct, frozen=True):
    make: Make
    seed: int
    walks: int
    budget: Budget
    until: float | None


class _Walked(msgspec.Struct, frozen=True):
    found: Exploration
    path: list[int]
    """Fingerprints of the states of the trace."""


def walk_many(
    make: Make,
    budget: Budget = Budget(),  # noqa: B008
    *,
    seed: int = 0,
    walks_max: int | None = None,
    walks_each: int = WALKS_EACH,
    processes: int = -1,
    progress: Callable[[Progress], None] | None = None,
    model: Model[Any] | None = None,
) -> Exploration:
    """Run walks with seeds from `seed` on in `processes` workers; -1 means one per core.

    Each range of `walks_each` seeds is a separate search with its own model and coverage. Results
    are read in seed order up to the first violation, so they do not depend on the number of workers
    unless the time limit ends the run. `unique_states` is a sum over the searches and may count a
    state repeatedly. `budget.bytes` applies to each worker.

    The trace consists of states of `model`, which must be equivalent to the result of `make` and is
    built if omitted.
    """
    whole("processes", processes if processes != -1 else 1, 1, PROCESSES_MAX)
    whole("walks_each", walks_each, 1, SEEDS_MAX)
    if walks_max is not None:
        whole("walks_max", walks_max, 0, SEEDS_MAX)
    model = make() if model is None else model
    begin = monotonic()
    until = None if budget.seconds is None else begin + budget.seconds
    last = None if walks_max is None else seed + walks_max
    firsts: Iterable[int] = (
        count(seed, walks_each) if last is None else range(seed, last, walks_each)
    )

    def search_from(first: int) -> _Range:
        walks = walks_each if last is None else min(walks_each, last - first)
        return _Range(make, first, walks, budget, until)

    searches = states = steps = depth = 0
    stopped_by: StoppedBy = ""
    violation: _Walked | None = None
    stream = in_processes(_walk_range, map(search_from, firsts), processes, ordered=True)
    try:
        for walked in stream:
            found = walked.found
            searches += 1
            states += found.unique_states
            steps += found.transitions
            depth = max(depth, found.depth)
            if progress is not None:
                progress(Progress(states, steps, 0, depth, monotonic() - begin, "walks"))
            if found.verdict == "violated":
                violation = walked
            stopped_by = found.stopped_by
            if not stopped_by and budget.states is not None and states > budget.states:
                stopped_by = "states"
            if violation is not None or stopped_by:
                break
    except KeyboardInterrupt:
        stopped_by = "interrupted"
    except BrokenExecutor:  # joblib's TerminatedWorkerError is one
        stopped_by = "lost process"
    finally:
        with warnings.catch_warnings():  # joblib warns about the abandoned searches
            warnings.simplefilter("ignore", UserWarning)
            stream.close()
    limit = "" if violation else stopped_by or "the number of walks"
    words = f"{searches:,} searches of at most {walks_each:,} random walks each from seed {seed}"
    return Exploration(
        model=model.name,
        strategy="walks",
        symmetry=False,
        unique_states=states,
        transitions=steps,
        depth=depth,
        exhausted=False,
        verdict="unknown" if violation is None else "violated",
        property=violation.found.property if violation else "",
        reason=violation.found.reason if violation else "",
        trace=follow(model, violation.path) if violation else (),
        seconds=monotonic() - begin,
        stopped_by="" if violation else stopped_by,
        covered=coverage(f"{words}, {counted(states, 'state')} of {model.name}", False, limit),
    )


def _walk_range(item: _Range) -> _Walked:
    budget = item.budget
    if item.until is not None:
        budget = msgspec.structs.replace(budget, seconds=max(item.until - monotonic(), 0.0))
    model = item.make()
    found = walk_from(model, budget, item.seed, item.walks)
    of = fingerprints(model).of
    path = [of(moment.state) for moment in found.trace]
    return _Walked(msgspec.structs.replace(found, trace=()), path)
