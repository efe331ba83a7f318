"""Where walks through a system of nodes go: chapter by chapter, as stories of protocols are told.

Most bugs are stories of a few chapters: somebody leads, alone; the others elect one of their own;
that one is cut off, and the first one comes back. Dice that are thrown afresh for each message tell
no such story, for what one chapter needs to leave undone is done soon. So in each chapter

* **one thing happens**: a client or an operator asks, a timer rings, a host crashes, time passes,
  or a message arrives that was late;
* **some servers hear of it**, and the others do not. Clients and operators hear all;
* **what follows from it follows**, and nothing else does: messages that were sent before stay late.

A chapter ends when nothing is left to do, and also wherever somebody decides, leads or answers, for
it matters who hears of that. From an ending that is novel (`endings`), *all* chapters are told in
which messages arrive in the order of their sending: each thing that can happen, with each group of
servers. Whether a server belongs to the group is left open until a message would have an effect
there, so no chapter is told twice. A story of six chapters, each one in a hundred, is then found
after some thousand endings, where dice would try most chapters many times and some never.

The other walks are left to the dice, so that every run has a chance: messages overtake each other,
are doubled or lost, hosts crash within a step, and chapters break off in the middle of things.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from concur._internal.rng import Stream
from concur.verify.engine.packing import LOCAL_MASK, bits
from concur.verify.engine.system import System
from concur.verify.nodes.host import Host, HostState
from concur.verify.walks.corpus import Endings

BY_DICE = 16
"""One of so many walks is left to the dice. It is several times as long as the others."""
STEPS_MAX = 60
"""Of one chapter; few go on for so long."""
CUT_MAX = 8
"""Steps of one that ends in the middle of things."""
TELLINGS_MAX = 3
"""Of one that ends when somebody decides, leads or answers."""
DARING = 8
"""One of so many messages whose arrival may use up a bound (by a crash in that step) may do so."""

Outcome = tuple[int, int]
"""A state that follows, and the number of what the observer is told; 0: nothing."""


class Untold(NamedTuple):
    """The rest of a chapter: in `state` comes `step`, if any, and then what is `waiting`. A bit for
    each place says whether it `hears` or is `deaf`; of some neither is said yet."""

    state: int
    step: Outcome | None
    waiting: tuple[int, ...]
    hears: int
    deaf: int


class Chapters:
    """Guides walks through `system` (`concur.verify.walks.walk`). All of them share what it knows:
    it is a function of the system and of the dice, in their order.

    What is `waiting` to happen are questions as in `System.outcomes`: the bit of a message, or
    ~place for what a server does by itself.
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
        """Of what comes from outside: places, and the network, which has the next number."""
        self.endings = Endings(system, self.servers, self.outside)
        self._starts = list(system.initial())
        self._opened: list[int] = []
        self._untold: list[Untold] = []
        for state in self._starts:
            self.endings.add(state)

    def path(self, dice: Stream) -> Iterator[int]:
        """The states of one walk, from the beginning on or from where others have been."""
        if not self._untold and (ending := self.endings.take(dice)) is not None:
            self._open(ending)
        if self._untold and dice.below(BY_DICE):
            return self._in_order(self._untold.pop(), dice)
        return self._by_dice(dice)

    # --- all chapters, in order -------------------------------------------------------------------

    def _open(self, state: int) -> None:
        """A chapter for each thing that can happen."""
        self._opened.append(state)
        outside = sum(1 << place for place in self.outside)
        for question in (*(~place for place in self._answers.moves_of), *self._late(state)):
            hears = outside | 1 << self._place(question)
            for step in self.system.outcomes(state, question):
                self._untold.append(Untold(state, step, (), hears, 0))

    def _in_order(self, untold: Untold, dice: Stream) -> Iterator[int]:
        """Where it is still open, a server hears. That it does not is told later."""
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

    # --- any chapters, by dice --------------------------------------------------------------------

    def _by_dice(self, dice: Stream) -> Iterator[int]:
        """Servers are on two sides, often for several chapters, and hear only those on their own.
        `side` has a bit for each on one of the two."""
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
        """The states that follow `state`. Now and then it begins with all that was late."""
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
        """Whether the envelope at `bit` arrives, where servers are on two sides."""
        source, target, _ = self._answers.envelopes[bit // self._packing.width]
        from_outside = source in self.outside or target in self.outside
        return from_outside or not (side >> source ^ side >> target) & 1

    def _happens(self, state: int, dice: Stream) -> Outcome | None:
        """What comes from outside, or one message that was late, if anything can."""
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
        """One of those that are `waiting` has an effect. What has none is late from now on."""
        while waiting:
            question = waiting.pop(0) if in_order else _drawn(waiting, dice)
            found = self.system.outcomes(state, question)
            free = self._free(state, found)
            if len(free) < len(found) and question >= 0 and dice.below(DARING) == 0:
                return dice.choice(found)
            if free:
                return dice.choice(free)
        return None

    # --- what follows a step ----------------------------------------------------------------------

    def _free(self, state: int, steps: list[Outcome]) -> list[Outcome]:
        """Those that use up nothing of a bound."""
        spends = self._packing.budget_mask
        return [step for step in steps if state & spends == step[0] & spends]

    def _late(self, state: int) -> list[int]:
        """The bits of all envelopes on their way."""
        return bits(self.system.present(state))

    def _sent(self, before: int, after: int) -> list[int]:
        """The bits of the envelopes of which more copies are on their way."""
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
        """~place of the server that a step has left something to do for, unless that is known."""
        changed, shifts = before ^ after, self._packing.places
        for place in self.servers:
            if changed >> shifts[place] & LOCAL_MASK:
                return [~place] if ~place not in waiting and self._goes_on(after, place) else []
        return []

    def _goes_on(self, state: int, place: int) -> bool:
        """Whether something waits to be done on a host: else to ask for its moves would cost a step
        of each of its timers, and nothing would come of it."""
        local: HostState = self.system.local(state, place)
        waits = any(seat.turn or seat.saving for seat in local.seats)
        return bool(local.down or local.inbox or waits)


def _may_crash(behaviour: Any) -> bool:
    return isinstance(behaviour, Host) and behaviour.may_crash


def _drawn(options: list[int], dice: Stream) -> int:
    """One of the options, which is taken out."""
    at = dice.below(len(options))
    options[at], options[-1] = options[-1], options[at]
    return options.pop()
