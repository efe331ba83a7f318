"""Normal operation: one primary orders operations, a quorum holds them (4.1).

View changes: the log of a quorum becomes the log of the next view (4.2).

Replicas that do not hear the primary leave its view for the next one, and say so. When a quorum has
left, each sends what it knows to the primary of the new view. From a quorum of these, the new
primary takes **the log of the highest `last_normal_view`; among those, the longest** (mutant V3).

**Why that log has every committed operation.** Say an operation n was committed in view v: a quorum
W had it in their logs of v. By induction on views above v: a view u > v begins with a quorum D that
left v, each member before it sent its DoViewChange for u. D shares a member y with W. y
acknowledged n before it left v, so the last view in which y was normal, l, is v or a later one,
below u; and so is that of the log which was chosen, l' >= l. If l' > v, then the view l' began with
a log that has n, by induction, and whoever was normal in it got that log, whole. If l' = v, the log
that was chosen is one of view v, as y's is, and at least as long; all logs of a view are beginnings
of its primary's log, which has n. (With members that lost their memory: recovery.py.)

Two things of this are easily broken. A replica must not be normal in a view before it has that
view's log, whole; and it must not cut its log while it waits for one (both: state_transfer.py).

**How it ends.** A replica goes from a view that has not begun to the next one only if it knows that
a quorum has left for it, or that it began. So a replica that nobody hears does not count views up
while it is cut off, and duels end: everybody moves to the highest view that was heard of, and stays
until there has been time for it to begin, longer each time that it did not.

State transfer: how a replica gets what it lacks (5.2), and what it must not forget meanwhile.

Two things can be asked for. **What is committed** is true whoever tells it, in any view and epoch,
and is executed by whoever hears it. **The log of a view** is what a replica of that view holds.

**What is never done: cutting the log because a higher view exists.** The paper has a replica that
hears of a higher view "set its op-number to its commit-number and remove all entries after this
from its log", ask for state, and go on in that view. But what it cuts away it has acknowledged, and
others may rely on it: if the primary of the higher view crashes before the answer comes, the next
view change counts this replica, whose log may be the only one left with a committed operation.
(J. Vanlightly found it with a model of VRR: bug V1.) So:

* The log stays as it is, and with it `last_normal_view`, until the *whole* log with which the view
  began is here. It is gathered aside, in `arriving`, and then both change in one step.
* An entry of the log gives way only to one that is known to be committed in its place. Then the
  entry, and what follows it, was never committed, and never will be: if a later view committed
  another entry there, its log did not have this one, so no quorum had acknowledged it before.

Recovery without a disk (4.3), and starting.

A replica that lost its memory has forgotten what it acknowledged, and which views it has left. It
takes no part in anything until it has been told by those who know: it sends Recovery to all, waits
for answers from a quorum of an epoch's members, the primary of the highest view among them, and for
that primary's log. Then it is a backup of that view.

**The hole in the published protocol** (V2; Michael, Ports, Sharma, Szekeres, DISC17). Replica A
leaves view 0, says so in a DoViewChange for view 1, and loses its memory while that is on its way.
The others are still in view 0; A recovers into view 0, and helps to commit an operation there. Now
its old DoViewChange arrives, is counted with that of another replica which does not have the
operation either, and view 1 begins without it.

**What closes it: crash vectors.** A memory is numbered: `born` is the incarnation in which it
began, and is never used again. `reborn` is what a replica has heard of others' newest numbers.
Recovery carries `born`; RecoveryResponse and DoViewChange carry both. Whoever collects answers from
a quorum takes over all that they know of rebirths, and counts nothing that was found by a memory
known to be lost. Such a quorum is *crash-consistent*: no member of it knows that what another one
found was forgotten.

**Why that is enough.** All replicas below are members of one epoch, quorums are majorities; R(x) is
the quorum that a memory x recovered by, D(v) that which view v began with. Neither R(x) nor an
intersection of it with another R contains the replica of x, which does not answer itself.

*Lemma 1, rebirths are not forgotten:* if x recovered, counting an answer of memory a of replica z,
then every later memory b of z that recovers knows of x. Suppose not, for some pairs (x, b). Of
these take those whose x was born last, and of them the one whose b recovered first. R(x) and R(b)
share a replica w. (i) The same memory of w answered both. If x first, then b was told of x. If b
first, then w told x of b, and x did not count a. (ii) A later memory of w answered b. It recovered
before b did and by the choice of b it knows of x, and says so. (iii) A later memory w' of w
answered x; an earlier one had answered b. If w' knows of b, it told x, which then did not count a.
If not, (b, w') is another such pair, and b was born after x, which contradicts the choice of x.

*Lemma 2, views are not forgotten:* if D(v) counts a DoViewChange of a memory of replica X that was
lost, then a memory x of X recovers into v or a later view. By induction, in the order in which
memories recover. D(v) and R(x) share a replica y, not X. (i) One memory of y did both. If it left
for v first, it answered x when it was normal again, in v or later. If it answered x first, its
DoViewChange told of x, and X's old one was not counted. (ii) A later memory of y answered x: it
recovered into v or later, by induction. (iii) An earlier one did: then the later one knew of x, by
lemma 1, and again X's old DoViewChange was not counted.

*Lemma 3, operations are not forgotten:* say X acknowledged n in view v, and a quorum did. A later
memory x of X recovers into a view u >= v: D(v) was complete before X acknowledged, so all members
of it that answered x had left for v, or have recovered since (lemma 2). If u = v, x got the log
from the primary, after X was lost, so that log had n; and no primary comes back to its own view by
recovery, as it would have to answer itself. If u > v, view u began with n (view_change.py, by
induction).

So in view_change.py, where W and D(u) share a replica, it does not matter whether it is the same
memory of it that acknowledged and that left. PrepareOk and CommitOk carry no numbers: an operation
of view v that its primary counts is in its log, which is what lemma 3 needs, and whoever recovers
does not come back to a view below one that has begun, which is what reads need.

**Which epoch?** The answers tell the configuration. A recovering replica goes by the highest epoch
that it hears of, and needs a quorum of that epoch's members. If x took part in a later epoch
before, then the change of members that ends this one was committed before x was lost, and by lemma
3 it is in the primary's log; so x waits while the log ends with a change of members (`ending`): the
epoch goes on without the change, or it ends. A replica that is no member of the epoch has nothing
to recover; it waits for the same answers, and is a spare. What keeps a replica that was wiped from
entering an epoch as if for the first time, reconfiguration.py says.

**When it works.** As long as a quorum of members does not need to recover. If more lose their
memory, what was committed is lost for ever: nobody answers any more, but nobody answers wrongly.
For a group without disks that includes a power failure. With one or two members nobody can be
spared.

Reconfiguration: other members, by epochs (7); and another primary, as an operator orders.

A change of members is an operation of the log, the last of its epoch: nothing is proposed behind it
(7.1). When it is committed by the old members, the new epoch follows: its members begin in view 0,
each once it has executed all that precedes. Old members that are replaced stay, in status
transitioning, and hand over what they have until a quorum of the new ones says that it has begun
(EpochStarted); from then on they are spares, which tell clients where to go. Messages of an earlier
epoch are answered with StartEpoch and otherwise ignored.

**Why that is safe.** In an epoch, views and quorums are those of its members, and everything in
view_change.py and recovery.py is about one epoch. All members begin with the same log, up to the
change, which is committed; nothing of the old epoch can be committed behind it. Nobody else needs
to agree that the old epoch is over: those who do not know it yet may change views there, but every
log that such a view begins with ends with the change.

**Memories.** A replica enters an epoch as if for the first time, and it must be the first time: had
it been there before it lost its memory, what it acknowledged there would be forgotten. So a change
names, for each member, the memory that is to begin (`Configuration.born`), as the primary knows it
when it proposes the change. At that time the epoch does not exist, and no memory has been in it.
The memory that is named may enter; a later one must recover into the epoch (recovery.py), by a
quorum of those that did enter.

*Will there be such a quorum?* A replica that recovered before the change was proposed is named with
its new memory: the primary of the view answered it, or the primary of a later view heard of it (the
quorum that it recovered by shares a member with the one that began that view, as in lemma 2 there).
One that recovers after the change was proposed sees it at the end of the primary's log and waits.
So nobody has to recover a second time on account of a change, and as many members may be without
their memory at a time as the smaller of the two groups can spare.

**Newcomers** are warmed up before the change is proposed (7.5): they fetch what is committed, and
tell the number of their memory. One that does not answer for a while stops the change: the operator
is told. Without that, a group could wait for members that are not there.

**The order of members** decides who is the primary of view 0: the one that proposed the change, if
it stays, so that with most changes the same replica goes on.
"""

from typing import TYPE_CHECKING

import msgspec

from concur.effects import Snapshot, Start, Timer
from concur.errors import BadInput
from concur.logs import Base, Leadership, Log, Mark
from concur.messages import Command, Message, decode, encode
from concur.node import Node, durable, invariant, on, seconds
from concur.parts.client import NotLeader
from concur.parts.execution import SlicedExecution
from concur.parts.incarnations import Incarnations
from concur.parts.leader_liveness import LeaderLiveness
from concur.parts.membership import (
    ChangeMembers,
    Done,
    OrderReplies,
    Refused,
    TransferLeadership,
    from_operators,
)
from concur.parts.rejoin import UNBORN, has_lost_state
from concur.parts.reorder import ReorderBuffer
from concur.protocols.viewstamped_replication.messages import (
    NO_VIEW,
    Commit,
    CommitOk,
    Configuration,
    DoViewChange,
    Entry,
    EpochStarted,
    GetState,
    NewState,
    Prepare,
    PrepareOk,
    Recovery,
    RecoveryResponse,
    StartEpoch,
    StartView,
    StartViewChange,
    Warm,
    WarmUp,
    weight,
)
from concur.protocols.viewstamped_replication.state import (
    MESSAGE_COMMANDS_MAX,
    NO_CONFIGURATION,
    NORMAL,
    PASSIVE,
    RECOVERING,
    TRANSITIONING,
    VIEW_CHANGE,
    Change,
    Target,
    Transfer,
    configuration_in,
    entries_for_message,
)
from concur.values import Map, Set

if TYPE_CHECKING:
    from concur.protocols.viewstamped_replication import ViewstampedReplication  # noqa: F401

REORDER_ENTRIES_MAX = 1024
"""Operations that a backup keeps although some before them are missing."""

REORDER_BYTES_MAX = 1 << 24
"""Bytes of them together: what has no room comes again."""

BACK_OFF_MAX = 4
"""How many times longer than usual a replica waits after view changes that came to nothing."""

TIMEOUTS_MAX = 4
"""Times that a member may leave a WarmUp unanswered before the change is given up."""

UNKNOWN = -1

NOT_SENT = -1


class BaseReplica(
    SlicedExecution["ViewstampedReplication"],
    LeaderLiveness["ViewstampedReplication"],
    Incarnations["ViewstampedReplication"],
):
    """A replica of a group whose members do not change."""

    born: int = UNBORN
    reborn: Map[str, int] = Map()
    configuration: Configuration = NO_CONFIGURATION
    status: str = PASSIVE
    view: int = 0
    last_normal_view: int = 0
    log: Log[Entry] = Log()

    start: int = 0  # where the log ended with which this view began
    installed: int = 0  # entries up to it may be stale: a snapshot took their place
    waiting: Map[int, tuple[str, ...]] = Map()  # clients of a primary, by op-number

    known_commit: int = 0  # operations up to it are committed, somebody found,
    commit_source: str = ""  # namely this one
    primary_end: int = 0  # the primary's log reaches to it
    fetching: bool = False
    fetch_timeouts: int = 0  # how often without an answer

    view_started: bool = False  # in a view change: the view has begun, and its log is needed
    log_source: str = ""  # in a view change: whose log this new primary needs
    goal: int = UNKNOWN  # in either case: up to where
    staged: tuple[Entry, ...] = ()  # the log of a view from behind what is executed,
    staged_after: int = 0  # that is, from behind this

    acks: Map[str, int] = Map()  # up to where the logs of the backups reach, as the primary knows
    buffered: ReorderBuffer[int, Entry] = (
        ReorderBuffer()
    )  # what a backup got before what precedes it
    failures: int = 0  # view changes since a primary was last heard

    joined: Set[str] = Set()  # who has left the views below this one
    votes: Map[str, DoViewChange] = Map()
    common_commit: int = 0  # what all of them have executed

    responses: Map[str, RecoveryResponse] = Map()
    target: Target | None = None

    @property
    def epoch(self) -> int:
        return self.configuration.epoch

    @property
    def op_number(self) -> int:
        return self.log.last_index

    @property
    def primary(self) -> str:
        return self.configuration.primary(self.view)

    @property
    def others(self) -> tuple[str, ...]:
        return tuple([m for m in self.configuration.members if m != self.id])

    @property
    def awaits_disk(self) -> bool:
        """Whether a fetched snapshot runs here that is not durable yet. What the log has at its
        place may be wrong, however long it is, and a crash would bring that back: until then
        nothing is acknowledged and no view entered that rests on it."""
        return self.installed > (0 if self.saved is None else self.saved.mark[0])

    @property
    def ending(self) -> bool:
        """Whether the log ends with a change of members: nothing may follow it in this epoch."""
        last = self.log.last_index
        return last > self.configuration.start and len(self.log) > 0 and (
            self.log[last].change is not None
        )  # fmt: skip

    def leads(self) -> bool:
        if self.status != NORMAL:
            return False
        members = self.configuration.members
        return members[self.view % len(members)] == self.id

    def leadership(self) -> Leadership | None:
        ballot = self.epoch, self.view
        return Leadership(ballot, self.log, self.committed) if self.leads() else None

    def is_active(self) -> bool:
        """Whether it has a say in the views of its epoch."""
        return self.status == NORMAL or self.status == VIEW_CHANGE

    def is_quorum(self, replicas: tuple[str, ...]) -> bool:
        return self.configuration.quorums.is_phase1(replicas)

    def entries_after(self, after: int, last: int) -> tuple[Entry, ...]:
        """As many entries as fit into a message, of those after `after` and up to `last`."""
        return entries_for_message(self.log, after, last)

    # --- startup ----------------------------------------------------------------------------------

    @on(Start)
    def handle_start(self, event: Start) -> None:
        self.load_saved(event.snapshot)
        first = self.config.members
        initial = Configuration(0, 0, first, (0,) * len(first))
        if event.kind == "new":
            self.born, self.configuration = 0, initial
            self.status = NORMAL if self.id in first else PASSIVE
        elif has_lost_state(event, self.born):
            self.configuration = initial
            self.mark_state_lost(event.incarnation)
        if event.snapshot is not None:
            self.committed = event.snapshot.mark[0]
            self.installed = self.committed
            self.rebase_log(event.snapshot)
        while self.committed < min(self.configuration.start, self.op_number):
            self.execute_next()  # what an epoch began with is committed
        if event.kind != "new":
            # A primary goes on in its view. What was acknowledged to it before is about rounds of
            # its earlier life, which these must not be mistaken for.
            self.round = self.confirmed = event.incarnation << 32
        self.resume()

    def resume(self) -> None:
        """Go on in the status that was found on the disk, or chosen."""
        self.primary_end = self.op_number
        if self.status == RECOVERING:
            self.observe("recovering", self.born)
            self.send_recovery()
        elif self.status == VIEW_CHANGE:
            self.joined = Set((self.id,))
            self.reset_view_timer()
            self.send_start_view_change()
        elif self.status == NORMAL:
            if self.leads():
                self.become_primary()
            else:
                self.leader, self.start = self.primary, self.op_number
                self.reset_view_timer()
        else:
            self.leader = self.primary

    # --- normal operation: the primary (4.1) ------------------------------------------------------

    def has_room(self) -> bool:
        return (
            self.leads()
            and self.op_number - max(self.committed, self.start) < self.params.pipeline_max
            and len(self.log) < self.params.log_entries_max
            and self.keeps_up()
            and not self.ending
        )

    def is_under_way(self, command: Command) -> bool:
        return any(command in self.log[index].commands for index in self.waiting)

    def propose(self, clients: tuple[str, ...], batch: tuple[Command, ...]) -> None:
        self.waiting = self.waiting.put(self.op_number + 1, clients)
        self.prepare(Entry(batch))

    def prepare(self, entry: Entry) -> None:
        """4.1 step 3. The primary's own log counts among those that hold the operation.

        With a disk, its record comes first (no `release`, as Raft and Multi-Paxos have it): a
        primary that restarts goes on in its view, and would give an op-number that it forgot, and
        the backups know, to another operation.
        """
        self.log = self.log.append(entry)
        configuration = self.configuration
        message = Prepare(
            configuration.epoch, self.view, self.log.last_index, entry, self.committed
        )
        self.broadcast(self.others, message)
        if len(configuration.members) == 1:
            self.advance_commit()

    @on(PrepareOk, paper="4.1 step 5")
    def handle_prepare_ok(self, source: str, m: PrepareOk) -> None:
        if m.view != self.view or m.epoch != self.epoch or not self.leads():
            self.on_view_mismatch(source, m.epoch, m.view)
        else:
            self.record_ack(source, m.op_number)

    def record_ack(self, source: str, op_number: int) -> None:
        """An operation is committed when a quorum holds it.

        Acknowledgements of a memory that was lost since are counted too, and do no harm: this
        primary's log has the operation, and whoever recovers into this view gets that log from it;
        one that recovers into a later view is covered by the argument in recovery.py.
        """
        if op_number > self.acks.get(source, 0) and source in self.configuration.members:
            self.acks = self.acks.put(source, op_number)
            if op_number > self.committed:
                self.advance_commit()

    def advance_commit(self) -> None:
        own = self.op_number
        others = [min(op, own) for op in self.acks.values()]
        held = sorted([own, *others], reverse=True)
        quorum = self.configuration.quorums.phase2_size
        if len(held) >= quorum and held[quorum - 1] > self.committed:
            self.commit(held[quorum - 1])
            if self.reads:
                self.serve_reads()

    def send_round(self) -> None:
        """4.1 step 6."""
        self.broadcast(self.others, self.heartbeat())

    def heartbeat(self) -> Commit:
        return Commit(self.epoch, self.view, self.op_number, self.committed, self.round)

    @on(CommitOk)
    def handle_commit_ok(self, source: str, m: CommitOk) -> None:
        if m.view != self.view or m.epoch != self.epoch or not self.leads():
            self.on_view_mismatch(source, m.epoch, m.view)
        elif source in self.configuration.members:
            self.record_ack(source, m.op_number)  # a PrepareOk may have been lost
            if self.leads() and m.epoch == self.epoch:  # not if that ended the epoch
                self.record_round_ack(source, m.round)

    # --- normal operation: backups (4.1) ----------------------------------------------------------

    @on(Prepare, paper="4.1 step 4")
    def handle_prepare(self, source: str, m: Prepare) -> None:
        """Operations enter the log in order only, so that an acknowledgement says: all up to it."""
        if not self.check_primary(source, m.epoch, m.view):
            return
        op_number, last = m.op_number, self.log.last_index
        if op_number > last + 1 or self.awaits_disk:
            if last < op_number <= last + REORDER_ENTRIES_MAX:
                self.buffer_entry(op_number, m.entry)
            self.notice_gap(op_number)
        else:
            if op_number == last + 1:
                if len(self.log) >= self.params.log_entries_max:
                    self.observe("log_full")
                    return
                self.log = self.log.append(m.entry)
                if self.buffered.held:
                    self.append_buffered()
            self.send(source, PrepareOk(m.epoch, m.view, self.log.last_index))
        if m.commit_number > self.committed:
            self.commit(m.commit_number)

    def buffer_entry(self, op_number: int, entry: Entry) -> None:
        buffered, size = self.buffered, weight(entry)
        if buffered.size_bytes + size <= REORDER_BYTES_MAX and op_number not in buffered.held:
            self.buffered = buffered.put(op_number, entry, size)

    def clear_buffered(self) -> None:
        self.buffered = ReorderBuffer()

    def append_buffered(self) -> None:
        buffered = self.buffered
        if not buffered.held or self.awaits_disk:
            return
        while (entry := buffered.get(self.op_number + 1)) is not None:
            if len(self.log) >= self.params.log_entries_max:
                break
            self.log = self.log.append(entry)
        self.buffered = buffered.without([op for op in buffered.held if op <= self.op_number])

    @on(Commit, paper="4.1 step 7")
    def handle_commit(self, source: str, m: Commit) -> None:
        if not self.check_primary(source, m.epoch, m.view):
            return
        self.failures = 0
        self.reset_view_timer()
        self.send(source, CommitOk(m.epoch, m.view, self.op_number, m.round))
        self.notice_gap(m.op_number)
        if m.commit_number > self.committed:
            self.commit(m.commit_number)

    def check_primary(self, source: str, epoch: int, view: int) -> bool:
        """Whether the primary of this backup's view is speaking. If a later view has begun, or a
        later epoch, see to getting there; if the sender is behind, tell it."""
        if view == self.view and epoch == self.epoch and self.status == NORMAL:
            return source == self.primary and source != self.id
        self.on_view_mismatch(source, epoch, view)
        return False

    def on_view_mismatch(self, source: str, epoch: int, view: int) -> None:
        """Somebody is, or was, in another view or epoch."""
        if source not in self.config.universe:
            return
        if epoch > self.epoch:
            # Between the two stands a change of members that was committed and executed there.
            if self.leads():
                self.start_view_change(self.view + 1)
            self.catch_up(source, self.committed + 1)
        elif epoch < self.epoch:
            self.send(source, StartEpoch(self.configuration))
        elif self.is_active():
            if view < self.view:
                if self.leads():
                    self.send(source, self.heartbeat())
            elif source == self.configuration.primary(view) and (
                view > self.view or self.status != NORMAL
            ):
                self.await_view_log(view)
                self.reset_view_timer()  # it lives: whoever is still fetching its log is patient
                if not self.fetching:
                    self.request_state()

    # --- execution --------------------------------------------------------------------------------

    def commit(self, upto: int) -> None:
        """Execute entries of this replica's log, which are known to be committed up to `upto`."""
        self.execute_to(min(upto, self.log.last_index))

    def execute_next(self) -> int:
        """Execute the entry that follows; answer its clients if this replica proposed it."""
        index = self.committed + 1
        entry = self.log[index]
        clients = self.waiting.get(index, ())
        if clients:
            self.waiting = self.waiting.remove(index)
        self.in_flight_bytes -= self.execute_batch(entry.commands, clients)
        if entry.change is not None:
            self.begin_epoch(entry.change)
        return self.end_batch(entry.commands)

    def on_slice_executed(self) -> None:
        if not self.leads():
            self.make_progress()
        elif self.reads:
            self.serve_reads()

    def begin_epoch(self, change: Configuration) -> None:
        """Members do not change."""
        assert change.epoch == 0

    # --- reads (concur.parts.reads) ---------------------------------------------------------------

    def read_index(self) -> int:
        """What must be executed for a read that comes at time t.

        A primary's own log is not enough: another view may have begun without it. Let w be a
        command that completed before t, in view u; this replica is the primary of view v, of the
        same epoch. If u < v, w is in the log with which v began (view_change.py), which ends with
        `start`. If u = v, this replica counted and executed it. If u > v, the quorum that began u
        had left v before t. But a quorum acknowledges a Commit sent after t, each member while it
        was in view v. The two share a member, and nobody comes back to a view that it has left, not
        even one that lost its memory (recovery.py).

        What an earlier epoch completed precedes this one. A later epoch can complete something only
        after the change that ends this epoch was committed, in view u, before t. By the same cases,
        u is not above v; if u = v, this replica has executed the change and is in the later epoch;
        if u < v, the change is in the log up to `start`, and the read waits until it is executed.
        """
        return max(self.start, self.committed)

    def executed_index(self) -> int:
        return self.committed

    def is_read_quorum(self, replicas: tuple[str, ...]) -> bool:
        return self.is_quorum(replicas)

    # --- view change (4.2) ------------------------------------------------------------------------

    def reset_view_timer(self) -> None:
        """(Re)start the timer of a backup; longer after failures, so that slow views get done."""
        low_s, high_s = self.params.election_timeout_s
        factor = min(1 + self.failures, BACK_OFF_MAX)
        self.set_timer("view", self.jitter(low_s * factor, high_s * factor))

    @on(Timer("view"), paper="4.2 step 1")
    def on_view_change_timeout(self) -> None:
        """Nothing was heard of the primary, or the view change came to nothing."""
        if self.status == NORMAL and not self.leads():
            self.start_view_change(self.view + 1)
        elif self.status == VIEW_CHANGE:
            if self.view_started or self.is_quorum(tuple(self.joined)):
                self.start_view_change(self.view + 1)
            else:
                self.reset_view_timer()

    def on_quorum_lost(self) -> None:
        self.start_view_change(self.view + 1)

    def start_view_change(self, view: int) -> None:
        if self.leads():
            self.step_down()
        self.failures += 1
        self.enter_view_change(view)
        self.joined = Set((self.id,))
        self.observe("campaign", (self.epoch, view))
        self.reset_view_timer()
        self.send_start_view_change()

    def step_down(self) -> None:
        """What was under way may or may not be committed: clients ask again, elsewhere."""
        self.observe("stepped_down", (self.epoch, self.view))
        self.stop_heartbeats()
        self.leader = ""
        for index, clients in self.waiting.items():
            for client, command in zip(clients, self.log[index].commands, strict=True):
                self.send(client, NotLeader(command.session, command.seq, ""))
        self.acks, self.waiting = Map(), Map()
        self.redirect_clients()

    def redirect_clients(self) -> None:
        self.redirect_queued()
        self.reject_reads()

    def enter_view_change(self, view: int) -> None:
        """From here on this replica says nothing more in lower views."""
        self.status, self.view, self.leader = VIEW_CHANGE, view, ""
        self.reset_view_change()
        self.staged = ()
        self.clear_buffered()

    def reset_view_change(self) -> None:
        """It is over. Nothing is left of how it went: equal situations are equal states."""
        self.joined, self.votes, self.common_commit = Set(), Map(), 0
        self.view_started, self.log_source, self.goal = False, "", UNKNOWN

    @on(Timer("repeat"))
    def send_start_view_change(self) -> None:
        """Messages get lost: say it again until the view begins."""
        if self.status != VIEW_CHANGE or self.view_started:
            return
        self.broadcast(self.others, StartViewChange(self.epoch, self.view))
        if self.is_quorum(tuple(self.joined)):
            self.send_do_view_change()
        self.set_timer("repeat", seconds(self.params.heartbeat_s))

    @on(StartViewChange, paper="4.2 step 2")
    def handle_start_view_change(self, source: str, m: StartViewChange) -> None:
        if self.join_view_change(source, m.epoch, m.view):
            self.record_joined(source)

    def join_view_change(self, source: str, epoch: int, view: int) -> bool:
        """Whether this replica is changing to `view` too, now that it has heard of it."""
        if epoch != self.epoch:
            self.on_view_mismatch(source, epoch, view)
        if epoch != self.epoch or not self.is_active():
            return False
        if source not in self.configuration.members:
            return False
        if view > self.view:
            self.start_view_change(view)
        elif view < self.view or self.status == NORMAL:
            if self.leads():
                self.send(source, self.heartbeat())  # the view has begun: it will ask for the log
            return False
        return True

    def record_joined(self, source: str) -> None:
        if source not in self.joined:
            before = self.is_quorum(tuple(self.joined))
            self.joined = self.joined.add(source)
            if not before and self.is_quorum(tuple(self.joined)):
                self.send_do_view_change()

    def send_do_view_change(self) -> None:
        self.send(self.primary, self.vote())

    def vote(self) -> DoViewChange:
        """4.2 step 2, and 5.3: of the log, what is not known to be committed."""
        committed = min(self.committed, self.op_number)
        return DoViewChange(
            self.epoch,
            self.view,
            self.last_normal_view,
            self.op_number,
            committed,
            self.entries_after(committed, self.op_number),
            self.born,
            self.reborn,
        )

    # --- view change: the new primary -------------------------------------------------------------

    @on(DoViewChange, paper="4.2 step 3")
    def handle_do_view_change(self, source: str, m: DoViewChange) -> None:
        if source not in self.config.universe:
            return
        self.note_incarnation(source, m.born, m.reborn)
        if (
            not self.join_view_change(source, m.epoch, m.view)
            or self.primary != self.id
            or self.view_started
        ):
            return
        self.record_joined(source)
        if self.log_source:
            return  # chosen once, for good
        self.votes = self.votes.put(source, m)
        counted = self.without_lost(self.votes)
        if self.id in counted and self.is_quorum(tuple(counted)):
            self.log_source, chosen = max(counted.items(), key=lambda pair: self.rank(pair[1]))
            self.goal = chosen.op_number
            self.common_commit = min(c.commit_number for c in counted.values())
            self.on_log_chosen(chosen, counted)
            if self.log_source != self.id:
                self.stage(chosen.commit_number, chosen.entries)
            self.try_start_view()
            if self.log_source and self.status == VIEW_CHANGE:
                self.fetch_timeouts = 0
                self.request_state()

    def rank(self, m: DoViewChange) -> tuple[int, int]:
        """Which log is chosen: the viewstamp of its end (V3)."""
        return m.last_normal_view, m.op_number

    def try_start_view(self) -> None:
        """Begin the view, once the log that was chosen is here.

        What others know to be committed, this primary does not execute on their word, as the paper
        has it: they may have it from a view above this one, which has another log. It will be
        acknowledged here, or else this view has nothing to say.
        """
        if self.status != VIEW_CHANGE or not self.log_source or self.awaits_disk:
            return
        if self.log_source != self.id:
            if self.staged_end() < self.goal:
                return
            self.install_staged()
        self.extend_chosen_log()
        self.last_normal_view, self.status = self.view, NORMAL
        after = max(min(self.common_commit, self.op_number), self.log.base.index, self.installed)
        entries = self.entries_after(after, self.op_number)
        self.broadcast(
            self.others,
            StartView(self.epoch, self.view, after, entries, self.op_number, self.committed),
        )
        self.reset_view_change()
        self.become_primary()

    def on_log_chosen(self, chosen: DoViewChange, counted: dict[str, DoViewChange]) -> None:
        """The log to begin with has been `chosen` among those `counted`."""

    def extend_chosen_log(self) -> None:
        """That log is here, and the view about to begin with it."""

    def become_primary(self) -> None:
        """This replica is the primary of a view that begins now, or of its view before a crash."""
        self.leader = self.id
        self.start = self.primary_end = self.op_number
        self.acks, self.waiting = Map(), Map()
        self.clear_buffered()
        self.failures = 0
        self.cancel_timer("view")
        self.cancel_timer("repeat")
        self.observe("leader", (self.epoch, self.view))
        self.renew_reads()
        self.begin_quorum_period()
        self.tick_heartbeat()
        if len(self.configuration.members) == 1:
            self.advance_commit()

    # --- view change: backups ---------------------------------------------------------------------

    @on(StartView, paper="4.2 step 5")
    def handle_start_view(self, source: str, m: StartView) -> None:
        """Only in a view change: in a view that has begun here, newer entries would be lost."""
        here = m.epoch == self.epoch and self.is_active()
        if not here or m.view < self.view or source != self.configuration.primary(m.view):
            self.on_view_mismatch(source, m.epoch, m.view)
        elif m.view == self.view and self.status == NORMAL:
            self.send(source, PrepareOk(self.epoch, self.view, self.op_number))
        else:
            self.await_view_log(m.view)
            self.goal = m.op_number
            self.stage(m.after, m.entries)
            self.try_become_backup()
            self.commit_if_from_primary(source, m.commit_number)
            if self.status != NORMAL:
                self.request_state()  # it began behind what is executed here

    def await_view_log(self, view: int) -> None:
        """`view` has begun, and this replica lacks its log: ask for it, and change nothing yet."""
        if view != self.view or self.status != VIEW_CHANGE:
            if self.leads():
                self.step_down()
            self.enter_view_change(view)
        if not self.view_started:
            self.view_started, self.log_source, self.goal = True, "", UNKNOWN
            self.on_view_started()
            self.failures, self.fetch_timeouts = 0, 0
            self.leader = self.primary
            self.cancel_timer("repeat")
            self.reset_view_timer()

    def on_view_started(self) -> None:
        """A later view has begun elsewhere. The log stays as it is (V1, state_transfer.py)."""

    def try_become_backup(self) -> None:
        """Be a backup of the view, once all of the log that it began with is here."""
        waits = self.status == VIEW_CHANGE and self.view_started and self.goal != UNKNOWN
        if not waits or self.staged_end() < self.goal or self.awaits_disk:
            return
        self.install_staged()
        self.last_normal_view, self.status, self.start = self.view, NORMAL, self.goal
        self.reset_view_change()
        self.primary_end = self.op_number
        self.reset_view_timer()
        self.send(self.primary, PrepareOk(self.epoch, self.view, self.op_number))
        self.on_became_backup()

    def on_became_backup(self) -> None:
        """A view has begun here, with another primary."""

    # --- state transfer (5.2) ---------------------------------------------------------------------

    def notice_gap(self, op_number: int) -> None:
        """The primary has more. Perhaps it is only late, on a network that reorders: wait a bit."""
        self.primary_end = max(self.primary_end, op_number)
        if not self.fetching and self.op_number < self.primary_end:
            self.fetching, self.fetch_timeouts = True, NOT_SENT
            self.set_timer("catch-up", seconds(self.params.heartbeat_s))

    def catch_up(self, source: str, known: int) -> None:
        """`source` says that operations up to `known` are committed."""
        if known > self.known_commit:
            self.known_commit, self.commit_source, self.fetch_timeouts = known, source, 0
            if not self.fetching:
                self.request_state()

    def next_get_state(self) -> tuple[str, Message] | None:
        """Whom to ask for what, if anything is missing."""
        if self.committed < self.known_commit:
            return self.commit_source, GetState(self.epoch, NO_VIEW, self.committed)
        if self.status == NORMAL:
            if self.op_number < self.primary_end and not self.leads():
                return self.primary, GetState(self.epoch, self.view, self.op_number)
        elif self.status == VIEW_CHANGE:
            if self.view_started and self.primary != self.id:
                return self.primary, GetState(self.epoch, self.view, self.staged_end())
            if self.log_source:
                return self.log_source, GetState(self.epoch, self.view, self.staged_end())
        elif self.status == RECOVERING and (target := self.target) is not None:
            return target.primary, GetState(target.epoch, target.view, self.staged_end())
        return None

    def request_state(self) -> None:
        """Ask at once, and again while no answer comes."""
        missing = self.next_get_state()
        if missing is None:
            return
        to, message = missing
        if self.fetch_timeouts > 0 and not (self.status == VIEW_CHANGE and self.log_source):
            # Whoever was asked keeps timeouts, or does not have it. Others may.
            sources = self.snapshot_sources()
            to = sources[self.fetch_timeouts % len(sources)]
        self.send(to, message)
        self.fetching = True
        self.set_timer("catch-up", seconds(self.params.resend_s))

    @on(Timer("catch-up"))
    def on_catch_up_timeout(self) -> None:
        self.fetching = False
        self.fetch_timeouts += 1
        self.request_state()

    @on(GetState, paper="5.2")
    def handle_get_state(self, source: str, m: GetState) -> None:
        """Of a view's log, if this replica is in that view; else of what it knows is committed."""
        same = self.is_active() and (m.epoch, m.view) == (self.epoch, self.view)
        last = self.op_number if same else min(self.committed, self.op_number)
        if m.after < max(self.log.base.index, self.installed):
            self.offer_snapshot(source)
            return
        entries = self.entries_after(m.after, last) if m.after < last else ()
        if same or entries:
            self.send(
                source,
                NewState(
                    self.epoch,
                    self.view if same else NO_VIEW,
                    self.last_normal_view,
                    m.after,
                    entries,
                    last,
                    min(self.committed, last),
                    self.start,
                ),
            )

    @on(NewState, paper="5.2")
    def handle_new_state(self, source: str, m: NewState) -> None:
        if source not in self.config.universe or self.leads():
            return  # a primary's log is what its view is about: nobody tells it
        before = self.committed, self.staged_end(), self.op_number
        self.apply_committed(source, m)
        if m.epoch == self.epoch and m.view != NO_VIEW:
            self.receive_view_log(source, m)
        if before != (self.committed, self.staged_end(), self.op_number):
            self.make_progress()

    def apply_committed(self, source: str, m: NewState) -> None:
        """Execute what is committed; see above for what becomes of the log."""
        learned = 0
        for index, entry in enumerate(m.entries, m.after + 1):
            if index != self.committed + 1 or index > m.commit_number:
                if index <= self.committed:
                    continue
                break
            log = self.log
            if self.awaits_disk:
                break
            if index > log.last_index:
                if len(log) >= self.params.log_entries_max:
                    self.observe("log_full")
                    break
                self.log = log.append(entry)
            elif log[index] != entry:
                if self.ending:
                    self.observe("configuration_overwritten", log.last_index)
                self.log = log.truncate(index - 1).append(entry)
            self.execute_next()
            learned += 1
        if learned:
            self.observe("caught_up", learned)
        same = self.status == NORMAL and (m.epoch, m.view) == (self.epoch, self.view)
        if m.commit_number > self.known_commit and not same:
            self.known_commit, self.commit_source = m.commit_number, source

    def receive_view_log(self, source: str, m: NewState) -> None:
        """A part of the log of the view that this replica is in, or needs the log of."""
        normal = m.last_normal_view == m.view
        if self.status == NORMAL and m.view == self.view and normal:
            skip = self.op_number - m.after
            if 0 <= skip < len(m.entries) and not self.awaits_disk:
                room = self.params.log_entries_max - len(self.log)
                self.log = self.log.append(*m.entries[skip : skip + max(room, 0)])
                self.send(self.primary, PrepareOk(self.epoch, self.view, self.op_number))
            self.append_buffered()
            self.primary_end = max(self.primary_end, m.op_number)
            self.commit_if_from_primary(source, m.commit_number)
        elif self.status == VIEW_CHANGE and m.view == self.view:
            if normal:
                self.await_view_log(m.view)
                self.goal = m.start
                self.stage(m.after, m.entries)
                self.try_become_backup()
                self.commit_if_from_primary(source, m.commit_number)
            elif source == self.log_source:
                self.stage(m.after, m.entries)
                self.try_start_view()
        elif self.status == RECOVERING and normal:
            self.receive_recovery_log(m)

    def commit_if_from_primary(self, source: str, commit_number: int) -> None:
        """What the primary of a view says of its own log is true of all logs of that view. Another
        replica may have learned more, from a later view, and corrected its log."""
        if self.status == NORMAL and source == self.primary:
            self.commit(commit_number)

    def staged_end(self) -> int:
        """Up to where the log of the view is here: executed, or in `arriving`."""
        return max(self.committed, self.staged_after + len(self.staged))

    def stage(self, after: int, entries: tuple[Entry, ...]) -> None:
        done = self.committed - self.staged_after
        self.staged, self.staged_after = self.staged[done:], self.committed
        skip = self.staged_end() - after
        if 0 <= skip < len(entries):
            self.staged += entries[skip:]

    def install_staged(self) -> None:
        """What was gathered takes the place of all that is not committed."""
        self.stage(self.committed, ())
        last = self.log.last_index
        if last > self.committed and self.ending and self.log[last] not in self.staged:
            self.observe("configuration_overwritten", last)
        self.log = self.log.truncate(self.committed)
        if self.staged:
            self.log = self.log.append(*self.staged)
        self.staged, self.staged_after = (), 0

    def make_progress(self) -> None:
        """Something has come that others waited for: go on with whatever that was."""
        self.try_become_backup()
        self.try_start_view()
        self.try_finish_recovery()
        self.fetch_timeouts = 0
        if self.next_get_state() is not None:
            self.request_state()
        elif self.fetching:
            self.fetching = False
            self.cancel_timer("catch-up")

    # --- snapshots (5.1) --------------------------------------------------------------------------

    def membership(self) -> tuple[str, ...]:
        c = self.configuration
        names = [f"{m}#{born}" for m, born in zip(c.members, c.born, strict=True)]
        return (str(c.epoch), str(c.start), *names)

    def check_snapshot(self, snapshot: Snapshot) -> None:
        found = configuration_in(snapshot)
        decode(encode(found), Configuration)
        if found.start > snapshot.mark[0] or not found.members or snapshot.mark[1]:
            raise BadInput(f"snapshot at {snapshot.mark}: {found} cannot be")

    def executed_mark(self) -> Mark | None:
        # Not while `configuration` is another than that of the epoch in which this was executed.
        behind = self.awaits_disk or self.committed < self.configuration.start
        return None if behind else (self.committed, "")

    def round_trip_max_s(self) -> float:
        return self.params.election_timeout_s[0]

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return mark[0] > self.committed and not self.leads()

    def take_over(self, snapshot: Snapshot) -> None:
        """A fetched snapshot runs here. The log goes on from it once it is durable."""
        self.committed = self.installed = snapshot.mark[0]
        if self.saved is snapshot:
            self.rebase_log(snapshot)

    def cut_log(self, snapshot: Snapshot) -> None:
        """`snapshot` is durable: keep some of what it covers, for those that lag a little."""
        index = snapshot.mark[0]
        if index == self.installed:
            self.rebase_log(snapshot)
        if index <= self.installed:
            return  # an older one: the one that was fetched since follows, and the log is to wait
        last = min(index, self.committed)
        covered = (self.log[at].commands for at in range(last, self.log.base.index, -1))
        upto = last - self.entries_to_keep(self.params.lag_max, covered)
        if upto > self.log.base.index:
            self.log = self.log.compact(upto, (upto, ""))
            self.observe("log_cut", upto)

    def rebase_log(self, snapshot: Snapshot) -> None:
        """Entries that a fetched snapshot covers were perhaps never committed as they stand here;
        they go whole. Those behind it stay: what this replica acknowledged it must not forget. But
        not in another epoch. They are of one that is over, which committed nothing behind its last
        change; and in the new one a log that goes further than others counts (view_change.py)."""
        index, log = snapshot.mark[0], self.log
        if index > log.last_index or configuration_in(snapshot).epoch > self.epoch:
            self.log = Log((), Base(index, snapshot.mark))
        elif index > log.base.index:
            self.log = log.compact(index, snapshot.mark)
        self.observe("log_cut", index)
        self.begin_epoch(configuration_in(snapshot))
        self.make_progress()

    # --- recovery (4.3) ---------------------------------------------------------------------------

    def mark_state_lost(self, incarnation: int) -> None:
        """From here on this is another memory, which vouches for nothing yet."""
        self.born, self.status = incarnation, RECOVERING

    @on(Timer("recovery"), paper="4.3 step 1")
    def send_recovery(self) -> None:
        if self.status == RECOVERING:
            self.broadcast(self.snapshot_sources(), Recovery(self.born))
            self.set_timer("recovery", seconds(self.params.resend_s))

    @on(Recovery, paper="4.3 step 2")
    def handle_recovery(self, source: str, m: Recovery) -> None:
        """Only in a normal status: in a view change nobody knows yet what will be."""
        if source not in self.config.universe:
            return
        self.note_incarnation(source, m.born)
        if self.status == NORMAL:
            self.send(
                source,
                RecoveryResponse(
                    m.born,
                    self.configuration,
                    self.view,
                    self.leads(),
                    self.op_number,
                    self.committed,
                    self.ending,
                    self.born,
                    self.reborn,
                ),
            )

    @on(RecoveryResponse, paper="4.3 step 3")
    def handle_recovery_response(self, source: str, m: RecoveryResponse) -> None:
        if self.status != RECOVERING or m.nonce != self.born:
            return
        if source not in self.config.universe:
            return
        self.note_incarnation(source, m.born, m.reborn)
        self.responses = self.responses.put(source, m)
        counted = self.without_lost(self.responses)
        newest = max((c.configuration for c in counted.values()), key=_epoch, default=None)
        if newest is None:
            return
        here = {
            r: c
            for r, c in counted.items()
            if c.configuration.epoch == newest.epoch and r in newest.members and r != self.id
        }
        if not here or not newest.quorums.is_phase1(tuple(here)):
            return
        view = max(c.view for c in here.values())
        primary = newest.primary(view)
        answer = here.get(primary)
        if answer is None or not answer.primary or answer.view != view or answer.ending:
            return
        if self.id in newest.members:
            known = self.target
            if known is None or (known.epoch, known.view) != (newest.epoch, view):
                self.target = Target(newest.epoch, view, primary, answer.op_number)
                self.staged = ()
                if answer.commit_number > self.known_commit:
                    self.known_commit, self.commit_source = answer.commit_number, primary
                self.make_progress()
        else:
            self.leader = primary
            self.status = PASSIVE
            self.end_recovery()

    def receive_recovery_log(self, m: NewState) -> None:
        target = self.target
        if target is not None and (m.epoch, m.view) == (target.epoch, target.view):
            self.stage(m.after, m.entries)
            self.try_finish_recovery()

    def try_finish_recovery(self) -> None:
        """4.3 step 3: normal again, with the log of that view."""
        target = self.target
        if (
            self.status != RECOVERING
            or target is None
            or target.epoch != self.epoch
            or self.staged_end() < target.op_number
            or self.awaits_disk
        ):
            return
        self.install_staged()
        self.view = self.last_normal_view = target.view
        self.status, self.leader, self.start = NORMAL, target.primary, target.op_number
        self.primary_end = self.op_number
        self.end_recovery()
        self.reset_view_timer()
        self.send(self.primary, PrepareOk(self.epoch, self.view, self.op_number))

    def end_recovery(self) -> None:
        self.responses, self.target, self.staged = Map(), None, ()
        self.cancel_timer("recovery")
        self.observe("recovered", self.born)

    # --- invariants -------------------------------------------------------------------------------

    @invariant
    def the_log_reaches_what_is_executed(self) -> bool:
        return self.committed <= self.log.last_index or self.awaits_disk

    @invariant
    def a_normal_replica_has_the_log_of_its_view(self) -> bool:
        if self.status == NORMAL:
            return self.last_normal_view == self.view
        return self.status != VIEW_CHANGE or self.last_normal_view < self.view

    @invariant
    def only_members_take_part(self) -> bool:
        return not self.is_active() or self.id in self.configuration.members

    @invariant
    def logs_stay_under_their_limit(self) -> bool:
        most = self.params.log_entries_max + self.params.pipeline_max + MESSAGE_COMMANDS_MAX
        return len(self.log) <= most

    @invariant
    def what_comes_early_stays_under_its_limits(self) -> bool:
        return (
            len(self.buffered.held) <= REORDER_ENTRIES_MAX
            and 0 <= self.buffered.size_bytes <= REORDER_BYTES_MAX
        )

    @invariant
    def a_replica_that_lost_its_memory_does_not_lead(self) -> bool:
        return self.status != RECOVERING or not self.waiting


class Replica(BaseReplica, OrderReplies["ViewstampedReplication"]):
    """All that a replica of Viewstamped Replication is; it keeps nothing on disk."""

    change: Change | None = None
    changes: int = 0  # orders taken, so that an answer to an earlier one is told apart
    transfer: Transfer | None = None
    started: Set[str] = Set()  # members of the epoch that follows this replica's last one

    def save_snapshot(self, snapshot: Snapshot) -> None:
        """Memory is all there is, so a snapshot is as safe at once as it will ever be."""
        self.snapshot_is_durable(snapshot.index)

    def resume(self) -> None:
        transitioning = self.status == TRANSITIONING
        super().resume()
        if transitioning:
            self.send_start_epoch()

    def step_down(self) -> None:
        super().step_down()
        self.abort_change("it does not lead any more")

    # --- reconfiguration (7) ----------------------------------------------------------------------

    @on(ChangeMembers, paper="7.1 step 1")
    @from_operators
    def handle_change_members(self, source: str, m: ChangeMembers) -> None:
        known = self.config.universe
        members = tuple(dict.fromkeys(m.members))
        if not self.leads():
            self.reject_order(source, m.number, "it does not lead")
        elif m.learners:
            self.reject_order(source, m.number, "there are no learners in Viewstamped Replication")
        elif not members or set(members) - set(known):
            self.reject_order(source, m.number, f"members must be among {', '.join(known)}")
        elif self.ending:
            self.reject_order(source, m.number, "another change is under way")
        elif set(members) == set(self.configuration.members):
            self.abort_change("a newer order took its place")
            self.acknowledge_order(source, m.number)
        elif self.change is not None and set(self.change.members) == set(members):
            self.change = msgspec.structs.replace(self.change, operator=source, number=m.number)
        elif self.change is not None and self.change.operator != source:
            self.reject_order(source, m.number, "another operator's change is under way")
        else:
            self.abort_change("a newer order took its place")
            self.changes += 1
            self.change = Change(members, source, m.number, self.committed)
            self.warm_up()

    def reject_order(self, operator: str, number: int, why: str) -> None:
        self.send(operator, Refused(number, self.leader, why))

    def abort_change(self, why: str) -> None:
        change = self.change
        if change is not None:
            self.change = None
            self.cancel_timer("warm-up")
            self.reject_order(change.operator, change.number, why)
            self.observe("change_given_up", why)

    # --- warming up new members (7.5) -------------------------------------------------------------

    @property
    def change_number(self) -> int:
        """Of the order that is being prepared; never used again, not even by a later memory."""
        return (self.incarnation << 32) + self.changes

    def new_members(self) -> tuple[str, ...]:
        change, members = self.change, self.configuration.members
        return () if change is None else tuple(m for m in change.members if m not in members)

    @on(Timer("warm-up"), paper="7.5")
    def warm_up(self) -> None:
        """Ask those that are not warm, again and again; give up on who does not answer."""
        change = self.change
        if change is None or not self.leads() or self.ending:
            return
        timeouts = change.timeouts
        for member in self.new_members():
            if change.warm.get(member, UNBORN) < self.reborn.get(member, 0):
                timeouts = timeouts.put(member, timeouts.get(member, 0) + 1)
                self.send(member, WarmUp(self.change_number, change.goal))
        lost = [member for member, times in timeouts.items() if times > TIMEOUTS_MAX]
        if lost:
            self.abort_change(f"{', '.join(lost)} did not answer")
        else:
            self.change = msgspec.structs.replace(change, timeouts=timeouts)
            self.set_timer("warm-up", seconds(self.params.resend_s))
            self.propose_change()

    @on(WarmUp)
    def handle_warm_up(self, source: str, m: WarmUp) -> None:
        if source in self.config.universe:
            self.send(source, Warm(m.number, self.committed, self.born))
            self.catch_up(source, m.op_number)

    @on(Warm)
    def handle_warm(self, source: str, m: Warm) -> None:
        change = self.change
        if change is None or not self.leads() or m.number != self.change_number:
            return
        if source not in self.new_members():
            return
        self.note_incarnation(source, m.born)
        change = msgspec.structs.replace(change, timeouts=change.timeouts.discard(source))
        if m.op_number >= change.goal and m.born >= self.reborn.get(source, 0):
            change = msgspec.structs.replace(change, warm=change.warm.put(source, m.born))
        self.change = change
        self.propose_change()

    def propose_change(self) -> None:
        """Append the change, once all newcomers are warm."""
        change = self.change
        if change is None or self.ending:
            return
        born = self.reborn.update(((self.id, self.born), *change.warm.items()))
        for member in self.new_members():
            if change.warm.get(member, UNBORN) < self.reborn.get(member, 0):
                return
        if self.op_number - self.committed >= self.params.pipeline_max or (
            len(self.log) >= self.params.log_entries_max
        ):
            return  # the timer comes back to it
        first = (self.id,) if self.id in change.members else ()
        members = (*first, *(m for m in change.members if m != self.id))
        index = self.op_number + 1
        configuration = Configuration(
            self.epoch + 1, index, members, tuple(born.get(m, 0) for m in members)
        )
        self.cancel_timer("warm-up")
        self.prepare(Entry((), configuration))

    # --- starting the next epoch (7.1) ------------------------------------------------------------

    def begin_epoch(self, change: Configuration) -> None:
        """7.1 step 3: a change of members is executed."""
        before = self.configuration
        if change.epoch <= before.epoch:
            return
        led, was_active = self.leads(), self.is_active()
        if led:  # the others of the old group learn that it is committed
            last = Commit(before.epoch, self.view, self.op_number, self.committed, self.round)
            self.broadcast(self.others, last)
            self.stop_heartbeats()
        self.configuration = change
        self.view = self.last_normal_view = 0
        self.reset_view_change()
        self.clear_buffered()
        self.staged = ()
        self.start, self.failures, self.started = change.start, 0, Set()
        self.cancel_timer("view")
        self.cancel_timer("repeat")
        self.observe("members", change.epoch, change.members)
        self.leader = change.primary(0)
        if self.id in change.members:
            self.enter_epoch(change)
            gone = tuple(r for r in before.members if r not in change.members)
            if self.status == NORMAL:
                self.broadcast(gone, EpochStarted(change.epoch))
        elif self.status != RECOVERING:
            self.status = TRANSITIONING if was_active else PASSIVE
            if was_active:
                self.send_start_epoch()
        if led and self.status == NORMAL:
            new = tuple(r for r in change.members if r not in before.members)
            self.broadcast(new, StartEpoch(change))
        if led and not self.leads():
            self.redirect_clients()
        self.resolve_change()

    def enter_epoch(self, change: Configuration) -> None:
        """7.1.1: a member of the new epoch, with all that precedes it executed."""
        if not self.may_enter(change):
            if self.status != RECOVERING:
                self.status = RECOVERING
                self.send_recovery()
            return
        was_recovering, self.status = self.status == RECOVERING, NORMAL
        if was_recovering:
            self.end_recovery()
        if self.leads():
            self.become_primary()
        else:
            self.primary_end = self.op_number
            self.reset_view_timer()

    def may_enter(self, change: Configuration) -> bool:
        """Whether this is the first time that this replica enters the epoch: see above. One that
        lost its memory meanwhile may have been there."""
        return change.born_of(self.id) == self.born

    @on(Timer("epoch"), paper="7.1.2")
    def send_start_epoch(self) -> None:
        """Replaced, but not yet superfluous: see to it that the new members begin."""
        if self.status == TRANSITIONING:
            for member in self.configuration.members:
                if member not in self.started and member != self.id:
                    self.send(member, StartEpoch(self.configuration))
            self.set_timer("epoch", seconds(self.params.resend_s))

    @on(StartEpoch, paper="7.1.1")
    def handle_start_epoch(self, source: str, m: StartEpoch) -> None:
        if source not in self.config.universe:
            return
        epoch = m.configuration.epoch
        if epoch < self.epoch:
            self.send(source, StartEpoch(self.configuration))
        elif epoch == self.epoch:
            if self.is_active():
                self.send(source, EpochStarted(epoch))
        else:
            if self.leads():
                self.start_view_change(self.view + 1)  # nobody needs this one any more
            if self.status == PASSIVE and self.id in m.configuration.members:
                self.status = TRANSITIONING
            self.catch_up(source, m.configuration.start)

    @on(EpochStarted, paper="7.1.2")
    def handle_epoch_started(self, source: str, m: EpochStarted) -> None:
        """When f' + 1 new members have begun, they need the old ones no more."""
        if self.status != TRANSITIONING or m.epoch != self.epoch:
            return
        if source in self.configuration.members:
            self.started = self.started.add(source)
        if self.is_quorum(tuple(self.started)):
            self.status = PASSIVE
            self.cancel_timer("epoch")
            self.observe("replaced", self.epoch)
            change = self.change
            if change is not None:
                self.change = None
                self.send(change.operator, Done(change.number))

    def resolve_change(self) -> None:
        """An epoch has begun: the order that was for it is fulfilled when a quorum takes part. The
        next round of this primary tells, or EpochStarted if it is none any more."""
        change = self.change
        if change is None or self.status == TRANSITIONING:
            return
        self.change = None
        if self.leads() and set(change.members) == set(self.configuration.members):
            self.acknowledge_order(change.operator, change.number)
        else:
            self.reject_order(change.operator, change.number, "another epoch has begun")

    # --- leadership transfer ----------------------------------------------------------------------

    @on(TransferLeadership)
    @from_operators
    def handle_transfer_leadership(self, source: str, m: TransferLeadership) -> None:
        """A view change to a view of which `to` is the primary: any higher view will do (4.2)."""
        members = self.configuration.members
        if not self.leads():
            self.reject_order(source, m.number, "it does not lead")
        elif m.to == self.id:
            self.acknowledge_order(source, m.number)
        elif m.to not in members:
            self.reject_order(source, m.number, f"{m.to} is no member")
        elif self.change is not None or self.ending:
            self.reject_order(source, m.number, "members are being changed")
        elif self.acked.get(m.to, 0) < self.quorum_mark:
            self.reject_order(source, m.number, f"{m.to} does not answer")
        else:
            steps = (members.index(m.to) - self.view) % len(members)
            self.start_view_change(self.view + steps)
            self.transfer = Transfer(source, m.number, self.view)

    def on_became_backup(self) -> None:
        """A view has begun here, with another primary."""
        transfer = self.transfer
        if transfer is not None:
            self.transfer = None
            if transfer.view == self.view:
                self.send(transfer.operator, Done(transfer.number))
            else:
                self.reject_order(transfer.operator, transfer.number, "another view has begun")


class ReplicaOnDisk(Replica):
    """The same, with what others rely on kept on disk: a restart needs no recovery."""

    configuration: Configuration = durable(NO_CONFIGURATION)
    status: str = durable(PASSIVE)
    view: int = durable(0)
    last_normal_view: int = durable(0)
    log: Log[Entry] = durable(Log())
    born: int = durable(UNBORN)
    reborn: Map[str, int] = durable(Map())

    def save_snapshot(self, snapshot: Snapshot) -> None:
        Node.save_snapshot(self, snapshot)


def _epoch(configuration: Configuration) -> int:
    return configuration.epoch
