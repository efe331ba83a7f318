"""A replica's log: how it grows, what of it is executed, and how it is brought to another one.

A slot is filled by the sequencer, with the same message everywhere, or by a gap agreement, with a
no-op. So within a view two logs differ only where one has a message and the other a no-op that
somebody else has not heard of, and what is `synced` is the same in all.

**Who executes what.** The leader executes a command when it comes, and its client waits for the
others. Followers execute what is synced. If a leader is deposed, what it executed behind `synced`
may have to be undone: `stable` is the state up to there, which costs nothing to keep where a state
is a value; an adapted object is copied at each synchronization. A decision is announced only when
it is final, that is, synced.

Normal operation, gap agreement and synchronization.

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

View changes: another leader, or another session of the sequencer.

A replica that does not hear its leader moves on to the next leader's number, and one that gets a
message of a later session to that session; both tell the others, and send their log to the leader
of the new view. From a quorum of logs it makes one: of those that were last normal in the latest
view, slot by slot, **a no-op if any has one, else the message**.

**Why that log has every committed command.** Views that begin form a chain. For view u to begin, a
quorum has left everything that does not precede u or equal it; two quorums share a replica; so of
two views that began, that replica went from one to the other.

Say a command is in slot n, committed in view v: its leader and others, a quorum W, had it there. By
induction on the views u above v that begin: the quorum of u shares a replica with W. It was last
normal in v or later, and so are the logs that are merged. If later, the view that these come from
began with the command, by induction. If in v, one of them has it in slot n. None has a no-op there:
the leader of v filled the slot with the message, and nobody else can make it a no-op. And in every
slot before n there is what the leader had there when it replied: a message that all have got, or a
no-op, for which it had waited until a quorum had it, of which one is among these (mutant N3).

**What a replica must not do**: take a StartView of the view that it is in already, for its log may
have grown since (mutant N1; the paper's words allow it).

Recovery without a disk, and starting.

The paper keeps its logs in memory. A replica that restarts has forgotten what it acknowledged and
which views it has left; what it said may still be on its way, and must not be held against it: so
memories are numbered (concur.parts.incarnations). A replica recovers when a quorum of others has
answered, with the log of the leader of their latest view.

The argument is that of `concur.protocols.viewstamped_replication.recovery`, with one difference:
there the primary counts acknowledgements, and what it counts is in its log. Here the client counts,
and a follower may acknowledge slot n before the leader has got it. Say it does, loses its memory,
and recovers with the leader's log up to n-1; then the leader gets n, and replies. But it knows of
the recovery by then, and its reply says so: the client does not count what the follower had said.
Had it replied before, n would have been in the log that it gave.

A gap agreement and a synchronization need no numbers: what the leader asks for is in its log first,
so whoever recovers with that log has it.
"""

from operator import attrgetter
from typing import TYPE_CHECKING

from concur.effects import Snapshot, Start, Timer
from concur.logs import Base, Log, Mark
from concur.node import invariant, on, seconds
from concur.parts.client import Overloaded
from concur.parts.incarnations import Incarnations
from concur.parts.ordered import Receiver, Stamped
from concur.parts.transfer import Snapshots
from concur.protocols.nopaxos.messages import (
    GapCommit,
    GapCommitReply,
    Recovery,
    RecoveryResponse,
    RequestReply,
    SlotLookup,
    SlotLookupReply,
    StartView,
    SyncPrepare,
    SyncReply,
    View,
    ViewChange,
    ViewChangeRequest,
)
from concur.quorums import majority
from concur.values import Map, Set

if TYPE_CHECKING:
    from concur.protocols.nopaxos import NOPaxos  # noqa: F401

NORMAL, VIEW_CHANGE, RECOVERING = "normal", "view-change", "recovering"

UNSYNCED_BYTES_MAX = 1 << 25
"""Bytes of commands behind `synced`. They fit into one message, which a view change sends."""

ENTRIES_MAX = 1024
"""Slots in one answer; the rest is asked for."""

MESSAGE_BYTES_MAX = 1 << 20
"""Bytes of their commands, if it is more than one."""

DOUBLINGS_MAX = 10
"""How often the time between two repetitions doubles, at the most."""

TIMEOUT_FACTOR_MAX = 4
"""How many times longer than usual a replica waits after view changes that came to nothing."""

place_of = attrgetter("place")


class Replica(Snapshots["NOPaxos"], Receiver["NOPaxos"], Incarnations["NOPaxos"]):
    """A NOPaxos replica."""

    # The state in the paper.
    status: str = NORMAL
    view: View = View(0, (0,))
    last_normal: View = View(0, (0,))
    log: Log[Stamped] = Log()
    synced: int = 0  # the sync-point: a quorum holds the log up to here, for ever
    unsynced_bytes: int = 0

    # Follower.
    matched: int = 0  # up to here its log is the leader's
    pending_sync: SyncPrepare | None = None  # what it cannot answer yet

    # Leader.
    stable: Snapshot | None = None  # at a leader: the state at `synced`
    gap: GapCommit | None = None  # the gap agreement under way, and who has done it
    gap_replies: Set[str] = Set()
    tentative: Snapshot | None = None  # the synchronization under way, and who has the same log
    sync_replies: Set[str] = Set()

    # Detecting dropped messages.
    known_last: int = 0  # somebody's log reaches up to here
    drop_timer_set: bool = False
    stalled_at: int = 0  # nothing has come since the log ended here,
    lookups: int = 0  # for so many rings of the timer

    # View change.
    view_changes: Map[str, ViewChange] = Map()
    pending_view: StartView | None = (
        None  # the view that has begun: what is synced there is missing
    )
    fetch_source: str = ""  # who has it
    failures: int = 0  # view changes since a leader was last heard

    # Recovery.
    born: int = 0
    reborn: Map[str, int] = Map()
    responses: Map[str, RecoveryResponse] = Map()

    @property
    def others(self) -> tuple[str, ...]:
        return tuple([m for m in self.config.members if m != self.id])

    @property
    def tail(self) -> tuple[int, ...]:
        """The place of its last message, where places tell the order."""
        return ()

    def leader_of(self, view: View) -> str:
        members = self.config.members
        return members[view.leader % len(members)]

    def leads(self) -> bool:
        return self.status == NORMAL and self.leader_of(self.view) == self.id

    def is_quorum(self, replicas: tuple[str, ...]) -> bool:
        return majority(self.config.members).is_phase1(replicas)

    @on(Start)
    def on_start(self, event: Start) -> None:
        zeros = (0,) * len(self.config.role("sequencer"))
        self.view, self.heard = View(0, zeros), zeros
        self.last_normal = self.view
        self.join_session(zeros, zeros, 0)
        if event.kind != "new":
            self.born, self.status = event.incarnation, RECOVERING
            self.observe("recovering", self.born)
            self.request_recovery()
        elif self.leads():
            self.stable = self.capture_state()
            self.observe("leader", self.view)
            self.synchronize()
        else:
            self.reset_leader_timer()

    # --- normal operation -------------------------------------------------------------------------

    def may_take(self) -> bool:
        return self.status == NORMAL and self.gap is None and self.has_room()

    def has_room(self) -> bool:
        """A leader stops first: it needs followers that take all that it has, and they may have cut
        their logs at an earlier snapshot."""
        most = self.params.log_entries_max + (0 if self.leads() else self.params.snapshot_every)
        return len(self.log) < most and self.unsynced_bytes < UNSYNCED_BYTES_MAX

    def accept(self, m: Stamped) -> None:
        """The paper's normal operation: log it, execute it if leader, and reply."""
        self.append(m)
        behind = self.log.last_index - self.synced
        if behind >= self.params.sync_every and self.tentative is None and self.leads():
            self.synchronize()

    def append(self, m: Stamped) -> None:
        """The next slot is filled: tell the client, and execute it at the leader."""
        self.log = self.log.append(m)
        self.mark_delivered(m)
        self.unsynced_bytes += m.command.weight
        self.reply(self.log.last_index, m, self.execute(m.command) if self.leads() else None)

    def reply(self, slot: int, m: Stamped, result: bytes | None = None) -> None:
        command = m.command
        if m.client:
            self.send(
                m.client,
                RequestReply(
                    command.session,
                    command.seq,
                    self.view,
                    slot,
                    result,
                    self.born,
                    self.reborn,
                ),
            )

    def refuse(self, m: Stamped) -> None:
        self.observe("overloaded")
        if self.leads():
            self.send(m.client, Overloaded(*m.command.id))

    # --- dropped messages -------------------------------------------------------------------------

    def is_dropped(self) -> None:
        """Perhaps it is only late, on a network that reorders: wait a bit."""
        if not self.drop_timer_set:
            self.drop_timer_set, self.stalled_at, self.lookups = True, self.log.last_index, 0
            self.set_timer("drop", seconds(self.params.drop_after_s))

    def expect_slots_to(self, upto: int) -> None:
        """Somebody has the log up to there."""
        self.known_last = max(self.known_last, upto)
        if self.log.last_index < self.known_last:
            self.is_dropped()

    def is_missing_slots(self) -> bool:
        return self.status == NORMAL and bool(
            self.has_gap() or self.gap or self.pending_sync or self.log.last_index < self.known_last
        )

    @on(Timer("drop"), paper="DROP-NOTIFICATION")
    def on_drop_timeout(self) -> None:
        self.drop_timer_set = False
        if not self.is_missing_slots():
            return
        if self.stalled_at == self.log.last_index:
            self.lookups += 1
            self.observe("drop_notification")
            self.request_missing()
        else:  # that one has come meanwhile; what is missing now has a wait of its own
            self.stalled_at, self.lookups = self.log.last_index, 0
        self.drop_timer_set = True
        wait_s = self.params.drop_after_s * (1 << min(self.lookups, DOUBLINGS_MAX))
        self.set_timer("drop", seconds(min(wait_s, self.params.resend_s)))

    def request_missing(self) -> None:
        last = self.log.last_index
        if not self.leads():
            self.send(self.leader_of(self.view), SlotLookup(self.view, self.lookup_after()))
        elif self.gap is not None:
            self.broadcast(self.others, self.gap)
        elif self.has_room():
            no_ops = self.no_ops_for_gap()
            if self.lookups > 1 and no_ops:
                self.start_gap_agreement(no_ops)
            else:
                self.broadcast(self.others, SlotLookup(self.view, last))

    def lookup_after(self) -> int:
        """The slot behind which a follower asks for its leader's log."""
        behind = self.pending_sync is not None and self.matched < self.pending_sync.synced
        return self.matched if behind else self.log.last_index

    @on(SlotLookup, paper="gap agreement")
    def handle_slot_lookup(self, source: str, m: SlotLookup) -> None:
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
    def handle_slot_lookup_reply(self, source: str, m: SlotLookupReply) -> None:
        if source not in self.config.members:
            return
        if self.status != NORMAL:
            self.install_synced(m.after, m.entries[: max(m.synced - m.after, 0)])
        elif m.view != self.view or m.after > self.log.last_index:
            return
        elif self.leads():
            for entry in m.entries:  # as if it came from the sequencer: it is the same message
                if entry.client:
                    self.process_stamped(entry)
        elif source == self.leader_of(self.view) and m.after >= self.log.base.index:
            self.adopt_leader_entries(m.after, m.entries)

    def adopt_leader_entries(self, after: int, entries: tuple[Stamped, ...]) -> None:
        """The leader has these entries behind slot `after`."""
        done = max(self.synced - after, 0)
        after, entries = after + done, entries[done:]
        if not self.has_room():  # only a synchronization makes some, and that waits for these
            entries = entries[: self.log.last_index - after]
        if entries:
            self.rewrite(after, self.splice(entries, self.log.since(after)))
            if after <= self.matched:
                self.matched = max(self.matched, after + len(entries))
            self.drain()
        self.reply_to_sync()

    def rewrite(self, after: int, entries: tuple[Stamped, ...]) -> None:
        """Have these entries behind slot `after`, instead of as many or fewer that are there.
        Clients whose command is in another slot now are told."""
        here = self.log.since(after)
        if here == entries or not entries:
            return
        self.log = self.log.truncate(after).append(*entries)
        self.recount_unsynced_bytes()
        for slot, m in enumerate(entries, after + 1):
            if slot > after + len(here) or m != here[slot - after - 1]:
                self.mark_delivered(m)
                if self.status == NORMAL:
                    self.reply(slot, m)

    def splice(
        self, entries: tuple[Stamped, ...], rest: tuple[Stamped, ...]
    ) -> tuple[Stamped, ...]:
        """These entries, and of the `rest`, which are here now, those that follow them."""
        return entries + rest[len(entries) :]

    def recount_unsynced_bytes(self) -> None:
        self.unsynced_bytes = sum([m.command.weight for m in self.log.since(self.synced)])

    # --- gap agreement ----------------------------------------------------------------------------

    def start_gap_agreement(self, no_ops: tuple[Stamped, ...]) -> None:
        """The no-ops are in the leader's log first: whoever gets that log has them."""
        self.observe("gap_agreement", len(no_ops))
        self.gap = GapCommit(self.view, self.log.last_index + 1, no_ops)
        self.gap_replies = Set()
        for no_op in no_ops:
            self.append(no_op)
        self.broadcast(self.others, self.gap)
        self.handle_gap_commit_reply(self.id, GapCommitReply(self.view, self.gap.slot))

    @on(GapCommit, paper="gap agreement")
    def handle_gap_commit(self, source: str, m: GapCommit) -> None:
        if self.check_leader(source, m.view):
            self.put_no_ops(m.no_ops)
            before = max(m.slot - 1, self.synced)  # a snapshot may end between them
            rest = m.no_ops[before + 1 - m.slot :]
            if self.log.since(before, len(rest)) == rest:
                self.send(source, GapCommitReply(m.view, m.slot))
            else:
                self.expect_slots_to(
                    before + len(rest)
                )  # first what precedes; the leader will ask again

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
    def handle_gap_commit_reply(self, source: str, m: GapCommitReply) -> None:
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

    # --- synchronization --------------------------------------------------------------------------

    @on(Timer("sync"), paper="synchronization")
    def synchronize(self) -> None:
        """Also tells the followers that their leader lives."""
        if self.tentative is None and self.executed > self.synced:
            self.tentative, self.sync_replies = self.capture_state(), Set((self.id,))
        last = self.synced if self.tentative is None else self.tentative.index
        entries = self.log.since(self.synced, last - self.synced)
        no_ops = tuple([entry for entry in entries if not entry.client])
        self.broadcast(self.others, SyncPrepare(self.view, self.synced, last, no_ops))
        self.set_timer("sync", seconds(self.params.heartbeat_s))
        self.finish_sync()

    @on(SyncPrepare, paper="synchronization")
    def handle_sync_prepare(self, source: str, m: SyncPrepare) -> None:
        if self.check_leader(source, m.view):
            self.reset_leader_timer()
            self.pending_sync = m
            self.reply_to_sync()

    def reply_to_sync(self) -> None:
        """Once this log is the leader's up to there."""
        m = self.pending_sync
        if m is None:
            return
        if self.matched >= m.synced:
            before = self.log
            self.put_no_ops(m.no_ops)
            while self.log is not before and self.log.last_index >= m.last:
                # One no-op has let in what waited behind it, perhaps where another one belongs.
                before = self.log
                self.put_no_ops(m.no_ops)
            if self.log.last_index >= m.last:
                self.matched = max(self.matched, m.last)
                self.pending_sync = None
                self.send(self.leader_of(self.view), SyncReply(m.view, m.last, self.log.last_index))
        self.commit(min(m.synced, self.matched))
        if self.pending_sync is not None:
            self.expect_slots_to(m.last)
            self.is_dropped()

    @on(SyncReply, paper="synchronization")
    def handle_sync_reply(self, source: str, m: SyncReply) -> None:
        if not self.leads() or m.view != self.view or source not in self.config.members:
            return
        if self.tentative is not None and m.last >= self.tentative.index:
            self.sync_replies = self.sync_replies.add(source)
            self.finish_sync()
        self.expect_slots_to(m.have)

    def finish_sync(self) -> None:
        done = self.tentative
        if done is not None and self.is_quorum(tuple(self.sync_replies)):
            self.tentative = None
            self.commit_stable(done)
            self.drain()

    def commit(self, upto: int) -> None:
        """Slots up to `upto` are synced, and this log has them right. Not for a leader."""
        if upto <= self.synced:
            return
        while self.synced < upto:
            before, self.synced = self.synced, self.synced + 1
            command = self.log[self.synced].command
            self.execute(command)
            self.decide(self.synced, command)
            if self.snapshot_due(self.synced, before, command.weight):
                self.take_snapshot(self.mark(self.synced))
        self.recount_unsynced_bytes()

    def commit_stable(self, stable: Snapshot) -> None:
        """The same for a leader, which has executed them already: `stable` was the state then."""
        before, self.synced, self.stable = self.synced, stable.index, stable
        for slot in range(before + 1, self.synced + 1):
            command = self.log[slot].command
            self.decide(slot, command)
            self.unsaved_bytes += command.weight
        every, bytes_max = self.params.snapshot_every, self.params.snapshot_every_bytes
        if before // every != self.synced // every or self.unsaved_bytes >= bytes_max:
            self.unsaved_bytes = 0
            self.keep_snapshot(stable)
        self.recount_unsynced_bytes()

    def capture_state(self) -> Snapshot:
        return self.capture(self.mark(self.executed), self.membership())

    # --- view change: leaving a view --------------------------------------------------------------

    def reset_leader_timer(self) -> None:
        low_s, high_s = self.params.election_timeout_s
        factor = min(1 + self.failures, TIMEOUT_FACTOR_MAX)
        self.set_timer("leader", self.jitter(low_s * factor, high_s * factor))

    @on(Timer("leader"), paper="view changes")
    def on_leader_timeout(self) -> None:
        if self.status != RECOVERING and not self.leads():
            self.start_view_change(View(self.view.leader + 1, self.heard))

    def session_terminated(self) -> None:
        if self.status != RECOVERING:
            self.start_view_change(View(self.view.leader, self.heard))

    def check_leader(self, source: str, view: View) -> bool:
        """Whether the leader of this follower's view is speaking."""
        if self.status == NORMAL and view == self.view:
            return source == self.leader_of(view) and source != self.id
        self.note_view(source, view)
        return False

    @on(ViewChangeRequest, paper="view changes")
    def handle_view_change_request(self, source: str, m: ViewChangeRequest) -> None:
        self.note_view(source, m.view)

    def note_view(self, source: str, view: View) -> None:
        """Somebody is, or was, in another view."""
        if source in self.config.members and self.status != RECOVERING:
            self.start_view_change(view)
            if self.view != view:
                self.send(source, ViewChangeRequest(self.view))

    def start_view_change(self, view: View) -> None:
        """Leave for that view, or for one that follows it and this replica's too; say so."""
        view = self.view.join(view)
        if view != self.view:
            self.leave_view(view)
            self.send_view_change()

    def leave_view(self, view: View) -> None:
        """From here on this replica says nothing more in views that do not follow."""
        self.roll_back()
        self.reset_view_state()
        self.status, self.view = VIEW_CHANGE, view
        self.note_sessions(view.sessions)
        self.view_changes, self.pending_view = Map(), None
        self.failures += 1
        self.observe("campaign", view)
        self.reset_leader_timer()

    def roll_back(self) -> None:
        """A leader leaves its view: what it executed behind `synced` may turn out otherwise."""
        if self.stable is not None:
            self.install(self.stable)
            self.stable = None

    def reset_view_state(self) -> None:
        """Nothing that was under way goes on."""
        self.gap = self.tentative = self.pending_sync = None
        self.known_last, self.drop_timer_set = 0, False
        self.cancel_timer("sync")
        self.cancel_timer("drop")

    @on(Timer("repeat"))
    def send_view_change(self) -> None:
        """Messages get lost: say it again until the view begins."""
        if self.pending_view is not None:
            self.fetch_synced()
        if self.pending_view is not None or self.status != VIEW_CHANGE:
            return
        self.set_timer("repeat", seconds(self.params.resend_s))
        log = self.start_view_message()
        self.broadcast(self.others, ViewChangeRequest(self.view))
        self.send(
            self.leader_of(self.view),
            ViewChange(
                self.view,
                self.last_normal,
                log.synced,
                log.entries,
                self.delivered,
                self.born,
                self.reborn,
                self.tail,
            ),
        )

    # --- view change: the new leader merges the logs ----------------------------------------------

    @on(ViewChange, paper="view changes")
    def handle_view_change(self, source: str, m: ViewChange) -> None:
        if source not in self.config.members or self.status == RECOVERING:
            return
        self.note_incarnation(source, m.born, m.reborn)
        self.note_view(source, m.view)
        if self.view != m.view or self.leader_of(m.view) != self.id:
            return
        if self.status == NORMAL:
            self.send(source, self.start_view_message())  # it has begun
        elif self.pending_view is None:
            self.view_changes = self.view_changes.put(source, m)
            self.choose_log()

    def choose_log(self) -> None:
        counted = self.without_lost(self.view_changes)
        if self.id not in counted or not self.is_quorum(tuple(counted)):
            return
        newest = max(c.last_normal for c in counted.values())
        logs = {r: c for r, c in counted.items() if c.last_normal == newest}
        self.fetch_source = max(logs, key=lambda r: logs[r].synced)
        synced = logs[self.fetch_source].synced
        entries = self.merge(synced, tuple(logs.values()))
        delivered = tuple(
            max(numbers) if session == before else 0
            for session, before, *numbers in zip(
                self.view.sessions,
                newest.sessions,
                *(c.delivered for c in logs.values()),
                strict=True,
            )
        )
        tail = max(c.tail for c in logs.values())
        self.view_changes = Map()
        self.pending_view = StartView(self.view, synced, entries, delivered, tail[0] if tail else 0)
        self.enter_view()

    def merge(self, synced: int, logs: tuple[ViewChange, ...]) -> tuple[Stamped, ...]:
        """One log out of several of the same view, behind `synced`."""
        tails = [c.entries[synced - c.synced :] for c in logs]
        longest = max(map(len, tails))
        return tuple(
            self.merge_slot([tail[at] for tail in tails if at < len(tail)]) for at in range(longest)
        )

    def merge_slot(self, found: list[Stamped]) -> Stamped:
        return next((m for m in found if not m.client), found[0])

    def start_view_message(self) -> StartView:
        """The log of a replica behind what is synced, as its view begins with it for others."""
        entries = self.log.since(self.synced)
        return StartView(self.view, self.synced, entries, self.delivered, self.floor)

    # --- view change: entering the new view -------------------------------------------------------

    @on(StartView, paper="view changes")
    def handle_start_view(self, source: str, m: StartView) -> None:
        if source not in self.config.members or source != self.leader_of(m.view):
            return
        is_later = self.view.join(m.view) == m.view and self.may_start(m.view)
        if (
            is_later
            and self.status != RECOVERING
            and (self.pending_view is None or m.view != self.view)
        ):
            if m.view != self.view:
                self.leave_view(m.view)
            self.pending_view, self.fetch_source = m, source
            self.enter_view()

    def may_start(self, view: View) -> bool:
        return self.view != view or self.status == VIEW_CHANGE

    def enter_view(self) -> None:
        """Once this replica has what is synced there. Its own log stays until then."""
        m = self.pending_view
        if m is None:
            return
        if self.synced < m.synced:
            self.fetch_synced()
            return
        self.pending_view = None
        if self.synced > m.last:
            self.send_view_change()  # an old message: the leader has said more since
            return
        recovering = self.status == RECOVERING
        own = self.log.since(self.synced)
        self.view = self.last_normal = m.view
        self.status = NORMAL
        self.log = self.log.truncate(self.synced)
        self.unsynced_bytes = 0
        self.join_session(m.view.sessions, m.delivered, m.floor)
        self.failures = 0
        self.cancel_timer("repeat")
        if self.leads():
            self.stable = self.capture_state()
            self.cancel_timer("leader")
            self.observe("leader", m.view)
        else:
            self.reset_leader_timer()
        for entry in m.entries[self.synced - m.synced :]:
            self.append(entry)
        self.matched = self.log.last_index
        for entry in own:  # what else this replica has got, it need not get again
            if entry.client:
                self.process_stamped(entry)
        if self.leads():
            self.broadcast(self.others, m)
            self.synchronize()
        self.drain()
        if recovering and self.status == NORMAL:
            self.responses = Map()
            self.cancel_timer("recovery")
            self.observe("recovered", self.born)

    def fetch_synced(self) -> None:
        self.send(self.fetch_source, SlotLookup(self.view, self.synced))
        self.set_timer("repeat", seconds(self.params.resend_s))

    def install_synced(self, after: int, entries: tuple[Stamped, ...]) -> None:
        """These are synced: no log has anything else there. What follows them here stays, for it
        was acknowledged."""
        target = self.pending_view.synced if self.pending_view is not None else 0
        new = entries[max(self.synced - after, 0) : max(target - after, 0)]
        if after <= self.synced and new:
            self.rewrite(self.synced, self.splice(new, self.log.since(self.synced)))
            self.commit(self.synced + len(new))
            self.resume_after_catch_up()

    def resume_after_catch_up(self) -> None:
        if self.status == NORMAL:
            self.matched = max(self.matched, self.synced)
            self.drain()
            self.reply_to_sync()
        else:
            self.enter_view()

    # --- recovery ---------------------------------------------------------------------------------

    @on(Timer("recovery"), paper="recovery")
    def request_recovery(self) -> None:
        if self.status == RECOVERING:
            self.broadcast(self.others, Recovery(self.born))
            self.set_timer("recovery", seconds(self.params.resend_s))

    @on(Recovery, paper="recovery")
    def handle_recovery(self, source: str, m: Recovery) -> None:
        """Only in a normal status: in a view change nobody knows yet what will be."""
        if source in self.config.members:
            self.note_incarnation(source, m.born)
            if self.status == NORMAL:
                log = self.start_view_message() if self.leads() else None
                self.send(source, RecoveryResponse(m.born, self.view, self.born, self.reborn, log))

    @on(RecoveryResponse, paper="recovery")
    def handle_recovery_response(self, source: str, m: RecoveryResponse) -> None:
        if self.status != RECOVERING or m.nonce != self.born or source not in self.config.members:
            return
        self.note_incarnation(source, m.born, m.reborn)
        self.responses = self.responses.put(source, m)
        counted = self.without_lost(self.responses)
        if not self.is_quorum(tuple(counted)):
            return
        view = max(c.view for c in counted.values())
        leader = self.leader_of(view)
        answer = counted.get(leader)
        if answer is None or answer.view != view or answer.start is None:
            return
        if self.pending_view is None or self.pending_view.view != view:
            self.pending_view, self.fetch_source = answer.start, leader
            self.enter_view()

    # --- snapshots (concur.parts.transfer) --------------------------------------------------------

    def save_snapshot(self, snapshot: Snapshot) -> None:
        """Memory is all there is, so a snapshot is as safe at once as it will ever be."""
        self.snapshot_is_durable(snapshot.index)

    def mark(self, slot: int) -> Mark:
        """What a snapshot that ends there says of the messages that it covers."""
        return slot, ""

    def executed_mark(self) -> Mark | None:
        return self.mark(self.synced) if self.executed == self.synced else None

    def round_trip_max_s(self) -> float:
        return self.params.election_timeout_s[0]

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return index > self.synced and not self.leads()

    def cut_log(self, snapshot: Snapshot) -> None:
        """Keep some of what it covers, for those that lag a little."""
        last = min(snapshot.index, self.synced)
        covered = ((self.log[at].command,) for at in range(last, self.log.base.index, -1))
        upto = last - self.entries_to_keep(self.params.lag_max, covered)
        if upto > self.log.base.index:
            self.log = self.log.compact(upto, self.mark(upto))

    def take_over(self, snapshot: Snapshot) -> None:
        """What this replica acknowledged behind it stays."""
        rest = self.skip_to_snapshot(snapshot)
        self.log, self.synced = Log((), Base(snapshot.index, snapshot.mark)), snapshot.index
        self.rewrite(self.synced, rest)
        self.recount_unsynced_bytes()
        self.resume_after_catch_up()

    def skip_to_snapshot(self, snapshot: Snapshot) -> tuple[Stamped, ...]:
        """The log behind a snapshot; count what that covers. Within a session, each slot has the
        next number."""
        missed = max(snapshot.index - self.log.last_index, 0)
        self.delivered = (self.delivered[0] + missed,)
        return self.log.since(snapshot.index)

    # --- invariants -------------------------------------------------------------------------------

    @invariant
    def a_follower_executes_what_is_synced_and_a_leader_all(self) -> bool:
        return self.executed == (self.log.last_index if self.leads() else self.synced)

    @invariant
    def a_follower_executes_only_what_its_leader_has(self) -> bool:
        return self.status != NORMAL or self.leads() or self.synced <= self.matched

    @invariant
    def a_normal_replica_has_the_log_of_its_view(self) -> bool:
        return self.status != NORMAL or self.last_normal == self.view
