"""Guide walks through a protocol in phases: one stimulus, and its effects on some of the servers.

Most protocol bugs need only a few phases: a leader is isolated, the others elect a new one, that
one is cut off, and the first returns. An independent random choice for each message rarely produces
such a run, because it soon delivers the messages that must stay delayed. In each phase, therefore:

* **One stimulus occurs**: a client or operator sends a request, a timer fires, a host crashes, time
  passes, or a delayed message arrives.
* **Only some servers are reachable.** Clients and operators always are.
* **Only the consequences of the stimulus are executed.** Messages sent earlier stay delayed.

A phase ends when nothing is left to do. It can also end wherever a node decides, leads or replies,
because it matters which servers learn of that. From each novel end state (see `corpus`), the guide
enumerates *all* phases in which messages arrive in sending order: each stimulus with each subset of
servers. Whether a server is reachable is decided only when a message would first have an effect on
it, so no phase is run twice. A bug that needs six phases, each one of a hundred, is then found
after a few thousand end states, whereas random choice would repeat most phases many times and miss
others.

The remaining walks are random, so that every run is possible: messages are reordered, duplicated or
lost, hosts crash within a step, and phases are cut short.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from concur._internal.rng import Stream
from concur.verify.engine.packing import LOCAL_MASK, bits
from concur.verify.engine.system import System
from concur.verify.nodes.host import Host, HostState
from concur.verify.walks.corpus import Endings

BY_DICE = 16
"""One in this many walks is random. A random walk is several times as long as the others."""
STEPS_MAX = 60
"""The length limit of a phase, which few phases reach."""
CUT_MAX = 8
"""The length limit of a phase that is cut short."""
TELLINGS_MAX = 3
"""The limit on visible steps (decide, lead, reply) in a phase that ends at such a step."""
DARING = 8
"""One in this many deliveries that can consume a bound (by a crash in the step) may do so."""

Outcome = tuple[int, int]
"""A successor state, and the number of the emitted events (0 for none)."""


class Untold(NamedTuple):
    """The unexplored rest of a phase: from `state`, take `step` if any, then run `waiting`.

    `hears` and `deaf` are masks of actors. An actor that is in neither is still undecided.
    """

    state: int
    step: Outcome | None
    waiting: tuple[int, ...]
    hears: int
    deaf: int


class Chapters:
    """A guide for `concur.verify.walks.walk` that runs `system` phase by phase.

    All walks share the guide's corpus, so each path is determined by the system and the sequence of
    random streams so far. The `waiting` lists hold triggers, as in `System.outcomes`.
    """

    def __init__(self, system: System) -> None:
        self.system = system
        self._packing, self._answers = system.packing, system.answers
        movers = [place for place, _, _ in self._answers.movers]
        hosts = [place for place, host in enumerate(system.behaviours) if _may_crash(host)]
        self.servers = tuple(hosts)
        self.outside = tuple(place for place in movers if place not in hosts)
        """Clients, operators and clocks."""
        network = (
            [len(system.behaviours)] if system.bounds["loss"] or system.bounds["duplicate"] else []
        )
        self.sources = (*movers, *network)
        """The sources of stimuli: actors, and the network, which has the next index."""
        self.endings = Endings(system, self.servers, self.outside)
        self._starts = list(system.initial())
        self._opened: list[int] = []
        self._untold: list[Untold] = []
        for state in self._starts:
            self.endings.add(state)

    def path(self, dice: Stream) -> Iterator[int]:
        """Return the states of one walk, from an initial or previously visited state."""
        if not self._untold and (ending := self.endings.take(dice)) is not None:
            self._open(ending)
        if self._untold and dice.below(BY_DICE):
            return self._in_order(self._untold.pop(), dice)
        return self._by_dice(dice)

    # --- enumerated phases ------------------------------------------------------------------------

    def _open(self, state: int) -> None:
        """Queue one phase for each stimulus that is possible in `state`."""
        self._opened.append(state)
        outside = sum(1 << place for place in self.outside)
        for question in (*(~place for place in self._answers.moves_of), *self._late(state)):
            hears = outside | 1 << self._place(question)
            for step in self.system.outcomes(state, question):
                self._untold.append(Untold(state, step, (), hears, 0))

    def _in_order(self, untold: Untold, dice: Stream) -> Iterator[int]:
        """Run a phase. Treat an undecided server as reachable, and queue the alternative."""
        state, step, _, hears, deaf = untold
        waiting = list(untold.waiting)
        yield state
        for _ in range(STEPS_MAX):
            if step is not None:
                before, state = state, self.system.trimmed(step[0])
                yield state
                if self.system.ends(state):
                    return
                waiting += self._sent(before, state) + self._busy(before, state, waiting)
                if step[1] and waiting and waiting[0] >= 0:
                    self.endings.add(state)
            if not waiting:
                break
            question = waiting.pop(0)
            place = 1 << self._place(question)
            free = [] if deaf & place else self._free(state, self.system.outcomes(state, question))
            step = dice.choice(free) if len(free) > 1 else next(iter(free), None)
            if step is not None and not hears & place:
                self._untold.append(Untold(state, None, tuple(waiting), hears, deaf | place))
                hears |= place
        self.endings.add(state)

    def _place(self, question: int) -> int:
        return ~question if question < 0 else self._answers.targets[question // self._packing.width]

    # --- random phases ----------------------------------------------------------------------------

    def _by_dice(self, dice: Stream) -> Iterator[int]:
        """Run random phases under a two-way partition, which often lasts for several phases.

        `side` is a mask of the servers on one side.
        """
        state = dice.choice(self._opened if self._opened and dice.below(2) else self._starts)
        side = self._parted(dice)
        yield state
        while not self.system.ends(state):
            if dice.below(8) < 3:
                side = self._parted(dice)
            before = state
            for state in self._chapter(before, side, dice):
                yield state
            self.endings.add(state)
            if state == before or dice.below(4) == 0:
                return

    def _chapter(self, state: int, side: int, dice: Stream) -> Iterator[int]:
        """Yield the states of one phase. Some phases start by releasing all delayed messages."""
        system, waiting = self.system, list[int]()
        step = self._happens(state, dice) if dice.below(8) else None
        if step is None:
            waiting = [bit for bit in self._late(state) if self._hears(bit, side)]
            waiting += [~place for place in self.servers if self._goes_on(state, place)]
            step = self._next(state, waiting, False, dice)
        in_order = dice.below(2) != 0
        ending = dice.below(4)
        left = 1 + dice.below(CUT_MAX) if ending == 0 else STEPS_MAX
        tellings = 1 + dice.below(TELLINGS_MAX) if ending == 1 else STEPS_MAX
        while step is not None:
            before, state = state, system.trimmed(step[0])
            yield state
            waiting += [bit for bit in self._sent(before, state) if self._hears(bit, side)]
            waiting += self._busy(before, state, waiting)
            left -= 1
            tellings -= step[1] != 0
            if not left or not tellings or system.ends(state):
                break
            step = self._next(state, waiting, in_order, dice)

    def _parted(self, dice: Stream) -> int:
        return sum(1 << server for server in self.servers if dice.below(2))

    def _hears(self, bit: int, side: int) -> bool:
        """Return whether the envelope at `bit` is deliverable under the partition `side`."""
        source, target, _ = self._answers.envelopes[bit // self._packing.width]
        from_outside = source in self.outside or target in self.outside
        return from_outside or not (side >> source ^ side >> target) & 1

    def _happens(self, state: int, dice: Stream) -> Outcome | None:
        """Choose an external stimulus or a delayed message. Return None if none is found."""
        system, spends = self.system, self._packing.budget_mask
        if dice.below(4) == 0:
            late = self._late(state)
            while late:
                if found := system.outcomes(state, _drawn(late, dice)):
                    return dice.choice(found)
        sources = list(self.sources)
        while sources:
            place = _drawn(sources, dice)
            if place == len(system.behaviours):
                found = [(after, 0) for after in system.mishaps(state)]
            else:
                found = system.outcomes(state, ~place)
                if place in self.servers:
                    found = [step for step in found if (state ^ step[0]) & spends]
            if found:
                return dice.choice(found)
        return None

    def _next(self, state: int, waiting: list[int], in_order: bool, dice: Stream) -> Outcome | None:
        """Take a `waiting` trigger that has an effect. Skipped messages become delayed."""
        while waiting:
            question = waiting.pop(0) if in_order else _drawn(waiting, dice)
            found = self.system.outcomes(state, question)
            free = self._free(state, found)
            if len(free) < len(found) and question >= 0 and dice.below(DARING) == 0:
                return dice.choice(found)
            if free:
                return dice.choice(free)
        return None

    # --- helpers ----------------------------------------------------------------------------------

    def _free(self, state: int, steps: list[Outcome]) -> list[Outcome]:
        """Return the steps that consume no bound."""
        spends = self._packing.budget_mask
        return [step for step in steps if state & spends == step[0] & spends]

    def _late(self, state: int) -> list[int]:
        """Return the bits of all in-flight envelopes."""
        return bits(self.system.present(state))

    def _sent(self, before: int, after: int) -> list[int]:
        """Return the bits of the envelopes that have more copies in `after` than in `before`."""
        width, found = self._packing.width, []
        mask = (1 << width) - 1
        before, after = before >> self._packing.network, after >> self._packing.network
        changed = before ^ after
        while changed:
            bit = (changed & -changed).bit_length() - 1
            bit -= bit % width
            changed &= ~(mask << bit)
            if after >> bit & mask > before >> bit & mask:
                found.append(bit)
        return found

    def _busy(self, before: int, after: int, waiting: list[int]) -> list[int]:
        """Return the move trigger of the server that stepped, if it has work not yet `waiting`."""
        changed, shifts = before ^ after, self._packing.places
        for place in self.servers:
            if changed >> shifts[place] & LOCAL_MASK:
                return [~place] if ~place not in waiting and self._goes_on(after, place) else []
        return []

    def _goes_on(self, state: int, place: int) -> bool:
        """Return whether a host has pending work.

        Computing the moves of an idle host would run each of its timers for nothing.
        """
        local: HostState = self.system.local(state, place)
        waits = any(seat.turn or seat.saving for seat in local.seats)
        return bool(local.down or local.inbox or waits)


def _may_crash(behaviour: Any) -> bool:
    return isinstance(behaviour, Host) and behaviour.may_crash


def _drawn(options: list[int], dice: Stream) -> int:
    """Remove a random element from `options` and return it."""
    at = dice.below(len(options))
    options[at], options[-1] = options[-1], options[at]
    return options.pop()
