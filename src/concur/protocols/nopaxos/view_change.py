"""View changes: another leader, or another session of the sequencer.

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
"""

from concur.effects import Timer
from concur.node import on, seconds
from concur.parts.ordered import Stamped
from concur.protocols.nopaxos.messages import (
    SlotLookup,
    StartView,
    View,
    ViewChange,
    ViewChangeRequest,
)
from concur.protocols.nopaxos.normal import Normal
from concur.protocols.nopaxos.state import NORMAL, RECOVERING, VIEW_CHANGE, log_of
from concur.values import Map

PATIENCE_MAX = 4
"""How many times longer than usual a replica waits after view changes that came to nothing."""


class ViewChanges(Normal):
    """Leaves views, and begins them."""

    candidates: Map[str, ViewChange] = Map()
    arriving: StartView | None = None  # the view that has begun: what is synced there is missing
    teacher: str = ""  # who has it
    failures: int = 0  # view changes since a leader was last heard

    # --- what mutants break ----------------------------------------------------------------------

    def merge_slot(self, found: list[Stamped]) -> Stamped:
        return next((m for m in found if not m.client), found[0])

    def may_start(self, view: View) -> bool:
        return self.view != view or self.status == VIEW_CHANGE

    # --- leaving a view --------------------------------------------------------------------------

    @on(Timer("leader"), paper="view changes")
    def suspect(self) -> None:
        if self.status != RECOVERING and not self.leads():
            self.change_to(View(self.view.leader + 1, self.heard))

    def session_terminated(self) -> None:
        if self.status != RECOVERING:
            self.change_to(View(self.view.leader, self.heard))

    def change_to(self, view: View) -> None:
        """Leave for that view, or for one that follows it and this replica's too; say so."""
        view = self.view.join(view)
        if view != self.view:
            self.leave_for(view)
            self.repeat()

    def leave_for(self, view: View) -> None:
        """From here on this replica says nothing more in views that do not follow."""
        self.roll_back()
        self.forget_view()
        self.status, self.view = VIEW_CHANGE, view
        self.note_sessions(view.sessions)
        self.candidates, self.arriving = Map(), None
        self.failures += 1
        self.observe("campaign", view)
        self.wait_for_leader()

    def wait_for_leader(self) -> None:
        low_s, high_s = self.params.election_timeout_s
        patience = min(1 + self.failures, PATIENCE_MAX)
        self.set_timer("leader", self.jitter(low_s * patience, high_s * patience))

    @on(Timer("repeat"))
    def repeat(self) -> None:
        """Messages get lost: say it again until the view begins."""
        if self.arriving is not None:
            self.fetch()
        if self.arriving is not None or self.status != VIEW_CHANGE:
            return
        self.set_timer("repeat", seconds(self.params.resend_s))
        log = log_of(self)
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

    @on(ViewChangeRequest, paper="view changes")
    def leave_too(self, source: str, m: ViewChangeRequest) -> None:
        self.meet(source, m.view)

    def meet(self, source: str, view: View) -> None:
        """Somebody is, or was, in another view."""
        if source in self.config.members and self.status != RECOVERING:
            self.change_to(view)
            if self.view != view:
                self.send(source, ViewChangeRequest(self.view))

    def follows(self, source: str, view: View) -> bool:
        """Whether the leader of this follower's view is speaking."""
        if self.status == NORMAL and view == self.view:
            return source == self.leader_of(view) and source != self.id
        self.meet(source, view)
        return False

    # --- beginning a view: its leader ------------------------------------------------------------

    @on(ViewChange, paper="view changes")
    def count_vote(self, source: str, m: ViewChange) -> None:
        if source not in self.config.members or self.status == RECOVERING:
            return
        self.note_incarnation(source, m.born, m.reborn)
        self.meet(source, m.view)
        if self.view != m.view or self.leader_of(m.view) != self.id:
            return
        if self.status == NORMAL:
            self.send(source, log_of(self))  # it has begun
        elif self.arriving is None:
            self.candidates = self.candidates.put(source, m)
            self.choose_log()

    def choose_log(self) -> None:
        counted = self.without_lost(self.candidates)
        if self.id not in counted or not self.is_quorum(tuple(counted)):
            return
        newest = max(c.last_normal for c in counted.values())
        logs = {r: c for r, c in counted.items() if c.last_normal == newest}
        self.teacher = max(logs, key=lambda r: logs[r].synced)
        synced = logs[self.teacher].synced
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
        self.candidates = Map()
        self.arriving = StartView(self.view, synced, entries, delivered, tail[0] if tail else 0)
        self.begin_view()

    def merge(self, synced: int, logs: tuple[ViewChange, ...]) -> tuple[Stamped, ...]:
        """One log out of several of the same view, behind `synced`."""
        tails = [c.entries[synced - c.synced :] for c in logs]
        longest = max(map(len, tails))
        return tuple(
            self.merge_slot([tail[at] for tail in tails if at < len(tail)]) for at in range(longest)
        )

    # --- beginning a view: everybody -------------------------------------------------------------

    @on(StartView, paper="view changes")
    def start_view(self, source: str, m: StartView) -> None:
        if source not in self.config.members or source != self.leader_of(m.view):
            return
        follows = self.view.join(m.view) == m.view and self.may_start(m.view)
        if follows and self.status != RECOVERING and (self.arriving is None or m.view != self.view):
            if m.view != self.view:
                self.leave_for(m.view)
            self.arriving, self.teacher = m, source
            self.begin_view()

    def begin_view(self) -> None:
        """Once this replica has what is synced there. Its own log stays until then."""
        m = self.arriving
        if m is None:
            return
        if self.synced < m.synced:
            self.fetch()
            return
        self.arriving = None
        if self.synced > m.last:
            self.repeat()  # an old message: the leader has said more since
            return
        own = self.log.since(self.synced)
        self.view = self.last_normal = m.view
        self.status = NORMAL
        self.log = self.log.truncate(self.synced)
        self.unsynced_bytes = 0
        self.join_session(m.view.sessions, m.delivered, m.floor)
        self.failures = 0
        self.cancel_timer("repeat")
        if self.leads():
            self.stable = self.state_now()
            self.cancel_timer("leader")
            self.observe("leader", m.view)
        else:
            self.wait_for_leader()
        for entry in m.entries[self.synced - m.synced :]:
            self.append(entry)
        self.agreed = self.log.last_index
        for entry in own:  # what else this replica has got, it need not get again
            if entry.client:
                self.process_stamped(entry)
        if self.leads():
            self.broadcast(self.others, m)
            self.synchronize()
        self.drain()

    # --- what is synced, from whoever has it -----------------------------------------------------

    def fetch(self) -> None:
        self.send(self.teacher, SlotLookup(self.view, self.synced))
        self.set_timer("repeat", seconds(self.params.resend_s))

    def learn(self, after: int, entries: tuple[Stamped, ...]) -> None:
        """These are synced: no log has anything else there. What follows them here stays, for it
        was acknowledged."""
        wanted = self.arriving.synced if self.arriving is not None else 0
        new = entries[max(self.synced - after, 0) : max(wanted - after, 0)]
        if after <= self.synced and new:
            self.rewrite(self.synced, self.spliced(new, self.log.since(self.synced)))
            self.commit(self.synced + len(new))
            self.progress()

    def progress(self) -> None:
        if self.status == NORMAL:
            self.agreed = max(self.agreed, self.synced)
            self.drain()
            self.answer_sync()
        else:
            self.begin_view()
