"""Normal operation, gap agreement and synchronization.

**A command is committed** when a quorum, the leader among it, has it in the same slot of the log of
the same view. Nobody coordinates that: the sequencer says which slot it is, and the client counts.

**Gap agreement.** A replica that missed a message asks the leader for it. A leader that missed one
asks the others, once; if nobody answers, it fills the slot with a no-op, and goes on when a quorum
has done the same (mutant N3: at once). So whoever begins the next view hears of that no-op, from
one replica at least, and a no-op beats the message that others may have in the slot. Nothing is
lost by it: without the leader, the message was not committed. Who hears of a no-op and lacks what
precedes it forgets it again, and takes both from the leader's log: kept for later, it might meet a
view in which nobody who voted had it, and that found the message.

**Synchronization.** Now and then the leader says how far its log goes and which of its slots are
no-ops. When a quorum has the same, that part is final: followers execute it, and all forget it.
"""

from operator import attrgetter

from concur.effects import Snapshot, Timer
from concur.node import invariant, on, seconds
from concur.parts.ordered import Stamped
from concur.protocols.nopaxos.messages import (
    GapCommit,
    GapCommitReply,
    SlotLookup,
    SlotLookupReply,
    SyncPrepare,
    SyncReply,
    View,
)
from concur.protocols.nopaxos.state import NORMAL, State
from concur.values import Set

ENTRIES_MAX = 1024
"""Slots in one answer; the rest is asked for."""

MESSAGE_BYTES_MAX = 1 << 20
"""Bytes of their commands, if it is more than one."""

WAITS_MAX = 10
"""How often the time between two repetitions doubles, at the most."""


place_of = attrgetter("place")


class Normal(State):
    """A replica in a view that has begun."""

    # Of a follower.
    agreed: int = 0  # up to here its log is the leader's
    sync: SyncPrepare | None = None  # what it cannot answer yet

    # Of a leader.
    gap: GapCommit | None = None  # the gap agreement under way, and who has done it
    gap_replies: Set[str] = Set()
    tentative: Snapshot | None = None  # the synchronization under way, and who has the same log
    sync_replies: Set[str] = Set()

    # Of both: what is missing.
    wanted: int = 0  # somebody's log reaches up to here
    stuck: int = 0  # nothing has come since the log ended here,
    asked: int = 0  # for so many rings of the timer
    waiting: bool = False

    # --- requests --------------------------------------------------------------------------------

    def may_take(self) -> bool:
        return self.status == NORMAL and self.gap is None and self.has_room()

    def accept(self, m: Stamped) -> None:
        """The paper's normal operation: log it, execute it if leader, and reply."""
        self.append(m)
        behind = self.log.last_index - self.synced
        if behind >= self.params.sync_every and self.tentative is None and self.leads():
            self.synchronize()

    # --- what is missing -------------------------------------------------------------------------

    def is_dropped(self) -> None:
        """Perhaps it is only late, on a network that reorders: wait a bit."""
        if not self.waiting:
            self.waiting, self.stuck, self.asked = True, self.log.last_index, 0
            self.set_timer("drop", seconds(self.params.drop_after_s))

    def want(self, upto: int) -> None:
        """Somebody has the log up to there."""
        self.wanted = max(self.wanted, upto)
        if self.log.last_index < self.wanted:
            self.is_dropped()

    def is_missing(self) -> bool:
        return self.status == NORMAL and bool(
            self.has_gap() or self.gap or self.sync or self.log.last_index < self.wanted
        )

    @on(Timer("drop"), paper="DROP-NOTIFICATION")
    def notify_drop(self) -> None:
        self.waiting = False
        if not self.is_missing():
            return
        if self.stuck == self.log.last_index:
            self.asked += 1
            self.observe("drop_notification")
            self.ask()
        else:  # that one has come meanwhile; what is missing now has a wait of its own
            self.stuck, self.asked = self.log.last_index, 0
        self.waiting = True
        wait_s = self.params.drop_after_s * (1 << min(self.asked, WAITS_MAX))
        self.set_timer("drop", seconds(min(wait_s, self.params.resend_s)))

    def ask(self) -> None:
        last = self.log.last_index
        if not self.leads():
            self.send(self.leader_of(self.view), SlotLookup(self.view, self.doubted()))
        elif self.gap is not None:
            self.broadcast(self.others, self.gap)
        elif self.has_room():
            no_ops = self.no_ops_for_gap()
            if self.asked > 1 and no_ops:
                self.agree_on_gap(no_ops)
            else:
                self.broadcast(self.others, SlotLookup(self.view, last))

    def doubted(self) -> int:
        """The slot behind which a follower asks for its leader's log."""
        behind = self.sync is not None and self.agreed < self.sync.synced
        return self.agreed if behind else self.log.last_index

    @on(SlotLookup, paper="gap agreement")
    def look_up(self, source: str, m: SlotLookup) -> None:
        """Of this log if it is of the same view; else what is synced, which is in every log. The
        leader gets what waits here too: it looks for messages, and not for slots."""
        if source not in self.config.members or m.after < 0:
            return
        if m.after < self.log.base.index:
            self.offer_snapshot(source)
            return
        same = self.status == NORMAL and m.view == self.view
        last = self.log.last_index if same else self.synced
        found = self.log.since(m.after, min(last - m.after, ENTRIES_MAX))
        if same and source == self.leader_of(self.view):
            buffered = [message for message, _ in self.early.held.values()]
            found += tuple(sorted(buffered, key=attrgetter("place", "number")))
        size = 0
        for at, entry in enumerate(found):
            size += entry.command.weight
            if at == ENTRIES_MAX or (at and size > MESSAGE_BYTES_MAX):
                found = found[:at]
                break
        if found:
            self.send(source, SlotLookupReply(self.view, m.after, found, self.synced))

    @on(SlotLookupReply, paper="gap agreement")
    def fill(self, source: str, m: SlotLookupReply) -> None:
        if source not in self.config.members:
            return
        if self.status != NORMAL:
            self.learn(m.after, m.entries[: max(m.synced - m.after, 0)])
        elif m.view != self.view or m.after > self.log.last_index:
            return
        elif self.leads():
            for entry in m.entries:  # as if it came from the sequencer: it is the same message
                if entry.client:
                    self.process_stamped(entry)
        elif source == self.leader_of(self.view) and m.after >= self.log.base.index:
            self.adopt(m.after, m.entries)

    def adopt(self, after: int, entries: tuple[Stamped, ...]) -> None:
        """The leader has these entries behind slot `after`."""
        done = max(self.synced - after, 0)
        after, entries = after + done, entries[done:]
        if not self.has_room():  # only a synchronization makes some, and that waits for these
            entries = entries[: self.log.last_index - after]
        if entries:
            self.rewrite(after, self.spliced(entries, self.log.since(after)))
            if after <= self.agreed:
                self.agreed = max(self.agreed, after + len(entries))
            self.drain()
        self.answer_sync()

    # --- gap agreement ---------------------------------------------------------------------------

    def agree_on_gap(self, no_ops: tuple[Stamped, ...]) -> None:
        """The no-ops are in the leader's log first: whoever gets that log has them."""
        self.observe("gap_agreement", len(no_ops))
        self.gap = GapCommit(self.view, self.log.last_index + 1, no_ops)
        self.gap_replies = Set()
        for no_op in no_ops:
            self.append(no_op)
        self.broadcast(self.others, self.gap)
        self.count_gap_reply(self.id, GapCommitReply(self.view, self.gap.slot))

    @on(GapCommit, paper="gap agreement")
    def commit_gap(self, source: str, m: GapCommit) -> None:
        if self.follows(source, m.view):
            self.put_no_ops(m.no_ops)
            before = max(m.slot - 1, self.synced)  # a snapshot may end between them
            rest = m.no_ops[before + 1 - m.slot :]
            if self.log.since(before, len(rest)) == rest:
                self.send(source, GapCommitReply(m.view, m.slot))
            else:
                self.want(before + len(rest))  # first what precedes; the leader will ask again

    def put_no_ops(self, no_ops: tuple[Stamped, ...]) -> None:
        """Have these, whatever there is with their numbers. Those of earlier sessions are in the
        log that the view began with, which is here. None waits for what precedes it."""
        tail, given = self.tail[:3], {}
        for m in no_ops:
            at = m.sequencer
            if m.session == self.joined[at]:
                if m.number == self.delivered[at] + 1 and m.place[:3] <= tail:
                    self.append(m)
                if m.number <= self.delivered[at]:
                    given[at, m.number] = m
        if given:
            new = [
                given.get((m.sequencer, m.number), m)
                if m.session == self.joined[m.sequencer]
                else m
                for m in self.log.since(self.synced)
            ]
            self.rewrite(self.synced, tuple(sorted(new, key=place_of)))
        self.drain()

    @on(GapCommitReply, paper="gap agreement")
    def count_gap_reply(self, source: str, m: GapCommitReply) -> None:
        gap = self.gap
        if gap is None or (m.view, m.slot) != (gap.view, gap.slot):
            return
        if source in self.config.members:
            self.gap_replies = self.gap_replies.add(source)
            if self.gap_is_committed():
                self.gap = None
                self.drain()

    def gap_is_committed(self) -> bool:
        return self.is_quorum(tuple(self.gap_replies))

    # --- synchronization -------------------------------------------------------------------------

    @on(Timer("sync"), paper="synchronization")
    def synchronize(self) -> None:
        """Also tells the followers that their leader lives."""
        if self.tentative is None and self.executed > self.synced:
            self.tentative, self.sync_replies = self.state_now(), Set((self.id,))
        last = self.synced if self.tentative is None else self.tentative.index
        entries = self.log.since(self.synced, last - self.synced)
        no_ops = tuple([entry for entry in entries if not entry.client])
        self.broadcast(self.others, SyncPrepare(self.view, self.synced, last, no_ops))
        self.set_timer("sync", seconds(self.params.heartbeat_s))
        self.finish_sync()

    @on(SyncPrepare, paper="synchronization")
    def prepare_sync(self, source: str, m: SyncPrepare) -> None:
        if self.follows(source, m.view):
            self.wait_for_leader()
            self.sync = m
            self.answer_sync()

    def answer_sync(self) -> None:
        """Once this log is the leader's up to there."""
        m = self.sync
        if m is None:
            return
        if self.agreed >= m.synced:
            before = self.log
            self.put_no_ops(m.no_ops)
            while self.log is not before and self.log.last_index >= m.last:
                # One no-op has let in what waited behind it, perhaps where another one belongs.
                before = self.log
                self.put_no_ops(m.no_ops)
            if self.log.last_index >= m.last:
                self.agreed = max(self.agreed, m.last)
                self.sync = None
                self.send(self.leader_of(self.view), SyncReply(m.view, m.last, self.log.last_index))
        self.commit(min(m.synced, self.agreed))
        if self.sync is not None:
            self.want(m.last)
            self.is_dropped()

    @on(SyncReply, paper="synchronization")
    def count_sync_reply(self, source: str, m: SyncReply) -> None:
        if not self.leads() or m.view != self.view or source not in self.config.members:
            return
        if self.tentative is not None and m.last >= self.tentative.index:
            self.sync_replies = self.sync_replies.add(source)
            self.finish_sync()
        self.want(m.have)

    def finish_sync(self) -> None:
        done = self.tentative
        if done is not None and self.is_quorum(tuple(self.sync_replies)):
            self.tentative = None
            self.commit_stable(done)
            self.drain()

    # --- leaving a view --------------------------------------------------------------------------

    def forget_view(self) -> None:
        """Nothing that was under way goes on."""
        self.gap = self.tentative = self.sync = None
        self.wanted, self.waiting = 0, False
        self.cancel_timer("sync")
        self.cancel_timer("drop")

    # Overridden further up.

    def follows(self, source: str, view: View) -> bool:
        raise NotImplementedError

    def wait_for_leader(self) -> None:
        raise NotImplementedError

    def learn(self, after: int, entries: tuple[Stamped, ...]) -> None:
        raise NotImplementedError

    @invariant
    def a_follower_executes_only_what_its_leader_has(self) -> bool:
        return self.status != NORMAL or self.leads() or self.synced <= self.agreed
