"""Order the chains of writes that pruning leaves open, with cycles added lazily.

The search keeps a topological order and looks for two neighbouring chains that overlap in it. It
picks one to go first, and repairs the order around the new edges (Pearce and Kelly, "A dynamic
topological sort algorithm for directed acyclic graphs", 2006). Most pairs never overlap, and so
never become variables.

If the edges close a cycle, the choices on that cycle cannot all hold, which is a clause. Reversing
one of them usually satisfies all clauses so far. Where it does not, python-sat finds an assignment
or shows that there is none. Each cycle adds a new clause, so the search ends.

A *chain* is consecutive writes of one key (`polygraph`). Two chains *overlap* if the order violates
an edge that would put one wholly before the other. `place[node]` is a node's index in the order.
"""

from typing import Any

from concur._internal.extras import missing_extra
from concur._internal.graphs import shortest_path
from concur.histories.budget import Budget, Undecided
from concur.histories.transactions.anomaly import Violation
from concur.histories.transactions.polygraph import Chain, Polygraph

CONFLICTS_PER_CALL = 2_000
"""The solver returns after this many conflicts, so that the budget is checked."""
NO_SOLVER = "the order of some writes needs a SAT solver"


class Search:
    """One search. A literal is a variable's number, negated for the opposite order of its pair."""

    def __init__(self, polygraph: Polygraph, place: list[int], budget: Budget) -> None:
        self.polygraph = polygraph
        self.place = place
        self.budget = budget
        # The edges of each node, as (other node, literal). A known edge has the literal 0.
        self.backward = [[(source, 0) for source in into] for into in polygraph.graph.into]
        self.forward: list[list[tuple[int, int]]] = [[] for _ in place]
        for target, into in enumerate(polygraph.graph.into):
            for source in into:
                self.forward[source].append((target, 0))
        self.keys_of: dict[int, list[int]] = {}  # the keys to look at again when a node moves
        for number, chains in enumerate(polygraph.keys):
            for chain in chains:
                begin = chain.head + polygraph.graph.shift
                for node in {chain.head, begin, chain.tail, *chain.readers}:
                    self.keys_of.setdefault(node, []).append(number)
        self.unchecked = set(range(len(polygraph.keys)))
        self.literals: dict[tuple[Chain, Chain], int] = {}
        self.pairs: dict[int, tuple[Chain, Chain]] = {}
        self.assignment: dict[int, int] = {}  # variable -> its true literal
        self.installed: dict[int, list[tuple[int, int]]] = {}  # true literal -> its edges so far
        self.clauses: list[list[int]] = []
        self.containing: dict[int, list[list[int]]] = {}  # literal -> the clauses with it
        self.solver: Any = None

    def run(self) -> None:
        """Change `place` until no chains overlap. Raises Violation if that is impossible."""
        try:
            while self.unchecked:
                numbers = sorted(self.unchecked)
                self.unchecked = set()
                for number in numbers:
                    chains = self.polygraph.keys[number]
                    self.budget.spend(len(chains))
                    for first, second in list(self.polygraph.conflicts(chains, self.place)):
                        self.unchecked.add(number)
                        self._separate(first, second)
        finally:
            if self.solver is not None:
                self.solver.delete()

    def _separate(self, first: Chain, second: Chain) -> None:
        """Put one chain before the other, revising earlier choices as necessary."""
        if (first, second) not in self.literals:
            variable = len(self.assignment) + 1
            for literal, pair in ((variable, (first, second)), (-variable, (second, first))):
                self.literals[pair] = literal
                self.pairs[literal] = pair
            self.assignment[variable] = min(variable, -variable, key=self._overlap)
        variable = abs(self.literals[first, second])
        while (clause := self._install(self.assignment[variable])) is not None:
            self._learn(clause)

    def _overlap(self, literal: int) -> int:
        """Return how far the order is from satisfying a literal."""
        place = self.place
        return max(place[u] - place[v] for u, v in self.polygraph.edges(*self.pairs[literal]))

    def _install(self, literal: int) -> list[int] | None:
        """Add the edges of a literal. If they close a cycle, return the clause that forbids it."""
        if literal in self.installed:
            return None
        added = self.installed[literal] = []
        for source, target in self.polygraph.edges(*self.pairs[literal]):
            if self.place[source] > self.place[target] and not self._reorder(source, target):
                on_cycle = dict.fromkeys([literal, *self._choices_between(target, source)])
                self._uninstall(literal)
                return [-choice for choice in on_cycle]
            self.forward[source].append((target, literal))
            self.backward[target].append((source, literal))
            added.append((source, target))
        return None

    def _uninstall(self, literal: int) -> None:
        for source, target in self.installed.pop(literal, ()):
            self.forward[source].remove((target, literal))
            self.backward[target].remove((source, literal))

    def _reorder(self, source: int, target: int) -> bool:
        """Move `source` before `target`. Return False if it is a descendant of `target`."""
        place = self.place
        low = place[target]
        high = place[source]
        descendants = self._reachable(target, self.forward, low, high)
        if source in descendants:
            return False
        ancestors = self._reachable(source, self.backward, low, high)
        moved = sorted(ancestors, key=place.__getitem__) + sorted(
            descendants, key=place.__getitem__
        )
        for node, at in zip(moved, sorted(map(place.__getitem__, moved)), strict=True):
            place[node] = at
            self.unchecked.update(self.keys_of.get(node, ()))
        return True

    def _reachable(
        self, start: int, edges: list[list[tuple[int, int]]], low: int, high: int
    ) -> set[int]:
        place = self.place
        found = {start}
        pending = [start]
        while pending:
            for node, _ in edges[pending.pop()]:
                if low <= place[node] <= high and node not in found:
                    found.add(node)
                    pending.append(node)
        self.budget.spend(len(found))
        return found

    def _choices_between(self, start: int, end: int) -> list[int]:
        """Return the literals on a path from `start` to `end` that has as few as possible."""
        place = self.place
        high = self.place[end]

        def edges(node: int) -> list[tuple[int, int, int]]:
            return [(to, why, why != 0) for to, why in self.forward[node] if place[to] <= high]

        return list(filter(None, shortest_path([start], edges, end.__eq__)))

    def _learn(self, clause: list[int]) -> None:
        """Add a clause that the assignment violates, and change the assignment to satisfy all."""
        self.clauses.append(clause)
        for literal in clause:
            self.containing.setdefault(literal, []).append(clause)
        if self.solver is not None:
            self.solver.add_clause(clause)
        changed = next(([literal] for literal in clause if self._can_become_true(literal)), None)
        for literal in changed or self._solve():
            self.assignment[abs(literal)] = literal
            self._uninstall(-literal)

    def _can_become_true(self, literal: int) -> bool:
        """Return whether every clause stays satisfied if only this literal is reversed."""
        assignment = self.assignment
        return all(
            any(other != -literal and assignment[abs(other)] == other for other in clause)
            for clause in self.containing.get(-literal, ())
        )

    def _solve(self) -> list[int]:
        """Return the literals to make true so that all clauses hold."""
        if self.solver is None:
            try:
                from pysat.solvers import Minisat22
            except ImportError:
                raise Undecided(f"{NO_SOLVER}; {missing_extra('pysat', 'transactions')}") from None
            self.solver = Minisat22(bootstrap_with=self.clauses)
        constrained = [
            literal
            for literal in self.assignment.values()
            if literal in self.containing or -literal in self.containing
        ]
        # Prefer the current choices, because each reversed one loses its installed edges.
        self.solver.set_phases(constrained)
        self.budget.spend(len(self.assignment) // 8)
        while True:
            self.solver.conf_budget(CONFLICTS_PER_CALL)
            # Otherwise PySAT takes over SIGINT, and reports Ctrl-C as an error of its own.
            satisfiable = self.solver.solve_limited(expect_interrupt=True)
            if satisfiable:
                model = self.solver.get_model()
                return [-old for old in constrained if model[abs(old) - 1] != old]
            if satisfiable is not None:
                last = (chain for literal in self.clauses[-1] for chain in self.pairs[literal])
                raise Violation(suspects=(t for chain in last for t in (chain.head, chain.tail)))
            self.budget.spend(CONFLICTS_PER_CALL * 20)
