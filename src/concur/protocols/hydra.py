"""Hydra: several sequencers order for one group, so that none of them is a bottleneck.

**Problem.** With one sequencer every message to the group takes the same way, and when it fails
nothing is ordered until the network has another one.

**Idea.** Any of several sequencers may stamp a message: with its own counter, and with the time of
its clock. The order is that of the clocks, then of the sequencers' numbers. A replica takes a
message when nothing that precedes it can still come: every other sequencer has shown a later clock.
So that an idle one does not hold the others up, it says now and then what time it is, and up to
which number it has counted: a flush. Clocks are loosely synchronized; how well they are decides how
long messages wait, and nothing else; one that is far behind is told to keep up.

On top runs NOPaxos as it is (concur.protocols.nopaxos): this file has the sequencer, the receiver,
and what changes when a slot does not tell which messages precede it.

**When to use it.** Where NOPaxos fits, and one switch is not enough, or its failure lasts too long.

**What it costs.** What NOPaxos does, and a message waits for the clocks of the others: about
`flush_s` and their skew. Each replica receives a flush from each idle sequencer every `flush_s`.

**Drops.** A gap in a sequencer's counter is seen as in NOPaxos. But the missing message has a clock
that nobody here knows, so its slot is open. If the leader has to give it up, the no-op stands right
behind what the leader has logged, with the `place` of that; others, who may have the message later
in their log, take it out and put the no-op there. All logs of a view are sorted by `place`, so they
have the same in the same slots again, and clients are told of the new ones.

**A sequencer that fails.** If a leader waits for the clock of one for longer than `silence_s`, it
ends its session: a view change goes on without it. Sessions are even; the odd number that follows
says that one has ended. Whoever comes back, or was only slow, is told by the leader and begins
another one.

**Paper.** I. Choi, E. Michael, Y. Li, D. Ports, J. Li, "Hydra: Serialization-Free Network Ordering
for Strongly Consistent Distributed Applications" (NSDI 2023).

**Divergences.** There, a configuration service removes sequencers that failed; here, the leader
does, by a view change. A sequencer that was busy since the last flush does not send one, and one
that nobody has asked for anything for long sends none until the leader asks.
"""

from typing import ClassVar, cast

import msgspec

from concur.base import Role, Tags, parameter
from concur.effects import Snapshot, Start, Timer
from concur.errors import BadInput
from concur.logs import Mark
from concur.messages import Count, Message
from concur.node import Node, on, seconds
from concur.parts.ordered import EARLY_MAX, Sequencer, Stamped, no_op
from concur.protocols.nopaxos import NOPaxos
from concur.protocols.nopaxos.client import NOPaxosClient
from concur.protocols.nopaxos.messages import RequestReply, ViewChange
from concur.protocols.nopaxos.replica import Replica, place_of

SESSIONS_PER_INCARNATION = 1 << 24
"""Numbers for the sessions of one incarnation of a sequencer: none of them is used twice."""


IDLE_FLUSHES_MAX = 64
"""After so many an idle sequencer says no more until it is asked."""

MarkContents = tuple[tuple[int, ...], tuple[tuple[int, int], ...]]
"""A place, and a session and a number of each sequencer: `HydraReplica.mark`."""


class Flush(Message, frozen=True):
    """Sequencer -> all: behind message `number` there is nothing up to `clock`."""

    sequencer: int
    session: Count
    number: int
    clock: int


class EndSession(Message, frozen=True):
    """Leader -> sequencer: go on in a session after this one."""

    session: Count


class KeepUp(Message, frozen=True):
    """Leader -> sequencer: messages wait for your clock; another one shows `clock` already."""

    clock: int


class Watermark(msgspec.Struct, frozen=True, array_like=True):
    """What is known of a sequencer: how far it counted, and that nothing follows up to `clock`."""

    number: int = 0
    clock: int = 0


class Blocked(msgspec.Struct, frozen=True, array_like=True):
    """At a leader, the message of that `place` waits for the clock of this sequencer, which has
    been asked so often."""

    place: tuple[int, ...]
    sequencer: int
    known: Watermark
    requests: int = 0


class ClockedSequencer(Sequencer["Hydra"]):
    """Stamps with a clock that never stands still, and tells the time while others may need it."""

    clock: int = 0
    offset_ns: int = 0  # of its own clock, to keep up with others that are faster
    busy: bool = False  # since the last flush
    flushes_left: int = 0  # flushes to come, unless somebody asks for something

    @on(Start)
    def begin_session(self, event: Start) -> None:
        if event.kind != "new":
            self.session = event.incarnation * SESSIONS_PER_INCARNATION
            self.flush()

    def next_place(self, at: int) -> tuple[int, ...]:
        self.clock = max(self.clock + 1, self.now + self.offset_ns)
        self.busy = True
        self.keep_flushing()
        return self.clock, at, self.number

    def keep_flushing(self) -> None:
        if not self.flushes_left:
            self.set_timer("flush", seconds(self.params.flush_s))
        self.flushes_left = IDLE_FLUSHES_MAX

    @on(Timer("flush"))
    def on_flush_timer(self) -> None:
        if not self.busy:
            self.flush()
        self.busy = False
        self.flushes_left -= 1
        if self.flushes_left:
            self.set_timer("flush", seconds(self.params.flush_s))

    def flush(self) -> None:
        self.clock = max(self.clock, self.now + self.offset_ns)
        at = self.config.role("sequencer").index(self.id)
        self.multicast("replica", Flush(at, self.session, self.number, self.clock))

    @on(KeepUp)
    def handle_keep_up(self, source: str, m: KeepUp) -> None:
        if source in self.config.universe:
            self.offset_ns = max(self.offset_ns, m.clock - self.now)
            self.flush()
            self.keep_flushing()

    @on(EndSession)
    def handle_end_session(self, source: str, m: EndSession) -> None:
        if source in self.config.universe:
            if m.session > self.session:
                self.session, self.number = m.session + 2 - m.session % 2, 0
            self.flush()


class HydraReplica(Replica):
    """A replica of NOPaxos that merges what several sequencers send."""

    watermarks: tuple[Watermark, ...] = (Watermark(),)
    blocked: Blocked | None = None

    # --- what is known of the sequencers ---------------------------------------------------------

    def on_start(self, event: Start) -> None:
        self.watermarks = (Watermark(),) * len(self.config.role("sequencer"))
        super().on_start(event)

    def note_sessions(self, sessions: tuple[int, ...]) -> None:
        before = self.heard
        super().note_sessions(sessions)
        if len(before) == len(self.watermarks):
            self.watermarks = tuple(
                known if old == new else Watermark()
                for known, old, new in zip(self.watermarks, before, self.heard, strict=True)
            )

    def update_watermark(self, at: int, number: int, clock: int) -> None:
        known = self.watermarks[at]
        if clock > known.clock or number > known.number:
            newest = Watermark(max(number, known.number), max(clock, known.clock))
            self.watermarks = (*self.watermarks[:at], newest, *self.watermarks[at + 1 :])

    def process_stamped(self, m: Stamped) -> None:
        at, session = m.sequencer, m.session
        if session < self.heard[at]:
            self.send_end_session(at)
            return
        if session > self.heard[at]:
            self.note_sessions((*self.heard[:at], session, *self.heard[at + 1 :]))
        if (
            len(m.place) > 3
        ):  # from a log of a view that put it off (`above_floor`); this one may not
            m = msgspec.structs.replace(m, place=(m.place[-1], *m.place[1:3]))
        self.update_watermark(at, m.number, m.place[0])
        super().process_stamped(m)
        self.watch_for_stall()

    @on(Flush, paper="flush messages")
    def handle_flush(self, source: str, m: Flush) -> None:
        sequencers, at = self.config.role("sequencer"), m.sequencer
        if not 0 <= at < len(sequencers) or source != sequencers[at]:
            return
        if m.session < self.heard[at]:
            self.send_end_session(at)
            return
        if m.session > self.heard[at]:
            self.note_sessions((*self.heard[:at], m.session, *self.heard[at + 1 :]))
        self.update_watermark(at, m.number, m.clock)
        if self.heard != self.joined:
            self.session_terminated()
        elif self.may_take():
            self.drain()
            if self.has_gap():
                self.is_dropped()
            self.watch_for_stall()

    # --- the order -------------------------------------------------------------------------------

    def above_floor(self, m: Stamped) -> Stamped:
        """Clocks may have gone back where a session began; what comes in a view follows what the
        view began with. The clock that `m` was sent with stays with it: views need not begin with
        more and more, and the next one may put it off less."""
        if m.place[0] > self.floor:
            return m
        return msgspec.structs.replace(m, place=(self.floor + 1, *m.place[1:], 0, m.place[0]))

    def is_next(self, m: Stamped) -> bool:
        return False  # not without a look at the other sequencers: `following`

    def next_of(self, at: int) -> Stamped | None:
        return self.early.get((at, self.delivered[at] + 1))

    def first_buffered(self) -> "tuple[Stamped | None, int]":
        """The first of the messages that are here, and the sequencer that may yet send an earlier
        one; -1 if none can."""
        active = [at for at, session in enumerate(self.joined) if session % 2 == 0]
        heads = {at: self.above_floor(m) for at in active if (m := self.next_of(at)) is not None}
        first = min(heads.values(), key=place_of, default=None)
        if first is not None:
            for at in active:
                known = self.watermarks[at]
                after = (max(known.clock, self.floor) + 1, at)
                if at not in heads and (known.number > self.delivered[at] or after < first.place):
                    return first, at
        return first, -1

    def next_buffered(self) -> Stamped | None:
        first, earlier = self.first_buffered()
        return first if earlier < 0 else None

    def has_gap(self) -> bool:
        return any(
            session % 2 == 0
            and self.watermarks[at].number > self.delivered[at]
            and self.next_of(at) is None
            for at, session in enumerate(self.joined)
        )

    def no_ops_for_gap(self) -> tuple[Stamped, ...]:
        """Of one sequencer; their place is right behind what is logged."""
        if self.heard != self.joined:
            return ()
        for at, session in enumerate(self.joined):
            done, last = self.delivered[at], self.watermarks[at].number
            if session % 2 == 0 and last > done and self.next_of(at) is None:
                buffered = [number for sequencer, number in self.early.held if sequencer == at]
                *behind, nth = (*self.tail, 0)[:4]
                return tuple(
                    no_op(at, session, number, (*behind, nth + number - done))
                    for number in range(done + 1, min([last + 1, done + 1 + EARLY_MAX, *buffered]))
                )
        return ()

    # --- logs that are sorted by place -----------------------------------------------------------

    @property
    def tail(self) -> tuple[int, ...]:
        log = self.log
        return log[log.last_index].place if len(log) else self.decode_mark(log.base.mark)[0]

    def lookup_after(self) -> int:
        return self.matched

    def splice(
        self, entries: tuple[Stamped, ...], rest: tuple[Stamped, ...]
    ) -> tuple[Stamped, ...]:
        known = {(m.sequencer, m.session, m.number) for m in entries}
        last = entries[-1].place
        return entries + tuple(
            m for m in rest if m.place > last and (m.sequencer, m.session, m.number) not in known
        )

    def merge(self, synced: int, logs: tuple[ViewChange, ...]) -> tuple[Stamped, ...]:
        """All that one of them has behind what is synced. Before the view began, slots are the same
        everywhere; since then, numbers tell what is synced."""
        sessions = logs[0].last_normal.sessions
        best = next(c for c in logs if c.synced == synced)
        done = list(best.delivered)
        for m in best.entries:  # who missed a no-op may have the next one before this message
            if m.session == sessions[m.sequencer]:
                done[m.sequencer] = min(done[m.sequencer], m.number - 1)
        found: dict[tuple[int, int, int], Stamped] = {}
        for c in logs:
            for slot, m in enumerate(c.entries, c.synced + 1):
                key = m.sequencer, m.session, m.number
                current = m.session == sessions[m.sequencer]
                if (m.number > done[m.sequencer]) if current else slot > synced:
                    found[key] = self.merge_slot([found.get(key, m), m])
        return tuple(sorted(found.values(), key=place_of))

    # --- snapshots --------------------------------------------------------------------------------

    def mark(self, slot: int) -> Mark:
        """The place of the last message, and session and number of the last of each sequencer."""
        known = self.log.base.mark
        if self.stable is not None and self.stable.index <= slot:
            known = self.stable.mark  # so that a leader need not go through its log again and again
        place, numbers = self.decode_mark(known)
        last = list(numbers)
        for m in self.log.since(known[0], slot - known[0]):
            place, last[m.sequencer] = m.place, (m.session, m.number)
        return slot, msgspec.json.encode((place, last)).decode()

    def decode_mark(self, mark: Mark) -> MarkContents:
        """What `mark` says; nothing is in front of the first slot."""
        if not mark[1]:
            return (0, 0, 0), ((0, 0),) * len(self.joined)
        decoded: MarkContents = msgspec.json.decode(mark[1], type=MarkContents)
        return decoded

    def check_snapshot(self, snapshot: Snapshot) -> None:
        place, last = self.decode_mark(snapshot.mark)
        if len(place) < 3 or len(last) != len(self.joined):
            raise BadInput(f"snapshot at {snapshot.mark}, expected {len(self.joined)} sequencers")
        super().check_snapshot(msgspec.structs.replace(snapshot, mark=(snapshot.index, "")))

    def skip_to_snapshot(self, snapshot: Snapshot) -> tuple[Stamped, ...]:
        """Go by the numbers: a message of this log may be in another slot there, or a no-op. Who
        went by slots would lack a message or have one twice, and vote for that log."""
        _, last = self.decode_mark(snapshot.mark)
        self.delivered = tuple(
            max(done, number) if session == joined else done
            for done, joined, (session, number) in zip(
                self.delivered, self.joined, last, strict=True
            )
        )
        behind = self.log.since(self.synced)
        return tuple([m for m in behind if (m.session, m.number) > last[m.sequencer]])

    # --- sequencers that fail --------------------------------------------------------------------

    def watch_for_stall(self) -> None:
        """Whose clock is it that messages wait for?"""
        if self.blocked is None and self.early.held and self.leads():
            first, at = self.first_buffered()
            if first is not None and at >= 0:
                self.wait_for_clock(Blocked(first.place, at, self.watermarks[at]))

    def wait_for_clock(self, blocked: Blocked) -> None:
        self.blocked = blocked
        self.set_timer("silence", seconds(2 * self._hydra.flush_s))

    @property
    def _hydra(self) -> "Hydra":
        return cast("Hydra", self.params)

    @on(Timer("silence"), paper="sequencer failures")
    def on_silence_timeout(self) -> None:
        """Perhaps that sequencer is idle, or its clock is behind; or it is gone."""
        blocked, self.blocked = self.blocked, None
        first, at = self.first_buffered()
        if blocked is None or first is None or at < 0 or not self.leads():
            return
        if first.place != blocked.place:
            self.watch_for_stall()  # that one had to wait no longer than usual
            return
        same = (at, self.watermarks[at]) == (blocked.sequencer, blocked.known)
        requests = blocked.requests if same else 0
        if (
            2 * requests * self._hydra.flush_s >= self._hydra.silence_s
            and self.joined == self.heard
        ):
            self.observe("sequencer_left_out", at)
            self.note_sessions((*self.heard[:at], self.heard[at] + 1, *self.heard[at + 1 :]))
            self.session_terminated()
            return
        self.send(self.config.role("sequencer")[at], KeepUp(first.place[0]))
        self.wait_for_clock(Blocked(first.place, at, self.watermarks[at], requests + 1))

    def synchronize(self) -> None:
        """Clients avoid who was left out, so it is for the leader to see whether it is back."""
        for at, session in enumerate(self.heard):
            if session % 2:
                self.send_end_session(at)
        super().synchronize()

    def send_end_session(self, at: int) -> None:
        if self.leads() and self.joined == self.heard:
            self.send(self.config.role("sequencer")[at], EndSession(self.heard[at]))


class HydraClient(NOPaxosClient):
    """Takes any sequencer that has not been left out, and the next one when it asks again."""

    excluded: tuple[int, ...] = ()  # by the view of the last reply

    @property
    def replicas(self) -> tuple[str, ...]:
        return self.config.role("sequencer")

    def address(self, to: str) -> str:
        active = [s for at, s in enumerate(self.replicas) if at not in self.excluded]
        return to or self.choose(tuple(active) or self.replicas)

    def handle_request_reply(self, source: str, m: RequestReply) -> None:
        self.excluded = tuple([at for at, session in enumerate(m.view.sessions) if session % 2])
        super().handle_request_reply(source, m)


class Hydra(NOPaxos):
    """NOPaxos with several sequencers."""

    name = "hydra"
    summary = "Several switches order commands by their clocks; the rest is NOPaxos."
    paper = "Choi and others, Hydra, NSDI 2023"
    tags = Tags(
        leader=True,
        durable=False,
        recovers_wiped=True,
        needs=("sequencer", "synchronized_clock"),
    )

    sequencers: int = parameter(default=2, at_least=1, at_most=64, doc="switches that order")
    flush_s: float = parameter(
        default=0.002, above=0, doc="after which an idle sequencer tells what time it is"
    )
    silence_s: float = parameter(
        default=0.1, above=0, doc="after which a sequencer that holds others up is left out"
    )

    replica: ClassVar[type[Node["NOPaxos"]]] = HydraReplica
    client: ClassVar[type[NOPaxosClient]] = HydraClient

    def roles(self) -> tuple[Role, ...]:
        replica, _, client = super().roles()
        sequencer = Role(
            "sequencer", ClockedSequencer, "s", self.sequencers, place="network", cost="switch"
        )
        return replica, sequencer, client
