"""Where chapters have ended, and which of these states to go on from: those that are most novel.

    Lipovetzky, Geffner: Best-first width search, AAAI 2017, has the idea of novelty by degrees

Nearly every state is new, and whoever follows all of them gets nowhere. So states are compared by
less than they hold, in three degrees:

0. the **plot**: what is used up of the bounds, who has led and committed what, and the *outline* of
   each server: its disk, its logs, its flags and words such as "candidate", but no numbers;
1. with the **threats**: late messages that would change an outline, or make somebody decide or
   lead; and with the history of the clients;
2. with the **gist** of each server: its numbers too, and how long everything else is.

A state that is new by none of them is dropped. The others wait by their degree, on shelves that are
all as likely: by how far things have come (leaders, logs that contradict each other, lost memories)
and then by what is used up. So long stories go on as often as short ones.

All of this only says where to look. Nothing is proved by it, and no verdict depends on it.
"""

from collections import deque
from collections.abc import Hashable, Sized
from typing import Any, NamedTuple

from concur._internal.rng import Stream
from concur.logs import Log
from concur.verify.engine.packing import LOCAL_MASK, bits
from concur.verify.engine.system import System
from concur.verify.nodes.histories import Judged
from concur.verify.nodes.host import HostState

TURNS = (0, 0, 0, 1, 1, 1, 2)
"""How often each degree is gone on from. The last has the most states, and few that matter."""

Shelves = dict[Hashable, dict[Hashable, deque[int]]]


class Sketch(NamedTuple):
    """What the local state of a server comes to: numbers for its outline and its gist; its logs."""

    outline: int
    gist: int
    logs: tuple[tuple[Any, ...], ...]


class Endings:
    """States of `system` to go on from. `servers` and `outside` are numbers of its places."""

    def __init__(self, system: System, servers: tuple[int, ...], outside: tuple[int, ...]) -> None:
        self.system = system
        self.servers = servers
        self.outside = outside
        self._names = {behaviour.name for behaviour in system.behaviours}
        self._waiting: tuple[Shelves, ...] = ({}, {}, {})
        self._known: set[Hashable] = set()
        self._numbers: dict[Hashable, int] = {}
        self._sketches: dict[tuple[int, int], Sketch] = {}
        self._stories: dict[int, tuple[int, int, Hashable]] = {}
        self._threats: dict[int, tuple[int, int]] = {}
        """By the gist of a server: the envelopes that were tried, and those that are threats."""

    def add(self, state: int) -> int | None:
        """Go on from there some time, if it is new. Returns the degree in which it is."""
        system = self.system
        if system.ends(state):
            return None
        sketches = [self._sketch(state, place) for place in self.servers]
        asked = sum([getattr(system.local(state, place), "asked", 0) for place in self.outside])
        used = state & system.packing.budget_mask, asked
        story, history, stage = self._story(state)
        plot = used, story, *[sketch.outline for sketch in sketches]
        threatened = plot, self._threatening(state, sketches), history
        whole = threatened, *[sketch.gist for sketch in sketches]
        if whole in self._known:
            return None
        degree = (plot in self._known) + (threatened in self._known)
        self._known.update((plot, threatened, whole))
        shelf = self._waiting[degree].setdefault((stage, _branches(sketches)), {})
        shelf.setdefault(used, deque()).append(state)
        return degree

    def take(self, dice: Stream) -> int | None:
        """The state that has waited longest on one of the shelves; None if all are empty."""
        degrees = [self._waiting[degree] for degree in TURNS if self._waiting[degree]]
        if not degrees:
            return None
        shelves = dice.choice(degrees)
        stage, shelf = dice.choice(list(shelves.items()))
        used, states = dice.choice(list(shelf.items()))
        if len(states) == 1:
            del shelf[used]
            if not shelf:
                del shelves[stage]
        return states.popleft()

    def _story(self, state: int) -> tuple[int, int, Hashable]:
        """Numbers for what the observer knows of the plot and of the clients; how far it is."""
        observed = state >> self.system.packing.observer & LOCAL_MASK
        if observed not in self._stories:
            value = self.system.observed(state)
            history: Hashable = None
            stage: Hashable = None
            if isinstance(value, Judged):
                led, lost, history = value.succession, value.forgotten, value.clients
                if led.inherited:
                    value, stage = (led, lost), (len(led.inherited), not led.committed, not lost)
                else:  # a protocol that tells no leadership: what the properties remember
                    folds = zip(value.folds, self.system.observer.initial().folds, strict=True)
                    stage = (*[(_roughly(fold), fold == first) for fold, first in folds], not lost)
                    value = value.folds, lost
            self._stories[observed] = self._number(value), self._number(history), stage
        return self._stories[observed]

    def _threatening(self, state: int, sketches: list[Sketch]) -> int:
        """A bit for each envelope on its way that is a threat. One state answers for all others of
        its gist: to ask each of them would take most of the time."""
        system, found = self.system, 0
        late = system.present(state)
        for place, sketch in zip(self.servers, sketches, strict=True):
            tried, threats = self._threats.get(sketch.gist, (0, 0))
            new = late & system.answers.marks[place] >> len(system.behaviours) & ~tried
            if new:
                for bit in bits(new):
                    for after, told in system.outcomes(state, bit)[:1]:
                        if told or self._sketch(after, place).outline != sketch.outline:
                            threats |= 1 << bit
                self._threats[sketch.gist] = tried | new, threats
            found |= threats & late
        return found

    def _sketch(self, state: int, place: int) -> Sketch:
        key = place, state >> self.system.packing.places[place] & LOCAL_MASK
        if key not in self._sketches:
            host: HostState = self.system.local(state, place)
            fields = [value for seat in host.seats if seat.node for value in seat.node[0]]
            logs = tuple([tuple(value) for value in fields if type(value) is Log])
            flags = [value for value in fields if type(value) is bool]
            words = [v for v in fields if type(v) is str and v and v not in self._names]
            disks = [seat.image for seat in host.seats]
            outline = self._number((host.down, host.incarnation, logs, *disks, *flags, *words))
            gist = self._number((place, outline, *map(_roughly, fields)))
            self._sketches[key] = Sketch(outline, gist, logs)
        return self._sketches[key]

    def _number(self, value: Hashable) -> int:
        return self._numbers.setdefault(value, len(self._numbers))


def _roughly(value: Any) -> int | str | None:
    if isinstance(value, (int, str)):
        return value
    return len(value) if isinstance(value, Sized) else None


def _branches(sketches: list[Sketch]) -> int:
    """How many logs there are that are not the beginning of another one."""
    logs = {log for sketch in sketches for log in sketch.logs}
    return sum([not any(a is not b and b[: len(a)] == a for b in logs) for a in logs])
