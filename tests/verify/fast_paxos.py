"""Two known bugs of protocols that Concur does not implement, as models: P4 and P5 of the corpus.

Two commands conflict, and reach five acceptors in any order. In the fast round each acceptor votes
by that order, and a value that a fast quorum has voted for is chosen. Anybody may recover instead:
it asks a majority, and must take a value that a fast quorum may have voted for (Lamport, Fast
Paxos, 2006, observation 4). Classic rounds are taken to be right, so one recovery is one step.
"""

from collections.abc import Iterator
from itertools import combinations
from typing import NamedTuple

from concur.verify import Model

ACCEPTORS, MAJORITY, COMMANDS = 5, 3, "xy"


class State(NamedTuple):
    """The commands that each acceptor has `seen`, in order; (instance, round, value) `chosen`."""

    seen: tuple[str, ...] = ("",) * ACCEPTORS
    chosen: frozenset[tuple[str, str, str]] = frozenset()


class FastPaxos(Model[State]):
    """One slot, for the command that came first. P4: `fast` is 3, three quarters rounded down."""

    name = "fast-paxos"
    instances: tuple[str, ...] = ("the slot",)

    def __init__(self, fast: int) -> None:
        self.fast = fast

    def vote(self, instance: str, seen: str) -> str | None:
        return seen[:1] or None

    def free_choice(self, votes: list[str]) -> list[str]:
        """What a recovery may take if no value can have been chosen."""
        return sorted(set(votes))

    def initial(self) -> list[State]:
        return [State()]

    def steps(self, state: State) -> Iterator[tuple[str, State]]:
        for at, seen in enumerate(state.seen):
            for command in COMMANDS:
                if command not in seen:
                    now = (*state.seen[:at], seen + command, *state.seen[at + 1 :])
                    yield f"a{at + 1} gets {command}", State(now, state.chosen)
        over = {(instance, round) for instance, round, _ in state.chosen}
        for instance in self.instances:
            for round, value in dict.fromkeys(self._choices(instance, state.seen)):
                if (instance, round) not in over:
                    after = State(state.seen, state.chosen | {(instance, round, value)})
                    yield f"{round} chooses {value!r} for {instance}", after

    def _choices(self, instance: str, seen: tuple[str, ...]) -> Iterator[tuple[str, str]]:
        votes = sorted(vote for one in seen if (vote := self.vote(instance, one)) is not None)
        yield from (("the fast round", vote) for vote in votes if votes.count(vote) >= self.fast)
        for heard in dict.fromkeys(combinations(votes, MAJORITY)):
            bound = [v for v in heard if heard.count(v) + ACCEPTORS - MAJORITY >= self.fast]
            yield from (("recovery", value) for value in bound or self.free_choice(list(heard)))

    def broken(self, state: State) -> tuple[str, str] | None:
        for instance in self.instances:
            if len({value for of, _, value in state.chosen if of == instance}) > 1:
                return "agreement", f"two values are chosen for {instance}"
        return None


class BipartisanPaxos(FastPaxos):
    """An instance for each command, whose value is what it depends on: what the dependency service
    beside an acceptor has seen before it (Whittaker and others, Bipartisan Paxos). P5: with `fast`
    4, two votes bind a recovery to what no majority of the service has said. With 5 it is right."""

    name = "bipartisan-paxos"
    instances = tuple(COMMANDS)

    def vote(self, instance: str, seen: str) -> str | None:
        return seen.partition(instance)[0] if instance in seen else None

    def free_choice(self, votes: list[str]) -> list[str]:
        return [max(votes)]  # their union

    def broken(self, state: State) -> tuple[str, str] | None:
        if {of for of, _, value in state.chosen if not value} == set(COMMANDS):
            return "conflicting_commands_are_ordered", "neither depends on the other"
        return super().broken(state)


MODELS = {
    "P4": (FastPaxos(3), FastPaxos(4), "agreement"),
    "P5": (BipartisanPaxos(4), BipartisanPaxos(5), "conflicting_commands_are_ordered"),
}
"""The mutant, what it was made from, and what breaks."""
