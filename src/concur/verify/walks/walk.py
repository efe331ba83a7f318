"""Seeded random walks through a model: often the fastest way to a bug, never a proof.

A walk takes one of the transitions at each step, until nothing follows or it is long enough; then
the next walk begins, with the next seed. A *guide* knows better where to begin and where to go:
that of systems of nodes tells stories (`concur.verify.walks.phases`).

The whole is a function of the model and the first seed.
"""

from collections.abc import Callable, Iterator
from typing import Any, Literal, Protocol, TypeVar

from concur._internal.plural import counted
from concur._internal.rng import Stream
from concur.verify.budget import Budget, Meter, Progress, StoppedBy
from concur.verify.exploration import Exploration, Moment, Trace
from concur.verify.model import Model

S = TypeVar("S")
T = TypeVar("T", covariant=True)

STEPS_MAX = 150
"""Of one walk. Bugs of small systems lie within some 50 steps, and a walk strays."""


class Guide(Protocol[T]):
    """Says where each walk goes, and may learn from those before."""

    def path(self, dice: Stream) -> Iterator[T]:
        """The states of one walk, each a successor of the one before. It begins where the model
        does, or where a walk has been."""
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
    """Walks with seeds from `seed` on, until something is wrong or the budget is used up.

    Without a `guide` all successors of a state are as likely, and no walk has more than `STEPS_MAX`
    steps. `unique_states` counts the different states that were met, `transitions` the steps taken.
    The verdict is "violated" or "unknown": walks exhaust nothing.
    """
    meter = Meter(budget, progress, "walks")
    walker = _Walker(model)
    walks = 0
    stopped_by: StoppedBy = ""
    try:
        guide = Anywhere(model) if guide is None else guide
        while walker.wrong is None and not stopped_by and walks != walks_max:
            stopped_by = walker.walk(guide.path(Stream(seed + walks, "walk")), meter)
            walks += 1
    except KeyboardInterrupt:
        stopped_by = "interrupted"
    except MemoryError:
        stopped_by = "memory"
    wrong = walker.wrong
    verdict: Literal["violated", "unknown"] = "unknown" if wrong is None else "violated"
    why = "stopped at a violation" if wrong is not None else f"stopped by {stopped_by or 'number'}"
    walked, met = counted(walks, "random walk"), counted(len(walker.before), "different state")
    found = f"{walked} from seed {seed}, {met}"
    return Exploration(
        model=model.name,
        strategy="walks",
        symmetry=False,
        unique_states=len(walker.before),
        transitions=walker.steps,
        depth=walker.depth,
        exhausted=False,
        verdict=verdict,
        property=wrong[0] if wrong else "",
        reason=wrong[1] if wrong else "",
        trace=trace(model, walker.way(walker.state)) if wrong else (),
        seconds=meter.seconds,
        stopped_by=stopped_by,
        covered=f"not exhausted ({why}): {found} of {model.name}",
    )


class Anywhere:
    """Goes anywhere, always from the beginning on."""

    def __init__(self, model: Model[Any]) -> None:
        self.model = model
        self.starts = list(model.initial())

    def path(self, dice: Stream) -> Iterator[Any]:
        options = self.starts
        for _ in range(STEPS_MAX + 1):
            if not options:
                return
            state = dice.choice(options)
            yield state
            options = list(self.model.successors(state))


class _Walker:
    """What all walks share. `before` has, for each state that was met, the one it was met from."""

    def __init__(self, model: Model[Any]) -> None:
        self.model = model
        self.before: dict[Any, Any] = {}
        self.steps = self.depth = self.walks = 0
        self.wrong: tuple[str, str] | None = None
        self.state: Any = None

    def walk(self, path: Iterator[Any], meter: Meter) -> StoppedBy:
        """One walk, to its end or to a wrong state. What is used up, if anything."""
        self.walks += 1
        last, depth = None, -1
        for state in path:
            if last is None:
                depth = len(self.way(state)) - 1 if state in self.before else 0
            else:
                depth += 1
                self.steps += 1
            if state not in self.before:
                self.before[state] = last
                self.state = state
                self.wrong = self.model.broken(state)
                if self.wrong is not None:
                    self.depth = max(self.depth, depth)
                    return ""
            last = state
            stopped_by = self._exceeded(meter)
            if stopped_by:
                return stopped_by
        self.depth = max(self.depth, depth)
        return self._exceeded(meter)

    def _exceeded(self, meter: Meter) -> StoppedBy:
        done, met = self.steps + self.walks, len(self.before)  # a walk may have no steps
        if done < meter.ask_at and met <= meter.states_max:
            return ""
        return meter.exceeded(done, met, self.steps, 0, self.depth)

    def way(self, state: Any) -> list[Any]:
        """From the beginning to a state that was met."""
        found = [state]
        while (before := self.before[found[-1]]) is not None:
            found.append(before)
        return found[::-1]


def trace(model: Model[Any], path: list[Any]) -> Trace:
    """The states of a path with the labels that lead from one to the next."""
    moments = [Moment("", path[0])]
    for after in path[1:]:
        options = model.steps(moments[-1].state)
        moments.append(Moment(next(label for label, state in options if state == after), after))
    return tuple(moments)
