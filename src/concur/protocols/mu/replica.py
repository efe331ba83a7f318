"""A replica's log: what it has executed, and what it finds in its own memory (section 4.1).

Followers are silent. A leader writes into their memories, and they look there when they have time.

Leaders: the accept phase, and what keeps followers up to date (sections 4.2 and 5.3).

A command costs one write to each follower, and is chosen when a majority of the memories hold it,
the leader's own among them.

**Late followers.** A majority is enough to begin. Others are asked for their permission again and
again; who gives it is prepared alone, by steps 2 and 3, and gets what it lacks.

**Log recycling.** Cells are used in turn. A leader looks up, now and then, what its followers have
executed, and writes no further than `log_slots` ahead of the slowest.

How a replica comes to lead: permissions, and the prepare phase (sections 4.1 and 4.2).

An attempt goes through four steps, each with all of a majority, the *confirmed followers*:

 1. `asking`: they give the permission to write to this replica, and so take it from all others.
 2. `reading`: their highest proposal number. This attempt's is higher.
 3. `claiming`: it is written to all of them. If a write fails, somebody else was faster.
 4. `adopting`: their slots are read. What may have been chosen is proposed again.

From then on a command costs one write to each follower (leader.py). A slot is chosen when a
majority of the memories hold its entry.

**Why no two values are chosen in a slot.** Say a majority Q holds v in slot s, written by the
leader of p, and let q > p be the lowest number with which another value is written there. The
leader of q has read the slots of a majority; some memory x is in both. If v was written to x before
it was read, q's leader has seen it, or the same value with a number between, and the highest number
binds it. If after: q's leader had the permission of x when it wrote q there, before it read, so p's
leader has got it back since. It then reads the proposal number of x anew (`confirm`), finds q or a
higher one, and gives up. Nor does any write of before come late (permissions.py).

**One majority for all steps.** An attempt ends when the connection to a confirmed follower breaks,
even if that one has answered all that it was asked. Else the slots that are read next would come
from fewer than a majority. And if it has crashed, an empty memory would be read as the one that was
claimed.

**What a memory may no longer hold.** A replica that was given a snapshot has executed slots that
were never written next door, up to its `floor`; and cells are used again, once all followers have
executed what they held. A new leader that has not executed up to there fetches a snapshot first.
Above, every memory that took part in choosing a slot still has it.

**Where it stops reading.** A leader writes no slot further than `pipeline_max` above what it knows
to be chosen. So beyond as many empty slots in a row, at a majority, nothing can have been chosen.

Who may write into this replica's log: one at a time (section 5.2).

The permission is the promise. Whoever gets it has taken it from whoever had it, whose writes fail
from then on. Requests lie in the memory; the replica grants them one after the other.

**Why no old write is left over.** A replica asks by writing `ask/R` into the memory, on the same
stream as its writes before. So when it gets the permission (again), every write of an earlier
attempt has arrived and was judged by the permission of its time.

**Why a permission that was lost does not come back unnoticed.** A request is granted once, and only
the answer to the last one counts. Whoever asks again (a connection broke, an answer is missing)
writes nothing there until that very request is answered (`request_permission` in prepare.py). If two answers
counted, somebody else could have had the permission between the two grants, and the second one
would let the first asker go on as if nothing had happened. So:

    What a replica reads and writes in a memory between two requests of its own, up to a write that
    succeeds, it did under one permission: nobody else has written there meanwhile.

All that is said about two leaders rests on this sentence (prepare.py, leader.py, recovery.py).

Who leads: the replica with the lowest id that is alive, as each sees it (section 5.1).

**Alive** is who counts. A replica reads the counter in another one's memory. If it has moved, the
other one's score goes up by one, else down, between 0 and `SCORE_MAX`; below `SCORE_FAILED` it is
taken for dead, and above `SCORE_RECOVERED` for alive again. A slow network makes the reads slow,
and not the counter look still, so the score may be quick to judge; a memory is served while its CPU
stands still, so a dead process is told from a dead network. The two thresholds keep a replica that
is now slow, now not, from being replaced again and again.

**How often.** `look_s` has three paces: for while somebody's score is on its way up or down, for
while there are commands, and else. (The paper reads at one pace, as fast as it can.) Only those are
watched who would lead before this replica, up to the first that is alive.

**The alternative** (`heartbeats="push"`): whoever leads writes its counter into the others'
memories, and they look next door. That spares them a round trip. But a message that is late then
looks like a counter that stands still; and no one can look faster than the leader writes.

**Fate sharing.** A replica that cannot replicate must not count, or nobody takes its place: while
it has no memory of its own, cannot reach a majority, or rests after a failed attempt.

Starting, and coming back without a memory (CORE.md, 19). The paper leaves it open.

A replica w that crashed has lost its memory: entries that others count on, and the number with
which somebody prepared it. It gives no permission to anybody, so nobody counts it. The rule by
which it has a say again:

 1. It tells everybody `Rejoin(born)`, with the incarnation in which its new memory began.
 2. A leader, of p, makes sure that it still leads: it writes to its followers, after it has heard
    that, and a majority takes it. w is not among them. It waits until what it adopted is chosen.
 3. Then it asks w for the permission, and sends `Welcome` with the number of this request and T,
    the last slot that it has proposed. w grants this request, and no other yet, and so becomes a
    follower of this leader.
 4. When w has executed up to T, it has a say again.

**Why that is safe.** *What w held.* Say v is or will be chosen in slot s with an entry in w's lost
memory, written by the leader of q. If q < p, the prepare phase of p found v, for two majorities
share a member, which had v before it was read (prepare.py) or is w, which was read before it was
lost; so s <= T. If q = p, s was proposed before w was lost, and s <= T. And q > p cannot be: all of
a majority were claimed for q before w was lost. One of them, not w, took the write of step 2 later,
so it had given its permission back to p's leader, which read q there, and gave up.

*Who had prepared w.* Say somebody prepares q > p, and the lost memory is one of its confirmed
followers. It reads slots when all of them have its number. If w's slots were read before w was
lost, all of a majority were claimed for q by then, and the last paragraph holds. If not, it never
reads them: the connection breaks before the new memory can say anything, and that ends the attempt
(prepare.py).

*Who was welcomed, and counts too early.* The request that w grants is one of the leader of p. If
that replica gives up, and makes a new attempt while w still recovers, it asks with a new number,
which w does not grant.

The two majorities share a member other than w because one of them is without w: (N/2 + 1) + N/2 is
more than N - 1.

**When it works.** As long as a majority does not need to recover. If more lose their memory, what
was chosen is lost for ever: nobody answers any more, but nobody answers wrongly.
"""

from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

from concur.effects import LinkDown, LinkUp, Snapshot, Start, Timer
from concur.logs import Base, Log, Mark
from concur.messages import Command, encode
from concur.node import invariant, on, seconds
from concur.parts.client import NotLeader
from concur.parts.execution import Execution
from concur.parts.memory import (
    UNANSWERED,
    CellValue,
    CellValues,
    CellWritten,
    Permit,
    Permitted,
    ReadCell,
    ReadCells,
    WriteCell,
)
from concur.parts.reads import QuorumReads
from concur.parts.rejoin import Rejoining
from concur.protocols.mu.cells import (
    COMMITTED,
    HEAD,
    HEART,
    NO_ENTRY,
    NO_PROPOSAL,
    PROPOSAL,
    Commit,
    Entry,
    Granted,
    Head,
    Proposal,
    Rejoin,
    Stirred,
    Value,
    Welcome,
    ask_cell,
    beat_cell,
    decode_cell,
)
from concur.values import Map, Set

if TYPE_CHECKING:
    from concur.protocols.mu import Mu  # noqa: F401

FOLLOWING, LEADING = "following", "leading"

ASKING, READING, CLAIMING, ADOPTING = "asking", "reading", "claiming", "adopting"

CLAIM = -1
"""The number of the write of a proposal number; slots have their own, rounds are below."""

PROGRESS = 0
"""The number of a look at what a follower has executed."""

NO_REQUEST = ("", 0)

SCORE_MAX = 15
SCORE_FAILED = 2
SCORE_RECOVERED = 6

FAILURES_MAX = 8
"""Failed attempts after which a replica rests no longer than before."""


class Proposed(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A slot under way: what is proposed, for whom, and whose memory has it."""

    value: Value
    clients: tuple[str, ...]
    holders: tuple[str, ...]
    chosen: bool


class Replica(Execution["Mu"], QuorumReads["Mu"], Rejoining["Mu"]):
    """A Mu replica."""

    # Every replica.
    phase: str = FOLLOWING
    log: Log[Value] = Log()  # what was chosen, for followers that lag
    floor: int = 0  # slots up to it came in a snapshot
    published: Head = Head()

    # Leader: the accept phase.
    proposal: Proposal = NO_PROPOSAL
    next_slot: int = 1
    proposals: Map[int, Proposed] = Map()
    last_adopted: int = 0  # the last slot that was adopted
    free_to: int = 0  # up to here cells are free
    announced: int = 0

    # Leader: its followers.
    followers: Set[str] = Set()  # confirmed, and up to date: they are written to
    confirming: Set[str] = Set()  # late followers that are to take the proposal number
    heads: Map[str, Head] = Map()
    responsive: Set[str] = Set()  # who has answered since the last look
    offered: Set[str] = Set()  # who has been offered a snapshot since
    lacked_majority: bool = False

    # Candidate and leader: permissions and the prepare phase.
    number: int = 0  # of the last request for a permission
    requested: Map[str, int] = Map()  # who has not answered yet, and which request
    granted: Map[str, int] = Map()  # who gives the permission, and to which request
    claimed: Set[str] = Set()  # the confirmed followers
    pending: Set[str] = Set()  # whose answer this step lacks
    highest: int = 0  # round found by this attempt
    next_read: Map[str, int] = Map()
    adopted: Map[int, Entry] = Map()

    # Granting permissions.
    writer: str = ""  # who may write here, as far as this replica has had its say
    switching: tuple[str, int] = NO_REQUEST
    served: Map[str, int] = Map()

    # Failure detection.
    heartbeat: int = 0
    scores: Map[str, int] = Map()
    counters: Map[str, int] = Map()  # the counters, as seen last
    dead: Set[str] = Set()
    polling: Set[str] = Set()  # whose counter has been asked for
    disconnected: Set[str] = Set()  # to whose memory there is no connection
    last_poll_commit: int = 0  # what was executed at the last look
    is_busy: bool = False
    failures: int = 0
    backing_off: bool = False

    # Recovery.
    born: int = 0
    recovering: bool = False  # lost its memory, and has no say: recovery.py
    welcome: Welcome = Welcome(0, NO_PROPOSAL, 0, 0)
    returning: Map[str, tuple[int, int]] = Map()

    @cached_property
    def memories(self) -> dict[str, str]:
        """Each replica's memory."""
        return dict(zip(self.config.members, self.config.role("memory"), strict=True))

    @cached_property
    def owners(self) -> dict[str, str]:
        return {memory: replica for replica, memory in self.memories.items()}

    @cached_property
    def memory(self) -> str:
        """The one next door."""
        return self.memories[self.id]

    @cached_property
    def majority(self) -> int:
        return len(self.config.members) // 2 + 1

    @property
    def pushes(self) -> bool:
        return self.params.heartbeats == "push"

    def slot_cell(self, slot: int) -> str:
        return f"slot/{slot % self.params.log_slots}"

    def write_local(self, address: str, value: bytes) -> None:
        """Into the memory next door: first in, first out, and certain, so nothing is to answer."""
        self.send(self.memory, WriteCell(UNANSWERED, address, value))

    @on(Start)
    def on_start(self, event: Start) -> None:
        # Numbers of an earlier life are not used again.
        self.number = self.round = self.confirmed = self.heartbeat = event.incarnation << 32
        self.born = event.incarnation
        first = event.kind == "new" and self.id == self.config.members[0]
        self.set_timer("look", 0 if first else seconds(self.params.look_s[-1]))
        if event.kind != "new":
            self.mark_state_lost(event.incarnation)

    # --- leader: the accept phase (section 4.2) ---------------------------------------------------

    def leads(self) -> bool:
        return self.phase == LEADING

    def has_room(self) -> bool:
        return self.next_slot > self.last_adopted and self.may_propose()

    def may_propose(self) -> bool:
        return (
            self.phase == LEADING
            and self.next_slot <= self.committed + self.params.pipeline_max
            and self.next_slot <= self.free_to
        )

    def is_under_way(self, command: Command) -> bool:
        return any(p.clients and command in p.value for p in self.proposals.values())

    def propose(self, clients: tuple[str, ...], batch: Value) -> None:
        slot = self.next_slot
        self.next_slot = slot + 1
        entry = encode(Entry(slot, self.proposal, self.committed, batch))
        cell = self.slot_cell(slot)
        self.announced = self.committed
        self.broadcast(
            tuple([self.memories[r] for r in self.followers]), WriteCell(slot, cell, entry)
        )
        # Next door last: nobody waits for it, and whoever takes the permission there finds it.
        self.write_local(cell, entry)
        chosen = self.majority == 1
        self.proposals = self.proposals.put(slot, Proposed(batch, clients, (self.id,), chosen))
        if chosen:
            self.execute_chosen()

    @on(CellWritten, paper="section 4.1, listing 2")
    def handle_cell_written(self, source: str, m: CellWritten) -> None:
        replica = self.owners.get(source, "")
        if self.phase == CLAIMING and m.op == CLAIM and replica in self.pending:
            self.handle_claim_result(replica, m.done)
        elif self.phase == LEADING and (replica in self.followers or replica in self.confirming):
            if not m.done:
                self.step_down("refused")
            elif m.op == CLAIM:
                self.confirming = self.confirming.discard(replica)
                self.claimed = self.claimed.add(replica)
                self.update_follower(replica)
            else:
                self.responsive = self.responsive.add(replica)
                if m.op < CLAIM:
                    self.record_round_ack(replica, CLAIM - m.op)
                else:
                    self.record_write_ack(replica, m.op)

    def record_write_ack(self, replica: str, slot: int) -> None:
        proposed = self.proposals.get(slot)
        if proposed is None or proposed.chosen or replica in proposed.holders:
            return
        holders = (*proposed.holders, replica)
        chosen = len(holders) >= self.majority
        self.proposals = self.proposals.put(
            slot, Proposed(proposed.value, proposed.clients, holders, chosen)
        )
        if chosen and slot == self.committed + 1:
            self.execute_chosen()

    def execute_chosen(self) -> None:
        """Execute what is chosen, up to the first slot that is not."""
        while (proposed := self.proposals.get(self.committed + 1)) and proposed.chosen:
            self.proposals = self.proposals.remove(self.committed + 1)
            self.execute_slot(proposed.value, proposed.clients)
        if self.next_slot <= self.last_adopted:
            self.propose_adopted()
        if self.reads:
            self.serve_reads()

    def execute_slot(self, value: Value, clients: tuple[str, ...] = ()) -> None:
        """Execute the batch of the next slot; answer `clients` if this replica proposed it."""
        self.log = self.log.append(value)
        self.in_flight_bytes -= self.execute_batch(value, clients)
        self.end_batch(value)
        self.try_finish_recovery()

    # --- leader: reads (concur.parts.reads) -------------------------------------------------------

    def send_round(self) -> None:
        """A write shows that this replica still has the permission."""
        self.announced = self.committed
        commit = encode(Commit(self.proposal, self.committed))
        message = WriteCell(CLAIM - self.round, COMMITTED, commit)
        self.broadcast(tuple([self.memories[r] for r in self.followers]), message)

    def read_index(self) -> int:
        """What must be executed for a read that comes at time t.

        Let w be a command that completed before t, chosen by the leader of q; this replica leads p.
        If q < p, w is in a slot up to `last_adopted`, where the prepare phase found it. If q = p, it was
        counted and executed here. If q > p, a majority had been claimed for q before t. But a
        majority takes a write after t, so somebody who was claimed gave the permission back to this
        attempt, which then read the number q there, and gave up.
        """
        return max(self.last_adopted, self.committed)

    def executed_index(self) -> int:
        return self.committed

    def is_read_quorum(self, replicas: tuple[str, ...]) -> bool:
        return len(replicas) >= self.majority

    # --- follower: replaying the local log (section 4.1) ------------------------------------------

    def replay(self) -> None:
        """Execute what the leader has written next door, as far as it says that it is chosen.

        An entry counts if the leader who says so has written it: a leader writes one value into a
        slot, and knows what is chosen there. An older entry may be for a value that lost; the
        leader replaces it before it says anything about it (leader.py).
        """
        if self.phase == LEADING:
            return
        commit: Commit = decode_cell(self.peek(self.memory, COMMITTED), Commit, Commit())
        best = commit.proposal, commit.committed
        found: list[Entry] = []
        slot = self.committed + 1
        while True:
            entry = decode_cell(self.peek(self.memory, self.slot_cell(slot)), Entry, NO_ENTRY)
            if entry.slot != slot:
                break
            found.append(entry)
            best = max(best, (entry.proposal, entry.committed))
            slot += 1
        for entry in found:
            if entry.proposal != best[0] or entry.slot > best[1]:
                break
            self.execute_slot(entry.value)
        self.publish()

    def publish(self) -> None:
        """Say in the memory next door what is executed, so that the leader may use cells again."""
        head = Head(self.committed, self.floor)
        if head != self.published:
            self.published = head
            self.write_local(HEAD, encode(head))

    # --- leader: late followers and log recycling (sections 4.2 and 5.3) --------------------------

    def poll_followers(self) -> None:
        """In passing: say what is chosen, if nothing else does, and see who has executed what."""
        if self.phase != LEADING:
            return
        if self.announced < self.committed:
            self.announced = self.committed
            write = WriteCell(UNANSWERED, COMMITTED, encode(Commit(self.proposal, self.committed)))
            self.broadcast(tuple([self.memories[r] for r in self.followers]), write)
        lagging = self.claimed - self.followers
        if self.next_slot > self.free_to - self.params.log_slots // 2:
            lagging = self.claimed
        self.broadcast(
            tuple([self.memories[r] for r in lagging]), ReadCells(PROGRESS, (PROPOSAL, HEAD))
        )

    @on(Timer("tend"))
    def on_tend_timer(self) -> None:
        """Who has not answered is no follower any more; who is none is asked to be one."""
        full = self.next_slot > self.free_to
        for replica in self.followers:
            late = full and self.heads[replica].executed + self.params.log_slots < self.next_slot
            if replica not in self.responsive or late:
                self.drop_follower(replica)
        if self.phase != LEADING:
            return
        few = len(self.followers) + 1 < self.majority
        if few and self.lacked_majority:
            self.step_down("alone")
            return
        self.failures = 0
        self.lacked_majority, self.responsive, self.offered = few, Set(), Set()
        self.recycle_cells()
        others = [r for r in self.config.members if r != self.id and r not in self.claimed]
        if others:
            self.request_permission(tuple(others))
        self.begin_round()
        self.set_timer("tend", seconds(self.params.silence_s))

    def handle_follower_progress(self, replica: str, m: CellValues) -> None:
        """A follower's number and head: of one that is to be confirmed, or to be caught up."""
        if len(m.values) != 2 or replica not in self.granted:
            return
        proposal, head = m.values
        self.heads = self.heads.put(replica, decode_cell(head, Head, Head()))
        if m.op == PROGRESS:
            if replica in self.claimed and replica not in self.followers:
                self.update_follower(replica)
            self.recycle_cells()
        elif m.op == self.granted[replica]:
            self.confirm(replica, decode_cell(proposal, Proposal, NO_PROPOSAL))

    def confirm(self, replica: str, proposal: Proposal) -> None:
        """The prepare phase with one more follower. A higher number there means that somebody has
        read its slots since this attempt began, and may have found less than there will be."""
        if proposal > self.proposal:
            self.step_down("outnumbered")
        else:
            self.confirming = self.confirming.add(replica)
            self.claim(replica)

    def update_follower(self, replica: str) -> None:
        """Give a confirmed follower what it lacks, from the log or by a snapshot (section 4.2)."""
        head = self.heads[replica]
        if head.executed < self.log.base.index:
            if replica not in self.offered:
                self.offered = self.offered.add(replica)
                self.offer_snapshot(replica)
            return
        memory = self.memories[replica]
        for slot, value in enumerate(self.log.since(head.executed), head.executed + 1):
            entry = Entry(slot, self.proposal, self.committed, value)
            self.send(memory, WriteCell(UNANSWERED, self.slot_cell(slot), encode(entry)))
        for slot, proposed in self.proposals.items():
            entry = Entry(slot, self.proposal, self.committed, proposed.value)
            self.send(memory, WriteCell(slot, self.slot_cell(slot), encode(entry)))
        self.followers = self.followers.add(replica)

    def recycle_cells(self) -> None:
        """Cells are used again when all followers have executed what they held."""
        executed = [self.heads[replica].executed for replica in self.followers]
        self.free_to = min([self.committed, *executed]) + self.params.log_slots
        if self.phase == LEADING:
            self.propose_adopted()
            self.flush()

    def drop_follower(self, replica: str) -> None:
        """Who leads can do without it, while there is a majority. The prepare phase cannot, though
        this one may have answered all that it was asked (prepare.py)."""
        preparing = self.phase != LEADING and replica in self.claimed
        self.forget_permission(replica)
        if preparing or self.is_ineligible():
            self.step_down("connection lost")

    def forget_permission(self, replica: str) -> None:
        self.requested = self.requested.discard(replica)
        self.granted = self.granted.discard(replica)
        self.claimed = self.claimed.discard(replica)
        self.confirming = self.confirming.discard(replica)
        self.followers = self.followers.discard(replica)

    def regain_follower(self, replica: str) -> None:
        if self.phase != FOLLOWING:
            self.request_permission((replica,))

    # --- failure detection (section 5.1) ----------------------------------------------------------

    @on(Timer("look"))
    def on_poll_timer(self) -> None:
        self.replay()
        self.is_busy, self.last_poll_commit = (
            self.committed != self.last_poll_commit,
            self.committed,
        )
        watched = self.watched()
        if self.pushes:
            self.push_heartbeat()
            for replica in watched:
                self.update_score(
                    replica, decode_cell(self.peek(self.memory, beat_cell(replica)), int, 0)
                )
        else:
            for replica in watched:
                if replica in self.polling or replica in self.disconnected:
                    self.update_score(replica, self.counters.get(replica, 0))
                else:
                    self.polling = self.polling.add(replica)
                    self.send(self.memories[replica], ReadCell(0, HEART))
        self.schedule_poll()
        self.campaign_if_first()
        self.poll_followers()

    def watched(self) -> tuple[str, ...]:
        """Those who would lead before this replica, up to the first that is alive."""
        found: list[str] = []
        for replica in self.config.members:
            if replica == self.id:
                break
            found.append(replica)
            if replica not in self.dead:
                break
        return tuple(found)

    @on(CellValue)
    def handle_cell_value(self, source: str, m: CellValue) -> None:
        replica = self.owners.get(source, "")
        if replica in self.polling:
            self.polling = self.polling.discard(replica)
            self.update_score(replica, decode_cell(m.value, int, 0))
            self.schedule_poll()
            self.campaign_if_first()

    def update_score(self, replica: str, counter: int) -> None:
        """A look at a counter is over."""
        moved = counter != self.counters.get(replica, 0)
        self.counters = self.counters.put(replica, counter)
        score = self.scores.get(replica, SCORE_MAX) + (1 if moved else -1)
        score = min(max(score, 0), SCORE_MAX)
        self.scores = self.scores.put(replica, score)
        if replica in self.dead and score > SCORE_RECOVERED:
            self.dead = self.dead.discard(replica)
            self.observe("alive", replica)
        elif replica not in self.dead and score < SCORE_FAILED:
            self.dead = self.dead.add(replica)
            self.observe("dead", replica)

    def schedule_poll(self) -> None:
        """The next look: soon if somebody's fate is open; late while an answer is on its way, for
        on a connection that works it will come."""
        suspect_s, busy_s, idle_s = self.params.look_s
        if self.polling:
            interval_s = self.params.silence_s
        elif any(self.is_suspect(replica) for replica in self.watched()):
            interval_s = suspect_s
        else:
            interval_s = busy_s if self.is_busy else idle_s
        self.set_timer("look", seconds(interval_s))

    def is_suspect(self, replica: str) -> bool:
        if replica in self.disconnected:
            return replica not in self.dead
        return not self.pushes and 0 < self.scores.get(replica, SCORE_MAX) < SCORE_MAX

    def push_heartbeat(self) -> None:
        """Where leaders write their counters: so does whoever leads, or is about to."""
        if not self.is_ineligible() and all(replica in self.dead for replica in self.watched()):
            self.heartbeat += 1
            message = WriteCell(UNANSWERED, beat_cell(self.id), encode(self.heartbeat))
            others = (m for r, m in self.memories.items() if r != self.id)
            self.broadcast(tuple(others), message)

    def is_ineligible(self) -> bool:
        reached = len(self.config.members) - len(self.disconnected)
        return self.recovering or self.backing_off or reached < self.majority

    @on(LinkDown)
    def on_link_down(self, peer: str) -> None:
        replica = self.owners.get(peer, "")
        if replica:
            self.disconnected = self.disconnected.add(replica)
            self.polling = self.polling.discard(replica)
            if replica in self.watched():
                self.schedule_poll()
            self.drop_follower(replica)

    @on(LinkUp)
    def on_link_up(self, peer: str) -> None:
        replica = self.owners.get(peer, "")
        if replica in self.disconnected:
            self.disconnected = self.disconnected.discard(replica)
            self.regain_follower(replica)

    # --- candidate: acquiring permissions (section 4.1) -------------------------------------------

    def campaign_if_first(self) -> None:
        """Whoever finds nobody alive before it begins to lead."""
        first = all(replica in self.dead for replica in self.watched())
        if first and self.phase == FOLLOWING and not self.is_ineligible():
            self.campaign()

    def campaign(self) -> None:
        self.phase, self.leader = ASKING, ""
        self.requested, self.granted, self.claimed = Map(), Map(), Set()
        self.observe("campaign", self.number + 1)
        self.request_permission(self.config.members)
        self.set_timer("attempt", seconds(self.params.silence_s))

    def request_permission(self, replicas: tuple[str, ...]) -> None:
        """Who is asked counts for nothing until it has answered this request (permissions.py)."""
        self.number += 1
        for replica in replicas:
            self.forget_permission(replica)
            self.requested = self.requested.put(replica, self.number)
        request = WriteCell(UNANSWERED, ask_cell(self.id), encode(self.number))
        self.broadcast(tuple([self.memories[r] for r in replicas]), request)

    @on(Granted, paper="section 4.1, listing 2")
    def handle_granted(self, source: str, m: Granted) -> None:
        if self.phase == FOLLOWING or self.requested.get(source) != m.number:
            return
        self.requested = self.requested.discard(source)
        self.granted = self.granted.put(source, m.number)
        if self.phase == ASKING:
            if self.id in self.granted and len(self.granted) >= self.majority:
                self.read_proposals()
        elif self.phase == LEADING:
            self.read_header(source)

    # --- granting permissions (section 5.2) -------------------------------------------------------

    @on(Stirred)
    def handle_stirred(self, source: str, m: Stirred) -> None:
        if source != self.memory:
            return
        if not self.is_ineligible():
            self.heartbeat += 1
        self.write_local(HEART, encode(self.heartbeat))
        self.grant_next()

    def grant_next(self) -> None:
        """The request of the lowest id first (section 5.2)."""
        if self.switching != NO_REQUEST:
            return
        for replica in self.config.members:
            number = decode_cell(self.peek(self.memory, ask_cell(replica)), int, 0)
            if number > self.served.get(replica, 0) and self.may_grant(replica, number):
                self.begin_switch(replica, number)
                return

    def begin_switch(self, replica: str, number: int) -> None:
        """One change revokes a permission and one grants it; each takes `permission_s`."""
        self.switching = replica, number
        self.served = self.served.put(replica, number)
        if replica != self.id and self.phase != FOLLOWING:
            self.step_down("replaced")
        changes = 0 if replica == self.writer else 2
        if changes and self.params.permission_s:
            self.set_timer("permission", changes * seconds(self.params.permission_s))
        else:
            self.switch_permission()

    @on(Timer("permission"))
    def switch_permission(self) -> None:
        replica, number = self.switching
        self.publish()  # it will be read
        self.permit(number, replica)
        self.writer = replica
        self.leader = replica if replica != self.id else ""

    def permit(self, number: int, replica: str) -> None:
        """One writer at a time (mutant: two)."""
        self.send(self.memory, Permit(number, (replica,)))

    @on(Permitted)
    def handle_permitted(self, source: str, m: Permitted) -> None:
        """Only now: before, the one who had the permission could still write."""
        replica, number = self.switching
        if source == self.memory and m.op == number:
            self.switching = NO_REQUEST
            self.send(replica, Granted(number))
            self.grant_next()

    # --- candidate: the prepare phase (sections 4.1 and 4.2) --------------------------------------

    def read_proposals(self) -> None:
        """Not before all of them have given their permission: recovery.py relies on it."""
        self.phase = READING
        self.highest, self.heads = 0, Map()
        self.pending = self.claimed = Set(self.granted.keys())
        self.observe("permitted by", *self.pending)
        for replica in self.pending:
            self.read_header(replica)

    def read_header(self, replica: str) -> None:
        addresses = PROPOSAL, HEAD
        self.send(self.memories[replica], ReadCells(self.granted[replica], addresses))

    @on(CellValues)
    def handle_cell_values(self, source: str, m: CellValues) -> None:
        replica = self.owners.get(source, "")
        if self.phase == LEADING:
            self.handle_follower_progress(replica, m)
        elif self.phase == ADOPTING and replica in self.pending:
            self.adopt(replica, m)
        elif (
            self.phase == READING
            and replica in self.pending
            and m.op == self.granted.get(replica)
            and len(m.values) == 2
        ):
            self.handle_header(replica, m)

    def handle_header(self, replica: str, m: CellValues) -> None:
        proposal, head = m.values
        self.highest = max(self.highest, decode_cell(proposal, Proposal, NO_PROPOSAL)[0])
        self.heads = self.heads.put(replica, decode_cell(head, Head, Head()))
        self.pending = self.pending.discard(replica)
        if self.pending:
            return
        for other, known in self.heads.items():
            if known.floor > self.committed:
                self.catch_up_with(other)
                return
        self.phase, self.proposal = CLAIMING, (self.highest + 1, self.id)
        self.pending = self.claimed
        for other in self.pending:
            self.claim(other)

    def catch_up_with(self, replica: str) -> None:
        """It has executed slots that nobody's memory may still hold."""
        self.step_down("behind")
        self.fetch_snapshot(replica)

    def claim(self, replica: str) -> None:
        message = WriteCell(CLAIM, PROPOSAL, encode(self.proposal))
        self.send(self.memories[replica], message)

    def handle_claim_result(self, replica: str, done: bool) -> None:
        if not done:
            self.step_down("refused")
            return
        self.pending = self.pending.discard(replica)
        if not self.pending:
            self.start_adopting()

    def start_adopting(self) -> None:
        self.phase, self.adopted = ADOPTING, Map()
        self.last_adopted = self.committed
        self.read_slots(self.committed + 1)

    def read_slots(self, first: int) -> None:
        """The next `pipeline_max` slots of all confirmed followers."""
        self.next_slot = first + self.params.pipeline_max
        self.pending = self.claimed
        self.next_read = Map([(replica, first) for replica in self.pending])
        for replica in self.pending:
            self.read_slots_of(replica)

    def read_slots_of(self, replica: str) -> None:
        slots = range(self.next_read[replica], self.next_slot)
        cells = tuple([self.slot_cell(slot) for slot in slots])
        self.send(self.memories[replica], ReadCells(slots[0], cells))

    def adopt(self, replica: str, m: CellValues) -> None:
        """The value with the highest number is proposed again."""
        first = self.next_read[replica]
        if m.op != first or not 0 < len(m.values) <= self.next_slot - first:
            return
        for slot, value in enumerate(m.values, first):
            entry: Entry = decode_cell(value, Entry, NO_ENTRY)
            if entry.slot > slot:  # the cell has been used again
                self.catch_up_with(replica)
                return
            if entry.slot == slot:
                known = self.adopted.get(slot, NO_ENTRY)
                self.adopted = self.adopted.put(slot, self.highest_entry(known, entry))
                self.last_adopted = max(self.last_adopted, slot)
        first += len(m.values)
        self.next_read = self.next_read.put(replica, first)
        if first < self.next_slot:
            self.read_slots_of(replica)
            return
        self.pending = self.pending.discard(replica)
        if not self.pending:
            if self.last_adopted >= self.next_slot - self.params.pipeline_max:
                self.read_slots(self.next_slot)
            else:
                self.become_leader()

    def highest_entry(self, known: Entry, found: Entry) -> Entry:
        """The entry of the highest proposal binds a leader, and nothing else does."""
        return found if found.proposal > known.proposal else known

    def become_leader(self) -> None:
        self.phase, self.leader = LEADING, self.id
        self.lacked_majority = False
        self.cancel_timer("attempt")
        self.observe("leader", self.proposal)
        self.next_slot, self.proposals = self.committed + 1, Map()
        self.announced = 0
        confirmed = self.claimed.discard(self.id)
        self.followers = self.responsive = self.offered = self.confirming = Set()
        for replica in confirmed:
            self.update_follower(replica)
        for replica in self.granted:
            if replica not in self.claimed:  # it came late
                self.read_header(replica)
        self.claimed = self.responsive = confirmed
        self.renew_reads()
        self.set_timer("tend", seconds(self.params.silence_s))
        self.recycle_cells()

    def propose_adopted(self) -> None:
        """Finish what earlier leaders may have chosen; fill the gaps with no-ops."""
        while self.next_slot <= self.last_adopted and self.may_propose():
            self.propose((), self.adopted.get(self.next_slot, NO_ENTRY).value)
        if self.next_slot > self.last_adopted:
            self.adopted = Map()

    # --- stepping down ----------------------------------------------------------------------------

    @on(Timer("attempt"))
    def on_attempt_timeout(self) -> None:
        self.step_down("no majority")

    def step_down(self, reason: str) -> None:
        """What was under way may or may not be chosen: clients ask again."""
        self.returning = Map()
        if self.phase == FOLLOWING:
            return
        self.observe("gave_up", reason)
        self.phase = FOLLOWING
        if self.leader == self.id:
            self.leader = ""
        self.cancel_timer("attempt")
        self.cancel_timer("tend")
        for proposed in self.proposals.values():
            for client, command in zip(proposed.clients, proposed.value, strict=False):
                self.send(client, NotLeader(command.session, command.seq, self.leader))
        self.proposals, self.pending = Map(), Set()
        # Who has not given its permission yet need not take it from others any more.
        silent = tuple([m for r, m in self.memories.items() if r not in self.granted])
        self.broadcast(silent, WriteCell(UNANSWERED, ask_cell(self.id), encode(0)))
        self.redirect_queued()
        self.reject_reads()
        self.back_off()

    def back_off(self) -> None:
        """After a failed attempt, longer each time: somebody else may be better placed."""
        self.failures = min(self.failures + 1, FAILURES_MAX)
        self.backing_off = True
        least = self.params.look_s[1] * 2 ** (self.failures - 1)
        self.set_timer("rest", self.jitter(least, 2 * least))

    @on(Timer("rest"))
    def on_back_off_timeout(self) -> None:
        self.backing_off = False
        self.campaign_if_first()

    # --- recovery ---------------------------------------------------------------------------------

    def mark_state_lost(self, incarnation: int) -> None:
        super().mark_state_lost(incarnation)
        self.observe("recovering", self.born)
        self.set_timer("rejoin", seconds(self.params.look_s[0]))  # connections come first

    def send_rejoin(self) -> float:
        self.broadcast(tuple(r for r in self.config.members if r != self.id), Rejoin(self.born))
        return self.params.retry_s

    @on(Rejoin)
    def handle_rejoin(self, source: str, m: Rejoin) -> None:
        if self.phase != LEADING or source not in self.memories:
            return
        born, round = self.returning.get(source, (0, 0))
        if born != m.born:
            self.drop_follower(source)
            if self.phase == LEADING:
                self.returning = self.returning.put(source, (m.born, self.round + 1))
                self.begin_round()
        elif round <= self.confirmed and source not in self.granted:
            self.send_welcome(source, born)  # it was busy, or has been lost since

    def serve_reads(self) -> None:
        super().serve_reads()
        for replica, (born, round) in self.returning.items():
            known = replica in self.requested or replica in self.granted
            if round <= self.confirmed and not known:
                self.send_welcome(replica, born)

    def send_welcome(self, replica: str, born: int) -> None:
        if self.committed >= self.last_adopted:
            self.request_permission((replica,))
            last = self.next_slot - 1
            self.send(replica, Welcome(born, self.proposal, last, self.number))

    @on(Welcome)
    def handle_welcome(self, source: str, m: Welcome) -> None:
        if source not in self.memories or not self.recovering or m.born != self.born:
            return
        if m.proposal >= self.welcome.proposal:
            self.welcome = m
            self.grant_next()
            self.try_finish_recovery()

    def may_grant(self, replica: str, number: int) -> bool:
        welcomed = self.welcome.proposal[1], self.welcome.number
        return not self.recovering or (replica, number) == welcomed

    def try_finish_recovery(self) -> None:
        proposal, slot = self.welcome.proposal, self.welcome.slot
        if self.recovering and proposal > NO_PROPOSAL and self.committed >= slot:
            self.recovering = False  # as in `finish_rejoin`, but publishing before the report
            self.cancel_timer("rejoin")
            self.publish()
            self.observe("recovered", self.born)
            self.grant_next()

    # --- snapshots (concur.parts.transfer) --------------------------------------------------------

    def save_snapshot(self, snapshot: Snapshot) -> None:
        """Memory is all there is, so a snapshot is as safe at once as it will ever be."""
        self.snapshot_is_durable(snapshot.index)

    def executed_mark(self) -> Mark | None:
        return self.committed, ""

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return self.phase != LEADING and mark[0] > self.committed

    def take_over(self, snapshot: Snapshot) -> None:
        self.committed = self.floor = snapshot.mark[0]
        self.log = Log((), Base(self.committed, snapshot.mark))
        self.replay()
        self.try_finish_recovery()

    def cut_log(self, snapshot: Snapshot) -> None:
        """Keep some of what the snapshot covers, for those that lag a little."""
        last = min(snapshot.mark[0], self.committed)
        covered = (self.log[slot] for slot in range(last, self.log.base.index, -1))
        upto = last - self.entries_to_keep(self.params.lag_max, covered)
        if upto > self.log.base.index:
            self.log = self.log.compact(upto, (upto, ""))
            self.observe("log_cut", upto)

    # --- invariants -------------------------------------------------------------------------------

    @invariant
    def the_log_ends_with_what_is_executed(self) -> bool:
        return self.log.last_index == self.committed

    @invariant
    def logs_stay_under_their_limit(self) -> bool:
        return len(self.log) <= self.params.snapshot_every + self.params.lag_max

    @invariant
    def a_replica_without_a_memory_does_not_lead(self) -> bool:
        return not self.recovering or self.phase == FOLLOWING
