"""Explicit-state search of a model: breadth-first, depth-first or by iterative deepening.

* "breadth-first" finds a shortest trace. It stores the predecessor of each state.
* "depth-first" follows one path to its end before it tries another. It often finds a bug early, but
  with a long trace.
* "deepening" runs a depth-first search to depth 1, then to depth 2, and so on, each from the
  initial states. It also finds a shortest trace and stores less per state, at the cost of repeating
  work in every iteration.

All three store every visited state in full, so counts are exact and "holds" means that no reachable
state was missed. A trace is reconstructed afterwards: the search knows the states on the path and
calls `Model.steps` again for the labels. With symmetry, the path consists of canonical states, and
the trace of concrete states that have those canonical forms.
"""

from collections.abc import Callable, Iterable
from typing import Generic, TypeVar, get_args

from concur._internal.plural import counted
from concur.errors import BadInput
from concur.verify.budget import Budget, Meter, Progress, StoppedBy
from concur.verify.exploration import (
    DEADLOCK,
    Exploration,
    Strategy,
    Trace,
    conclude,
    coverage,
    reconstruct,
)
from concur.verify.large.compact import Checkpoint, continue_with_fingerprints
from concur.verify.large.frontier import DiskFull
from concur.verify.model import Model

S = TypeVar("S")

STRATEGIES = get_args(Strategy)


def explore(
    model: Model[S],
    strategy: Strategy = "breadth-first",
    budget: Budget = Budget(),  # noqa: B008
    symmetry: bool = True,
    progress: Callable[[Progress], None] | None = None,
    deadlock: bool = False,
    fingerprints: bool = False,
) -> Exploration:
    """Search `model` until it is exhausted, a property is violated or the budget runs out.

    Ctrl-C and running out of memory end the search with a partial result, as the budget does.
    Exceptions raised by the model propagate.

    Parameters
    ----------
    model : Model
        The model to check.
    strategy : {"breadth-first", "depth-first", "deepening"}
        The search order. "breadth-first" and "deepening" find a shortest trace.
    budget : Budget
        Limits on time, states and memory. The default is unlimited.
    symmetry : bool
        Explore only canonical states, if the model is `symmetric`.
    progress : callable, optional
        Called with a `Progress` a few times per second.
    deadlock : bool
        Report a state that has no successors and is not `Model.done` as a violation.
    fingerprints : bool
        At the memory limit, continue with fingerprints in memory and states on disk. This applies
        to breadth-first search of models whose states are ints. The result then bounds the
        probability that a state was missed.

    Returns
    -------
    Exploration
        The verdict, the counts and, for a violation, a trace.

    Raises
    ------
    BadInput
        If `strategy` is unknown.
    Inconsistent
        If the model's `successors`, `steps` and `canonical` disagree.

    Examples
    --------
    >>> class Counter(Model[int]):
    ...     name = "a counter"
    ...
    ...     def initial(self):
    ...         return [0]
    ...
    ...     def steps(self, state):
    ...         return [("increment", state + 1)] if state < 3 else []
    >>> explore(Counter()).covered
    'exhausted: 4 states of a counter, depth 3'
    """
    if strategy not in STRATEGIES:
        raise BadInput(f"strategy: {strategy!r}, expected one of {', '.join(STRATEGIES)}")
    meter = Meter(budget, progress, strategy)
    search = _Search(model, symmetry and model.symmetric, deadlock, meter, fingerprints)
    search.run(strategy)
    return search.result(strategy)


class _Stop(Exception):
    """Ends the search before the state space is exhausted."""


class _Search(Generic[S]):
    def __init__(
        self, model: Model[S], symmetry: bool, deadlock: bool, meter: Meter, fingerprints: bool
    ) -> None:
        self.model = model
        self.symmetry = symmetry
        self.deadlock = deadlock
        self.meter = meter
        self.fingerprints = fingerprints
        self.missed_below = 0.0
        self.remark = ""
        self.unique = self.transitions = self.depth = self.expanded = 0
        self.complete = -1  # every state up to this depth was visited
        self.exhausted = False
        self.stopped_by: StoppedBy = ""
        self.violation: tuple[str, str] | None = None
        self.path: list[S] = []
        self.pending = dict(model.sometimes)
        self.examples: dict[str, list[S]] = {}
        self.has_invariants = type(model).broken is not Model.broken

    def run(self, strategy: Strategy) -> None:
        try:
            if strategy == "breadth-first":
                checkpoint = self.breadth_first()
                if checkpoint is not None:
                    continue_with_fingerprints(self, checkpoint)
            elif strategy == "depth-first":
                self.depth_first()
            else:
                self.deepening()
        except _Stop:
            return
        except KeyboardInterrupt:
            self.stopped_by = "interrupted"
        except MemoryError:
            self.stopped_by = "memory"
        except DiskFull as full:
            self.stopped_by = "disk"
            self.remark += f"; {full}"
        else:
            self.exhausted = True

    # --- the strategies ---------------------------------------------------------------------------

    def breadth_first(self) -> Checkpoint | None:
        """Search layer by layer. Return a `Checkpoint` to continue with fingerprints."""
        seen: dict[S, S | None] = {}
        successors = self.successors()
        broken, pending = self.model.broken if self.has_invariants else None, self.pending
        meter = self.meter
        next_check, states_max = meter.next_check, meter.states_max
        transitions = expanded = depth = 0
        layer: list[S] = []
        following: list[S] = []
        ends: list[int] = []  # the end of each layer in `seen`

        def path(state: S | None) -> list[S]:
            found = []
            while state is not None:
                found.append(state)
                state = seen[state]
            return found[::-1]

        try:
            for state in self.initial():
                transitions += 1
                if state not in seen:
                    seen[state] = None
                    layer.append(state)
                    self.check_state(state, path)
            while layer:
                self.complete = self.depth = depth
                ends.append(len(seen))
                following = []
                for state in layer:
                    after = successors(state)
                    if type(after) is not list:
                        after = list(after)
                    transitions += len(after)
                    for new in after:
                        if new not in seen:
                            seen[new] = state
                            following.append(new)
                            if pending or (broken is not None and broken(new) is not None):
                                self.depth = depth + 1
                                self.check_state(new, path)
                    if not after:
                        self.check_deadlock(state, path)
                    expanded += 1
                    if expanded >= next_check or len(seen) > states_max:
                        self.transitions = transitions
                        queue = len(seen) - expanded
                        exceeded = meter.exceeded(expanded, len(seen), transitions, queue, depth)
                        if exceeded == "memory" and self.fingerprints and type(state) is int:
                            return Checkpoint(seen, ends, expanded)
                        self.stop_if(exceeded)
                        next_check = meter.next_check
                layer = following
                depth += 1
            return None
        finally:
            self.unique, self.transitions = len(seen), transitions
            if following:
                self.depth = max(self.depth, depth + 1)

    def depth_first(self) -> None:
        seen: set[S] = set()
        successors = self.successors()
        meter = self.meter
        transitions = 0
        path: list[S] = []
        stack = [iter(self.initial())]
        ends = False  # no successor of the path's last state has been seen yet

        def here(state: S) -> list[S]:
            return [*path, state]

        try:
            while stack:
                for new in stack[-1]:
                    transitions += 1
                    ends = False
                    if new in seen:
                        continue
                    seen.add(new)
                    self.check_state(new, here)
                    path.append(new)
                    self.depth = max(self.depth, len(path) - 1)
                    stack.append(iter(successors(new)))
                    ends = True
                    if len(seen) >= meter.next_check or len(seen) > meter.states_max:
                        states, depth = len(seen), len(path) - 1
                        self.stop_if(meter.exceeded(states, states, transitions, len(path), depth))
                    break
                else:
                    stack.pop()
                    if ends:
                        self.check_deadlock(path[-1], lambda _: list(path))
                        ends = False
                    if path:
                        path.pop()
        finally:
            self.unique, self.transitions = len(seen), transitions

    def deepening(self) -> None:
        distances: dict[S, int] = {}
        while self.bounded_search(distances, self.complete + 1):
            self.complete += 1
            self.depth = self.complete

    def bounded_search(self, distances: dict[S, int], limit: int) -> bool:
        """Search depth-first to depth `limit`, and return whether any new state was found.

        Earlier iterations recorded the distance of every nearer state, so only shortest paths are
        followed and each state is expanded once per iteration. A value of `distances` is twice the
        distance, plus the parity of the last iteration that visited the state.
        """
        parity = limit & 1
        before = len(distances)
        successors = self.successors()
        meter = self.meter
        path: list[S] = []
        stack = [iter(self.initial())]
        ends = False

        def here(state: S) -> list[S]:
            return [*path, state]

        try:
            while stack:
                depth = len(path)
                mark = depth << 1 | parity
                is_last = depth == limit
                for new in stack[-1]:
                    ends = False
                    if is_last:
                        self.transitions += 1
                        if new not in distances:
                            distances[new] = mark
                            self.depth = limit
                            self.check_state(new, here)
                        continue
                    if distances[new] ^ mark != 1:  # not a shortest path, or already visited
                        continue
                    distances[new] = mark
                    path.append(new)
                    stack.append(iter(successors(new)))
                    ends = True
                    self.expanded += 1
                    if self.expanded >= meter.next_check or len(distances) > meter.states_max:
                        states = len(distances)
                        counts = self.expanded, states, self.transitions
                        self.stop_if(meter.exceeded(*counts, len(path), limit))
                    break
                else:
                    stack.pop()
                    if ends:
                        self.check_deadlock(path[-1], lambda _: list(path))
                        ends = False
                    if path:
                        path.pop()
        finally:
            self.unique = len(distances)
        return len(distances) > before

    # --- shared by the strategies -----------------------------------------------------------------

    def initial(self) -> Iterable[S]:
        if self.symmetry:
            return map(self.model.canonical, self.model.initial())
        return self.model.initial()

    def successors(self) -> Callable[[S], Iterable[S]]:
        plain = self.model.successors
        if not self.symmetry:
            return plain
        canonical = self.model.canonical
        return lambda state: map(canonical, plain(state))

    def check_state(self, state: S, path: Callable[[S], list[S]]) -> None:
        """Check the properties in a new state. Raise _Stop on a violation."""
        if self.has_invariants:
            self.violation = self.model.broken(state)
            if self.violation is not None:
                self.path = path(state)
                raise _Stop
        for claim in [claim for claim, holds in self.pending.items() if holds(state)]:
            del self.pending[claim]
            self.examples[claim] = path(state)

    def check_deadlock(self, state: S, path: Callable[[S], list[S]]) -> None:
        """Check a state without successors for deadlock."""
        if self.deadlock and not self.model.done(state):
            self.violation = DEADLOCK
            self.path = path(state)
            raise _Stop

    def stop_if(self, exceeded: StoppedBy) -> None:
        if exceeded:
            self.stopped_by = exceeded
            raise _Stop

    # --- the result -------------------------------------------------------------------------------

    def result(self, strategy: Strategy) -> Exploration:
        seconds = self.meter.seconds
        trace, violation = self.trace(self.path), self.violation
        if violation and self.symmetry and trace:  # the reason must use the trace's names
            violation = self.model.broken(trace[-1].state) or violation
        verdict, name, reason = conclude(violation, self.exhausted, self.pending)
        return Exploration(
            model=self.model.name,
            strategy=strategy,
            symmetry=self.symmetry,
            unique_states=self.unique,
            transitions=self.transitions,
            depth=self.depth,
            exhausted=self.exhausted,
            verdict=verdict,
            property=name,
            reason=reason,
            trace=trace,
            examples={claim: self.trace(path) for claim, path in self.examples.items()},
            seconds=seconds,
            stopped_by=self.stopped_by,
            missed_below=self.missed_below,
            covered=self.covered(),
        )

    def covered(self) -> str:
        found = f"{counted(self.unique, 'state')} of {self.model.name}, depth {self.depth}"
        if self.symmetry:
            found += ", symmetric states counted once"
        if self.remark:
            found += f", {self.remark}"
        return coverage(found, self.exhausted, self.stopped_by, self.complete)

    def trace(self, path: list[S]) -> Trace:
        """Return the concrete states and labels for a path of possibly canonical states."""
        canonical: Callable[[S], S] = self.model.canonical if self.symmetry else lambda state: state
        problem = "successors and steps (or canonical) disagree"
        return reconstruct(self.model, path, canonical, problem)
