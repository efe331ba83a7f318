"""Run hosts deterministically after faults have stopped, until all commands are answered.

A `Schedule` resolves all nondeterminism:

* **Messages take no time** compared with timers, and are neither lost nor duplicated. All messages
  in flight, and those that they cause, are delivered before anything else happens: oldest first, or
  newest first. Messages to a crashed host are dropped. With no message in flight, hosts run their
  internal actions (local deliveries, turn ends, snapshot writes), and idle clients invoke their
  next command.
* **All clocks run at the same rate**, and timers fire when due. Ties are broken by host, then by
  timer name. Hosts are ordered from `first` through the other servers in rotation, then clients.
* **Timers that are armed at the start** keep their deadlines. With `overdue`, those of servers fire
  at once, because the asynchronous period may have been arbitrarily long. Client timers are never
  overdue: a client whose deadline passed in that period is right to give up.
* **Jitter.** Servers draw fixed, evenly spaced values, from the least for `first` to the greatest
  for the last. Clients draw the least. Each server is thus the quickest in some schedule, and
  servers do not tie repeatedly.
* **Choices** (`Node.choose`) take each option in rotation.

Between two timeouts no message is in flight, so the global state is only the hosts' local states. A
run moves from one such *quiescent* state to the next. Results are cached by quiescent state, so
runs that meet share the rest of their work.
"""

from collections import deque
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

from concur.node import SECOND
from concur.verify.liveness.stable_steps import (
    ANSWERED,
    ASKS,
    RING,
    Armed,
    Local,
    Numbering,
    Silent,
    in_order,
)
from concur.verify.nodes.clients import ClientHost
from concur.verify.nodes.host import HostState, TimerKey

EVENTS_MAX = 10_000
"""The limit on events between two timeouts. A longer exchange is treated as endless."""

Rest = tuple[int, ...]
"""The intern id of each host's local state, followed by the number of choices made."""


class Schedule(msgspec.Struct, frozen=True, array_like=True):
    """One deterministic schedule; see the module docstring. `first` is a host index."""

    first: int
    overdue: bool
    newest_first: bool


class Calm(NamedTuple):
    """The number of timeouts and nanoseconds until all commands were answered."""

    rings: int
    span_ns: int


class Happened(NamedTuple):
    """The result of an event at a host. `local` is the intern id of the next local state."""

    local: int
    sends: tuple[int, ...]
    choices: int
    wrong: Silent | None


class Aftermath:
    """Runs hosts under one schedule. The runners of a system share one `StepCache`."""

    def __init__(self, numbering: Numbering, schedule: Schedule, rings_max: int) -> None:
        self.numbering = numbering
        self.hosts = hosts = numbering.hosts
        self.schedule = schedule
        self.rings_max = rings_max
        servers = [place for place, host in enumerate(hosts) if host.may_crash]
        at = servers.index(schedule.first)
        turn = [*servers[at:], *servers[:at]]
        self.order = [*turn, *(place for place in range(len(hosts)) if place not in turn)]
        last = max(len(turn) - 1, 1)
        self.ranks = [
            (turn.index(place) if place in turn else 0, last) for place in range(len(hosts))
        ]
        self.known: dict[Rest, Calm] = {}
        self.story: list[str] | None = None
        self._happened: list[dict[tuple[int, Any, int], Happened]] = [{} for _ in hosts]

    # --- runs -------------------------------------------------------------------------------------

    def run(self, states: Sequence[HostState], story: list[str] | None = None) -> Calm | Silent:
        """Run the hosts from `states`, with no message in flight.

        If `trace` is given, bypass the cache of results and append every event to it.
        """
        self.story = story
        known = self.known if story is None else {}
        begin = [
            self.numbering.begin(
                place, state, self.schedule.overdue and self.hosts[place].may_crash
            )
            for place, state in enumerate(states)
        ]
        path: list[tuple[Rest, int]] = []
        visited: dict[Rest, tuple[int, int]] = {}
        span_ns = 0
        rest, wrong = self._settle([*begin, 0], deque())
        while wrong is None and rest not in known:
            if self._all_answered(rest):
                known[rest] = Calm(0, 0)
                break
            if rest in visited:
                since, told = visited[rest]
                wrong = Silent(
                    ANSWERED,
                    f"{len(path) - since} timers ring, and all is as it was before: for ever",
                    told,
                )
                break
            if len(path) >= self.rings_max:
                wrong = self._too_late(len(path), span_ns)
                break
            visited[rest] = len(path), len(story or ())
            before = rest
            rest, after_ns, wrong = self._ring(rest, span_ns)
            span_ns += after_ns
            path.append((before, after_ns))
        if wrong is not None:
            return wrong
        rings, left_ns = known[rest]
        for before, after_ns in reversed(path):
            rings, left_ns = rings + 1, left_ns + after_ns
            known[before] = Calm(rings, left_ns)
        if rings > self.rings_max:
            return self._too_late(rings, left_ns)
        return Calm(rings, left_ns)

    def _too_late(self, rings: int, span_ns: int) -> Silent:
        why = f"not within {self.rings_max} rings of timers, {words_of_time(span_ns)}"
        return Silent(ANSWERED, why)

    def _all_answered(self, rest: Rest) -> bool:
        return all(
            not state.waits and state.asked == len(host.bodies)
            for place, host in enumerate(self.hosts)
            if isinstance(host, ClientHost) and (state := self.numbering.state(place, rest[place]))
        )

    # --- from one quiescent state to the next -----------------------------------------------------

    def _ring(self, rest: Rest, so_far_ns: int) -> tuple[Rest, int, Silent | None]:
        """Fire the next timer, and run until the system is quiescent again."""
        numbering = self.numbering
        after_ns, ringing = -1, 0
        for place in self.order:
            timers = numbering.locals[place][rest[place]].timers
            if timers and (after_ns < 0 or timers[0][1] < after_ns):
                after_ns, ringing = timers[0][1], place
        if after_ns < 0:
            why = "no timer is armed and no message is on its way: nothing happens any more"
            return rest, 0, Silent(ANSWERED, why, len(self.story or ()))
        place = ringing
        locals = list(rest)
        if after_ns:
            for host in self.order:
                locals[host] = numbering.later(host, rest[host], after_ns)
        at, key = numbering.locals[place][locals[place]].timers[0][0]
        if self.story is not None:
            name = self.hosts[place].seats[at][0]
            when = words_of_time(so_far_ns + after_ns)
            self.story.append(f"{name}: timer {words_of_timer(key)} rings after {when}")
        mail: deque[int] = deque()
        wrong = self._happen(place, locals, mail, (RING, at, key))
        if wrong is not None:
            return rest, after_ns, wrong
        settled, wrong = self._settle(locals, mail)
        return settled, after_ns, wrong

    def _settle(self, locals: list[int], mail: deque[int]) -> tuple[Rest, Silent | None]:
        """Deliver all messages and run all internal actions."""
        numbering = self.numbering
        for _ in range(EVENTS_MAX):
            if mail:
                number = mail.pop() if self.schedule.newest_first else mail.popleft()
                place = numbering.mail[number][1]
                if numbering.state(place, locals[place]).down:
                    continue
                event: Any = number
            else:
                for place in self.order:
                    event = numbering.chore(place, locals[place])
                    if event is not None:
                        break
                else:
                    return tuple(locals), None
            if self.story is not None:
                self.story.append(self._words(place, event))
            wrong = self._happen(place, locals, mail, event)
            if wrong is not None:
                return tuple(locals), wrong
        why = f"{EVENTS_MAX} messages in a row, and they go on without a timer"
        return tuple(locals), Silent(ANSWERED, why)

    def _happen(self, place: int, locals: list[int], mail: deque[int], event: Any) -> Silent | None:
        question = locals[place], event, locals[-1]
        happened = self._happened[place].get(question)
        if happened is None:
            happened = self._happened[place][question] = self._timed(place, *question)
        locals[place], locals[-1] = happened.local, happened.choices
        mail.extend(happened.sends)
        return happened.wrong

    # --- one host ---------------------------------------------------------------------------------

    def _timed(self, place: int, local: int, event: Any, choices: int) -> Happened:
        """Compute the result of an event at a host, including its timers."""
        core, uptimes, timers = self.numbering.locals[place][local]
        question = place, core, event, choices
        answer = self.numbering.answer(question, uptimes, self.ranks[place])
        armed: dict[Armed, int] = dict(timers)
        if type(event) is tuple and event[0] == RING:
            del armed[event[1:]]
        for timer, wait in answer.timers:
            if wait is None:
                armed.pop(timer, None)
            else:
                armed[timer] = wait
        after = Local(answer.core, uptimes, in_order(armed.items()))
        number = self.numbering.local(place, after)
        return Happened(number, answer.sends, answer.choices, answer.wrong)

    def _words(self, place: int, event: Any) -> str:
        host = self.hosts[place]
        if isinstance(event, int):
            source, _, packet = self.numbering.mail[event]
            return f"{self.hosts[source].name} -> {host.name}: {packet}"
        if event[0] == ASKS:
            return f"{host.name}: asks for its command {event[1]}"
        return f"{host.name}: {event[0]}"


def words_of_time(span_ns: int) -> str:
    return f"{span_ns / SECOND:.3f} s"


def words_of_timer(key: TimerKey) -> str:
    path, name = key
    words = name if isinstance(name, str) else " ".join(map(str, name))
    return f"{path}/{words}" if path else words
