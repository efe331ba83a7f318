"""Seeded random walks through a model. They often find a bug fastest, but never prove anything.

A walk takes one transition per step until it reaches a state without successors or its length
limit. The next walk uses the next seed. A *guide* can choose better starting points and
transitions; `concur.verify.walks.phases` has the guide for protocols.

The sequence of walks is determined by the model and the first seed.
"""

from collections.abc import Callable, Iterator
from typing import Any, Protocol, TypeVar

from concur._internal.plural import counted
from concur._internal.rng import Stream
from concur.verify.budget import Budget, Meter, Progress, StoppedBy
from concur.verify.exploration import Exploration, Moment, Trace, conclude, coverage
from concur.verify.model import Model

S = TypeVar("S")
T = TypeVar("T", covariant=True)

STEPS_MAX = 150
"""The length limit of a walk. Small systems show bugs within about 50 steps, plus detours."""

FRUITLESS_MAX = 10_000
"""Walks in a row without a new state, after which a limit on states is taken to be out of reach."""


class Guide(Protocol[T]):
    """Chooses the path of each walk, and may learn from earlier walks."""

    def path(self, rng: Stream) -> Iterator[T]:
        """Yield the states of one walk, each a successor of the previous one.

        The first state is an initial state or a state that an earlier walk visited.
        """
        ...


def walk(
    model: Model[S],
    budget: Budget,
    *,
    seed: int = 0,
    walks_max: int | None = None,
    guide: Guide[S] | None = None,
    progress: Callable[[Progress], None] | None = None,
) -> Exploration:
    """Run random walks until a property is violated or a limit is reached.

    Parameters
    ----------
    model : Model
        The model to check.
    budget : Budget
        Limits on time, states and memory. With a limit on states but none on time or walks, the
        search also ends after `FRUITLESS_MAX` walks in a row that reach no new state.
    seed : int
        The seed of the first walk. Each further walk uses the next seed.
    walks_max : int, optional
        The maximum number of walks.
    guide : Guide, optional
        Chooses the paths. By default, each walk starts in an initial state, chooses successors
        uniformly and takes at most 150 steps.
    progress : callable, optional
        Called with a `Progress` a few times per second.

    Returns
    -------
    Exploration
        The verdict is "violated" or "unknown", because walks are never exhaustive. `unique_states`
        counts the distinct states visited, and `transitions` the steps taken.
    """
    meter = Meter(budget, progress, "walks")
    walker = _Walker(model)
    walks = 0
    stopped_by: StoppedBy = ""
    may_never_end = walks_max is None and budget.seconds is None and budget.states is not None
    try:
        guide = UniformGuide(model) if guide is None else guide
        while walker.violation is None and not stopped_by and walks != walks_max:
            known = len(walker.before)
            stopped_by = walker.walk(guide.path(Stream(seed + walks, "walk")), meter)
            walks += 1
            if may_never_end and len(walker.before) > known:
                walks_max = walks + FRUITLESS_MAX
    except KeyboardInterrupt:
        stopped_by = "interrupted"
    except MemoryError:
        stopped_by = "memory"
    violation = walker.violation
    verdict, name, reason = conclude(violation)
    limit = "" if violation else stopped_by or "the number of walks"
    visited = counted(len(walker.before), "distinct state")
    found = f"{counted(walks, 'random walk')} from seed {seed}, {visited}"
    return Exploration(
        model=model.name,
        strategy="walks",
        symmetry=False,
        unique_states=len(walker.before),
        transitions=walker.steps,
        depth=walker.depth,
        exhausted=False,
        verdict=verdict,
        property=name,
        reason=reason,
        trace=trace(model, walker.path_to(walker.state)) if violation else (),
        seconds=meter.seconds,
        stopped_by=stopped_by,
        covered=coverage(f"{found} of {model.name}", False, limit),
    )


class UniformGuide:
    """The default guide: starts in an initial state and chooses successors uniformly."""

    def __init__(self, model: Model[Any]) -> None:
        self.model = model
        self.starts = list(model.initial())

    def path(self, rng: Stream) -> Iterator[Any]:
        options = self.starts
        for _ in range(STEPS_MAX + 1):
            if not options:
                return
            state = rng.choice(options)
            yield state
            options = list(self.model.successors(state))


class _Walker:
    """The state shared by all walks. `before` maps each visited state to its first predecessor."""

    def __init__(self, model: Model[Any]) -> None:
        self.model = model
        self.before: dict[Any, Any] = {}
        self.steps = self.depth = self.walks = 0
        self.violation: tuple[str, str] | None = None
        self.state: Any = None

    def walk(self, path: Iterator[Any], meter: Meter) -> StoppedBy:
        """Follow `path` to its end or to a violation. Return the exceeded limit, or ""."""
        self.walks += 1
        last, depth = None, -1
        for state in path:
            if last is None:
                depth = len(self.path_to(state)) - 1 if state in self.before else 0
            else:
                depth += 1
                self.steps += 1
            if state not in self.before:
                self.before[state] = last
                self.state = state
                self.violation = self.model.broken(state)
                if self.violation is not None:
                    self.depth = max(self.depth, depth)
                    return ""
            last = state
            stopped_by = self._exceeded(meter)
            if stopped_by:
                return stopped_by
        self.depth = max(self.depth, depth)
        return self._exceeded(meter)

    def _exceeded(self, meter: Meter) -> StoppedBy:
        done, visited = self.steps + self.walks, len(self.before)  # a walk may have no steps
        if done < meter.next_check and visited <= meter.states_max:
            return ""
        return meter.exceeded(done, visited, self.steps, 0, self.depth)

    def path_to(self, state: Any) -> list[Any]:
        """Return the path from an initial state to a visited state."""
        found = [state]
        while (before := self.before[found[-1]]) is not None:
            found.append(before)
        return found[::-1]


def trace(model: Model[Any], path: list[Any]) -> Trace:
    """Return the states of `path` with the labels of the transitions between them."""
    moments = [Moment("", path[0])]
    for after in path[1:]:
        options = model.steps(moments[-1].state)
        moments.append(Moment(next(label for label, state in options if state == after), after))
    return tuple(moments)
