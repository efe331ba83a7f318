"""When the next batch leaves: the pace of whoever asks in batches.

One batch at a time is best where an answer comes soon: while it is under way the next one gathers,
and every sync and message is shared among as many as can be. But where an answer takes the round
trip of a continent nobody should wait for that of a stranger's batch: what has waited for GATHER_S
leaves all the same, as long as no more than so many are under way.

Clients in a closed loop ask again as soon as they are answered. A batch that left with the first of
them would cost as much as one of all, and keep the others waiting. Such a crowd shows in that the
number of those who ask keeps reaching the same ceiling. Then the next batch waits for all of them,
for LINGER_S (group commit, as databases have it), and a little longer while a large one is still
streaming in. Nobody waits for a few clients, and hardly ever for those who come as they please.

Writes run in a session, which remembers the results of its last commands only. So while one of them
is late, perhaps because it went to a leader that is no more, only so many others may pass it; the
client node would refuse what comes after them.
"""

from collections import deque
from collections.abc import Callable, Sized
from typing import Generic, TypeVar

from concur.effects import Outcome
from concur.sessions import IN_FLIGHT_MAX

W = TypeVar("W")
Done = Callable[[Outcome], None]
Soon = Callable[[Callable[[], None]], object]
Later = Callable[[float, Callable[[], None]], object]
"""A delay in seconds, and what to do then."""

GATHER_S = 0.005
"""Longer than a batch takes in one rack, and little beside the round trip of a continent."""
LINGER_S = 0.003
GRACE_S, GRACES_MAX = 0.001, 7
"""Beyond that, while a crowd is missing; and again only if a crowd came in the grace before."""
CROWD_MIN = 8
REACHED_MIN, RECALLED = 3, 32
"""How often, of the last so many batches, a number was reached that counts as a ceiling."""
PASS_MAX = IN_FLIGHT_MAX - 2
"""Batches that may pass a late one: the node asks for something itself now and then."""


class Pace:
    """Calls `go`, which sends one batch and says `left`, or finds that nothing waits any more."""

    def __init__(self, go: Callable[[], None], soon: Soon, later: Later, most: int) -> None:
        """`most` batches may be under way. `soon` and `later` are those of an event loop."""
        self._out: dict[int, None] = {}  # the numbers of those under way, in order
        self._go = go
        self._soon = soon
        self._later = later
        self._most = most
        self._number = 0
        self._going = False
        self._gathering = False
        self.awaited = 0
        """How many the next batch lingers for; 0 if it does not."""

    def wanted(self) -> None:
        """Something waits: send it at the end of this turn of the loop, or as soon as it may."""
        if self.awaited:
            return
        if not self._out:
            if not self._going:
                self._going = True
                self._soon(self._at_once)
        elif not self._gathering and self._has_room():
            self._gathering = True
            number = self._number
            self._later(GATHER_S, lambda: self._gathered(number))

    def linger(self, awaited: int, waiting: Sized) -> None:
        """Let no batch leave until `enough` is said, or those who are not `waiting` are late."""
        self.awaited = awaited
        number = self._number
        self._later(LINGER_S, lambda: self._lingered(number, waiting, 0, GRACES_MAX))

    def _lingered(self, number: int, waiting: Sized, least: int, graces: int) -> None:
        if number != self._number:
            return
        if graces and least <= len(waiting) <= self.awaited - CROWD_MIN:
            more = len(waiting) + CROWD_MIN
            self._later(GRACE_S, lambda: self._lingered(number, waiting, more, graces - 1))
        else:
            self.enough()

    def enough(self) -> None:
        self.awaited = 0
        self.wanted()

    @property
    def under_way(self) -> int:
        return len(self._out)

    def left(self, done: Done) -> Done:
        """A batch is under way. -> whom to tell its outcome, which `done` then hears; if that has
        more, it says `wanted`."""
        number = self._number = self._number + 1
        self.awaited = 0
        self._out[number] = None

        def back(outcome: Outcome) -> None:
            del self._out[number]
            done(outcome)

        return back

    def _has_room(self) -> bool:
        return len(self._out) < self._most and self._number - next(iter(self._out)) < PASS_MAX

    def _at_once(self) -> None:
        self._going = False
        if not self._out:
            self._go()

    def _gathered(self, number: int) -> None:
        self._gathering = False
        if number == self._number and self._out and self._has_room():
            self._go()
        else:  # what waited then has left; something else may wait now
            self.wanted()


class Lane(Generic[W]):
    """Those who wait for the next batch of one kind, and when it leaves."""

    __slots__ = ("_asking", "pace", "waiting")

    def __init__(self, go: Callable[[], None], soon: Soon, later: Later, most: int) -> None:
        self.waiting: deque[W] = deque()
        self.pace = Pace(go, soon, later, most)
        self._asking: deque[int] = deque(maxlen=RECALLED)

    def join(self, who: W) -> None:
        self.waiting.append(who)
        count = len(self.waiting)
        if count == self.pace.awaited:
            self.pace.enough()
        elif count == 1:  # else that has been said
            self.pace.wanted()

    def expect(self, count: int) -> None:
        """So many are about to be answered, and may come again."""
        self._asking.append(count + len(self.waiting))
        if count >= CROWD_MIN and count >= len(self.waiting):
            ceiling = max(self._asking)
            if self._asking.count(ceiling) >= REACHED_MIN:
                self.pace.linger(ceiling, self.waiting)
