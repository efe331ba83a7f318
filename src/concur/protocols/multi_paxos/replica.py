"""The replica."""

from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

from concur.effects import Snapshot, Start, Timer
from concur.logs import Mark
from concur.messages import Command
from concur.node import durable, invariant, on, seconds
from concur.parts.client import NotLeader
from concur.parts.execution import SlicedExecution
from concur.parts.incarnations import Incarnations
from concur.parts.leader_liveness import LeaderLiveness
from concur.parts.rejoin import UNBORN, Rejoining
from concur.protocols.multi_paxos.messages import (
    NO_BALLOT,
    Accept,
    Accepted,
    Ballot,
    Heartbeat,
    HeartbeatAck,
    Learn,
    LearnRequest,
    Nack,
    Prepare,
    Promise,
    Rejoin,
    Value,
    Vote,
    Welcome,
)
from concur.quorums import QuorumSystem
from concur.values import Map, Set

if TYPE_CHECKING:
    from concur.protocols.multi_paxos import MultiPaxos  # noqa: F401 - named in quotes

FOLLOWING, CAMPAIGNING, LEADING = "following", "campaigning", "leading"

MESSAGE_COMMANDS_MAX = 1024
"""Commands (and slots) in one Promise or Learn; the rest is asked for."""

MESSAGE_BYTES_MAX = 1 << 20
"""Bytes of commands after which one of them ends."""

INHERITED_MAX = 256
"""Slots of earlier ballots under way at a time. After a blackout these are all since the last
snapshot, which a short pipeline would take long to choose again."""

RESEND_MAX = 64
"""Slots that are sent again at a time."""

BACK_OFF_MAX = 4
"""How many times longer than usual a candidate waits that fails again and again."""


class Promised(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How far an acceptor's promise has come in: the next part is to start at `next`."""

    born: int
    next: int
    done: bool


class Proposal(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A slot under way: what is proposed, for whom, and who voted for it."""

    value: Value
    clients: tuple[str, ...]
    acks: tuple[str, ...]
    chosen: bool


class Replica(
    SlicedExecution["MultiPaxos"],
    LeaderLiveness["MultiPaxos"],
    Rejoining["MultiPaxos"],
    Incarnations["MultiPaxos"],
):
    """A replica."""

    # Must survive a crash: whoever counted a promise or a vote relies on it for ever.
    promised: Ballot = durable(NO_BALLOT)
    votes: Map[int, Vote] = durable(Map())
    recovering: bool = durable(False)  # lost its disk, and casts no vote: recovery.py
    born: int = durable(UNBORN)
    reborn: Map[str, int] = durable(Map())

    # May be forgotten.
    phase: str = FOLLOWING
    following: Ballot = NO_BALLOT  # the highest ballot of which a leader was heard
    compacted: int = 0  # votes up to this slot may be gone
    top_vote: int = 0  # the highest slot with a vote

    known_chosen: int = 0  # slots up to it are chosen, though maybe not executed here yet
    campaigns: int = 0  # elections lost since a leader was last heard
    catching_up: bool = False

    ballot: Ballot = NO_BALLOT
    highest_seen: Ballot = NO_BALLOT  # the highest ballot heard of, so that the next one is higher
    prepare_from: int = 0
    prepare_reborn: Map[str, int] = Map()  # rebirths known to all who promised this ballot
    promises: Map[str, Promised] = Map()
    inherited: Map[int, Vote] = Map()
    last_inherited: int = 0  # the last slot that phase 1 found a vote in

    next_slot: int = 1
    proposals: Map[int, Proposal] = Map()
    resend_mark: int = 0

    responded: Set[str] = Set()
    responded_before: Set[str] = Set()

    welcome: Ballot = NO_BALLOT  # where a recovering replica may vote again,
    welcome_slot: int = 0  # once it has executed up to here

    # --- start ------------------------------------------------------------------------------------

    @on(Start)
    def start(self, event: Start) -> None:
        self.load_saved(event.snapshot)
        if event.snapshot is not None:
            self.committed = self.compacted = self.known_chosen = event.snapshot.mark[0]
            # Nobody is shown these any more, so they must not fill a log at its limit.
            self.votes = self.votes.without([s for s in self.votes if s <= self.compacted])
        self.top_vote = self.votes.keys()[-1] if len(self.votes) else 0
        self.highest_seen = self.promised
        self.load_incarnation(event)
        if self.recovering:
            self.observe("recovering", self.born)
            self.request_rejoin()
        elif event.kind == "new" and self.id == self.config.members[0]:
            self.set_timer("election", 0)  # somebody has to be the first
        else:
            self.reset_election_timer()

    @cached_property
    def quorums(self) -> QuorumSystem:
        return self.params.quorums(self.config.members)

    @cached_property
    def others(self) -> tuple[str, ...]:
        return tuple(m for m in self.config.members if m != self.id)

    # --- roles ------------------------------------------------------------------------------------

    def reset_election_timer(self) -> None:
        """(Re)start the election timer, longer after failures, so that duels end (PMS 2.4)."""
        if self.recovering:
            return
        low_s, high_s = self.params.election_timeout_s
        factor = 1 + self.campaigns if self.campaigns < BACK_OFF_MAX else BACK_OFF_MAX
        self.set_timer("election", self.jitter(low_s * factor, high_s * factor))

    @on(Timer("election"), paper="PMS 2.2 1(a)")
    def become_candidate(self) -> None:
        """No leader was heard for a while, or the last attempt failed."""
        if self.recovering:
            return
        if self.phase == LEADING:
            self.stop_leading()
        self.campaigns += 1
        self.phase, self.leader = CAMPAIGNING, ""
        self.ballot = self.next_ballot()
        self.prepare_from = self.commit_index + 1
        self.prepare_reborn = self.reborn
        self.promises, self.inherited = Map(), Map()
        self.observe("campaign", self.ballot)
        prepare = Prepare(self.ballot, self.prepare_from, self.prepare_reborn)
        self.broadcast(self.others, prepare)
        self.set_timer("prepare", seconds(self.params.resend_s))
        self.reset_election_timer()
        self.send(self.id, prepare)

    def next_ballot(self) -> Ballot:
        """A ballot never used before: the self-promise made in the step that first says it is
        durable before it leaves, so that a restart begins above it (mutant P7)."""
        return max(self.promised, self.highest_seen)[0] + 1, self.id

    def become_leader(self) -> None:
        self.phase, self.leader, self.following = LEADING, self.id, self.ballot
        self.campaigns = 0
        self.cancel_timer("election")
        self.cancel_timer("prepare")
        self.observe("leader", self.ballot)
        slots = self.inherited.keys()
        self.last_inherited = max(slots[-1] if slots else 0, self.commit_index)
        self.next_slot = self.commit_index + 1
        self.proposals = Map()
        self.resend_mark = 0
        self.renew_reads()
        self.set_timer("resend", seconds(self.params.resend_s))
        self.begin_quorum_period()
        # The acceptors that promised are alive.
        self.responded = self.responded_before = Set(self.promisers())
        self.tick_heartbeat()
        self.propose_inherited()

    def follow_leader(self, ballot: Ballot) -> None:
        """The proposer of `ballot` leads, as far as anybody here knows."""
        if ballot > self.following:
            self.following = ballot
            self.leader = ballot[1]
            self.campaigns = 0
            self.note_ballot(ballot)

    @on(Nack)
    def handle_nack(self, source: str, m: Nack) -> None:
        if source in self.config.members:
            self.note_ballot(m.ballot)

    def note_ballot(self, ballot: Ballot) -> None:
        """Somebody uses `ballot`: leave the field to it if it is higher than ours."""
        if ballot > self.highest_seen:
            self.highest_seen = ballot
        if ballot > self.ballot and self.phase != FOLLOWING:
            self.become_follower()
        elif self.phase == FOLLOWING:
            self.reset_election_timer()

    def become_follower(self) -> None:
        """Follow whoever leads. What was under way may or may not be chosen: clients ask again."""
        if self.phase == LEADING:
            self.observe("stepped_down", self.ballot)
            self.stop_leading()
        self.phase = FOLLOWING
        self.promises, self.inherited, self.prepare_from = Map(), Map(), 0
        self.leader = self.following[1] if self.following > self.ballot else ""
        self.cancel_timer("prepare")
        self.redirect_queued()
        self.reject_reads()
        self.reset_election_timer()

    def stop_leading(self) -> None:
        for name in ("heartbeat", "resend", "quorum"):
            self.cancel_timer(name)
        for proposal in self.proposals.values():
            for client, command in zip(proposal.clients, proposal.value, strict=False):
                self.send(client, NotLeader(command.session, command.seq, ""))
        self.proposals, self.in_flight_bytes = Map(), 0
        # Nothing is left of how it led: equal situations are equal states.
        self.last_inherited, self.next_slot, self.responded, self.responded_before = (
            0,
            1,
            Set(),
            Set(),
        )

    def leads(self) -> bool:
        return self.phase == LEADING

    # --- phase 1: prepare and promise -------------------------------------------------------------

    @on(Timer("prepare"))
    def on_prepare_timeout(self) -> None:
        """Ask those who have not promised, from where their answers stopped."""
        if self.phase != CAMPAIGNING:
            return
        for acceptor in self.others:
            self.send_prepare(acceptor)
        self.set_timer("prepare", seconds(self.params.resend_s))

    def send_prepare(self, acceptor: str) -> None:
        progress = self.promises.get(acceptor)
        if progress is None or not progress.done:
            first = self.prepare_from if progress is None else progress.next
            self.send(acceptor, Prepare(self.ballot, first, self.prepare_reborn))

    @on(Prepare, paper="PMS 2.2 1(b); 3, for all slots at once")
    def handle_prepare(self, source: str, m: Prepare) -> None:
        if self.recovering or source not in self.config.members:
            return
        if m.ballot < self.promised:
            self.send(source, Nack(self.promised))
            return
        self.promised = m.ballot
        self.merge_crash_vector(m.reborn)
        self.note_ballot(m.ballot)
        # In parts, if there is much. The votes below m.ballot cannot change between two parts, for
        # the promise is given before the first: parts add up to one honest answer.
        slot, commands, size_bytes = max(m.slot, self.compacted + 1), 0, 0
        found = []
        while (
            slot <= self.top_vote
            and commands < MESSAGE_COMMANDS_MAX
            and size_bytes < MESSAGE_BYTES_MAX
        ):
            vote = self.votes.get(slot)
            if vote is not None:
                found.append((slot, vote))
                commands += 1 + len(vote.value)
                size_bytes += sum([command.weight for command in vote.value])
            slot += 1
        rest = slot if slot <= self.top_vote else 0
        self.send(
            source,
            Promise(
                m.ballot, m.slot, tuple(found), rest, self.compacted, self.born, self.reborn
            ),
        )  # fmt: skip

    @on(Promise, paper="PMS 2.2 2(a)")
    def handle_promise(self, source: str, m: Promise) -> None:
        if source not in self.config.members:
            return
        self.note_incarnation(source, m.born, m.reborn)
        if m.ballot != self.ballot or self.phase == FOLLOWING:
            return
        if any(born > m.reborn.get(replica, 0) for replica, born in self.prepare_reborn.items()):
            return  # given to the memory that this replica lost, which used this ballot too
        if self.phase == LEADING:  # too late to elect, but good to know: recovery.py
            self.promises = self.promises.put(source, Promised(m.born, 0, True))
            return
        progress = self.promises.get(source)
        if progress is None or progress.born < m.born:
            progress = Promised(m.born, self.prepare_from, False)
        if progress.done or m.slot != progress.next or m.born < progress.born:
            return  # doubled, late, or of an earlier campaign
        if m.compacted >= m.slot:
            # Chosen slots that we lack and that nobody may remember as votes: catch up first.
            self.become_follower()
            self.fetch_snapshot(source)
            return
        for slot, vote in m.votes:
            known = self.inherited.get(slot)
            vote = vote if known is None else self.highest_vote(known, vote)
            self.inherited = self.inherited.put(slot, vote)
        self.promises = self.promises.put(source, Promised(m.born, m.next, m.next == 0))
        if m.next:
            self.send_prepare(source)
        elif self.is_phase1_quorum(self.promisers()):
            self.become_leader()

    def highest_vote(self, known: Vote, found: Vote) -> Vote:
        """The vote of the highest ballot binds a proposer, and nothing else does (mutant P2)."""
        if known.chosen or found.chosen:
            return known if known.chosen else found
        return found if found.ballot > known.ballot else known

    def promisers(self) -> tuple[str, ...]:
        """Those whose promise counts: whole, and not of a memory since lost (recovery.py)."""
        return tuple(
            acceptor
            for acceptor, progress in self.promises.items()
            if progress.done and progress.born >= self.reborn.get(acceptor, 0)
        )

    def is_phase1_quorum(self, acceptors: tuple[str, ...]) -> bool:
        """Whether these have elected: a phase-1 quorum meets every phase-2 quorum (mutant P3)."""
        return self.quorums.is_phase1(acceptors)

    # --- phase 2: accept and accepted -------------------------------------------------------------

    def has_room(self) -> bool:
        return self.next_slot > self.last_inherited and self.may_propose(self.params.pipeline_max)

    def may_propose(self, window: int) -> bool:
        return (
            self.phase == LEADING
            and self.next_slot - self.committed <= window
            # What it has voted for already, and inherits, takes no more room.
            and (len(self.votes) < self.params.log_entries_max or self.next_slot in self.votes)
        )

    def is_under_way(self, command: Command) -> bool:
        return any(p.clients and command in p.value for p in self.proposals.values())

    def propose_inherited(self) -> None:
        """Finish what earlier ballots may have chosen; fill the gaps with no-ops (PMS 3)."""
        while self.next_slot <= self.last_inherited and self.may_propose(INHERITED_MAX):
            vote = self.inherited.get(self.next_slot)
            self.propose((), vote.value if vote is not None else ())
        if self.next_slot > self.last_inherited:
            self.inherited = Map()

    def propose(self, clients: tuple[str, ...], batch: Value) -> None:
        """PMS 2.2 2(a). The leader votes too; it has promised nothing above its own ballot.

        The others are asked first, and write their votes while this one is written. A leader that
        crashes in between has proposed and not voted, as any proposer may. It proposes nothing else
        in this ballot, which it had promised on disk before it asked anybody for a promise.
        """
        slot = self.next_slot
        self.next_slot = slot + 1
        self.broadcast(self.others, Accept(self.ballot, slot, batch, self.committed))
        self.release()
        self.record_vote(self.ballot, slot, batch)
        alone = self.quorums.phase2_size == 1
        self.proposals = self.proposals.put(slot, Proposal(batch, clients, (self.id,), alone))
        if alone:
            self.advance_commit()

    @on(Accept, paper="PMS 2.2 2(b)")
    def handle_accept(self, source: str, m: Accept) -> None:
        if source not in self.config.members:
            return
        if m.slot - m.committed > self.params.log_entries_max + self.params.pipeline_max:
            return  # no leader works so far ahead, and the next one would have to fill the gap
        if self.recovering:
            self.follow_leader(m.ballot)
        elif m.ballot < self.promised:
            self.send(source, Nack(self.promised))
            return
        else:
            if m.ballot != self.following:
                self.follow_leader(m.ballot)
            self.raise_promise(m.ballot)
            if not self.record_vote(m.ballot, m.slot, m.value):
                return
            self.send(source, Accepted(m.ballot, m.slot))
        if m.committed > self.committed:
            self.learn_commit_index(m.ballot, m.committed)

    def raise_promise(self, ballot: Ballot) -> None:
        """Voting in a ballot promises it: else a lower one could still be voted for afterwards,
        behind the back of a proposer that saw this vote (mutant P1)."""
        if ballot != self.promised:
            self.promised = ballot

    def record_vote(self, ballot: Ballot, slot: int, value: Value) -> bool:
        """Remember a vote; False if there is no room for it."""
        known = self.votes.get(slot)
        if slot <= self.committed or (known is not None and known.chosen):
            # What was chosen there is known: every later proposer is shown it, or told that the
            # slot is behind us, which is as good as a vote for it. It must stay. Who only learned
            # it has promised nothing, so this may be a late proposal of an older ballot that lost.
            # A vote for that chooses nothing: those who elected the ballot of what was chosen had
            # not voted for it, or it would have been proposed again, and refuse to now.
            return True
        votes = self.votes
        if len(votes) >= self.params.log_entries_max and slot not in votes:
            self.observe("log_full")
            return False
        self.votes = votes.put(slot, Vote(ballot, value))
        if slot > self.top_vote:
            self.top_vote = slot
        return True

    @on(Accepted, paper="PMS 2.3")
    def handle_accepted(self, source: str, m: Accepted) -> None:
        if m.ballot != self.ballot or self.phase != LEADING:
            return
        proposal = self.proposals.get(m.slot)
        if proposal is None or proposal.chosen or source in proposal.acks:
            return
        acks = (*proposal.acks, source)
        chosen = self.is_phase2_quorum(acks)
        self.proposals = self.proposals.put(
            m.slot, Proposal(proposal.value, proposal.clients, acks, chosen)
        )
        if chosen and m.slot == self.commit_index + 1:
            self.advance_commit()
            self.on_slice_executed()

    def is_phase2_quorum(self, acceptors: tuple[str, ...]) -> bool:
        """Whether the votes of these choose. Votes from non-members do not count (mutant P6)."""
        return self.quorums.is_phase2(acceptors)

    @on(Timer("resend"))
    def on_resend_timeout(self) -> None:
        """Ask again those who have not voted for slots that were under way at the last look."""
        last = min(self.resend_mark, self.committed + RESEND_MAX)
        for slot in range(self.committed + 1, last + 1):
            proposal = self.proposals.get(slot)
            if proposal is not None and not proposal.chosen:
                silent = tuple(m for m in self.others if m not in proposal.acks)
                accept = Accept(self.ballot, slot, proposal.value, self.committed)
                self.broadcast(silent, accept)
        self.resend_mark = self.next_slot - 1
        self.propose_inherited()
        self.set_timer("resend", seconds(self.params.resend_s))

    # --- learning and execution -------------------------------------------------------------------

    def advance_commit(self) -> None:
        """Execute what is chosen, up to the first slot that is not."""
        last = self.commit_index
        while (proposal := self.proposals.get(last + 1)) and proposal.chosen:
            last += 1
        if last > self.known_chosen:
            self.known_chosen = last
        self.execute_to(last)

    def learn_commit_index(self, ballot: Ballot, committed: int) -> None:
        """The leader of `ballot` says that slots up to `committed` are chosen.

        A vote of this replica is executed only if it was cast in that same `ballot`. Such a vote
        is for what was chosen: a leader proposes one value for a slot, in slots above those that
        it knows to be chosen when it begins, and while it leads it learns from nobody, it only
        counts votes for its own proposals. So if it proposed for a slot up to `committed`, its
        proposal is what was chosen there. A vote of an older ballot may be for a value that lost:
        the slot is asked for instead. Votes up to `reached` may come to be of later ballots, which
        can only be for the same value.
        """
        last = self.commit_index
        while last < committed:
            vote = self.votes.get(last + 1)
            if vote is None or not (vote.ballot == ballot or vote.chosen):
                break
            last += 1
        if committed > self.known_chosen:
            self.known_chosen = committed
        self.execute_to(last)
        if last < committed and not self.catching_up:
            # Perhaps it is only late, on a network that reorders: wait a moment.
            self.catching_up = True
            self.set_timer("catch-up", seconds(self.params.heartbeat_s))
        if self.recovering:
            self.recover_if_caught_up()

    def execute_next(self) -> int:
        slot = self.committed + 1
        value = self.votes[slot].value
        self.in_flight_bytes -= self.execute_batch(value, self.pop_clients(slot))
        return self.end_batch(value)

    def pop_clients(self, slot: int) -> tuple[str, ...]:
        """The clients of a slot that was proposed here, and is done with."""
        proposal = self.proposals.get(slot)
        if proposal is None:
            return ()
        self.proposals = self.proposals.remove(slot)
        return proposal.clients

    def on_slice_executed(self) -> None:
        if self.phase != LEADING:
            if self.catching_up and not self.execute_target:
                self.request_missing()
            self.recover_if_caught_up()
            return
        if self.next_slot <= self.last_inherited:
            self.propose_inherited()
        if self.reads:
            self.serve_reads()

    # --- heartbeats -------------------------------------------------------------------------------

    def send_round(self) -> None:
        self.broadcast(self.others, Heartbeat(self.ballot, self.committed, self.round))

    @on(Heartbeat)
    def handle_heartbeat(self, source: str, m: Heartbeat) -> None:
        if source not in self.config.members:
            return
        if not self.recovering:
            if m.ballot < self.promised or m.ballot < self.following:
                self.send(source, Nack(max(self.promised, self.following)))
                return
            self.send(source, HeartbeatAck(m.ballot, m.round))
        self.follow_leader(m.ballot)
        self.reset_election_timer()
        if m.committed > self.committed:
            self.learn_commit_index(m.ballot, m.committed)

    @on(HeartbeatAck)
    def handle_heartbeat_ack(self, source: str, m: HeartbeatAck) -> None:
        if m.ballot != self.ballot or self.phase != LEADING or source not in self.config.members:
            return
        self.responded = self.responded.add(source)
        self.record_round_ack(source, m.round)

    def responsive_peers(self) -> tuple[str, ...]:
        """Return the peers in `heard`, where a promise counts as a response too."""
        return tuple(self.responded.discard(self.id))

    def reset_responsive_peers(self) -> None:
        self.responded_before, self.responded = self.responded, Set()

    def on_quorum_lost(self) -> None:
        self.become_follower()

    # --- reads (concur.parts.reads) ---------------------------------------------------------------

    def read_index(self) -> int:
        """What must be executed for a read that comes at time t.

        Let w be a command that completed before t, chosen by a leader of ballot c; this replica
        leads ballot b. If c < b, then w is in a slot up to `top`, where phase 1 of b found it. If
        c = b, this replica counted the votes and has executed w. If c > b: a phase-1 quorum had
        promised c before t. But a phase-2 quorum acknowledges a heartbeat sent after t, each member
        at a time when it had promised nothing above b. The two quorums share a member (Q1 + Q2 > N,
        all that flexible quorums ask for), and promises only grow: a contradiction.
        """
        return max(self.last_inherited, self.committed)

    def executed_index(self) -> int:
        return self.committed

    def is_read_quorum(self, replicas: tuple[str, ...]) -> bool:
        return self.quorums.is_phase2(replicas)

    # --- catching up ------------------------------------------------------------------------------

    @on(Timer("catch-up"))
    def request_missing(self) -> None:
        """Ask the leader for what is missing, again and again while something is."""
        if self.commit_index >= self.known_chosen or self.phase != FOLLOWING:
            self.catching_up = False
            return
        source = self.leader if self.leader in self.others else self.choose(self.others)
        self.send(source, LearnRequest(self.commit_index + 1))
        self.set_timer("catch-up", seconds(self.params.resend_s))

    @on(LearnRequest)
    def handle_learn_request(self, source: str, m: LearnRequest) -> None:
        """Whoever has executed a slot may say what was chosen there."""
        slot, commands, size_bytes = m.slot, 0, 0
        if slot <= self.compacted:
            self.offer_snapshot(source)
            return
        values = []
        while (
            slot <= self.committed
            and commands < MESSAGE_COMMANDS_MAX
            and size_bytes < MESSAGE_BYTES_MAX
        ):
            # A vote in a slot that was executed here is for the value that was executed: learned
            # values overwrite votes (below), and no vote overwrites what is executed (acceptor.py).
            value = self.votes[slot].value
            values.append(value)
            commands += 1 + len(value)
            size_bytes += sum([command.weight for command in value])
            slot += 1
        if values:
            self.send(source, Learn(m.slot, tuple(values), self.committed))

    @on(Learn, paper="PMS 2.3")
    def handle_learn(self, source: str, m: Learn) -> None:
        first = self.commit_index + 1
        skip = first - m.slot
        if self.phase != FOLLOWING or source not in self.config.members:
            return  # a leader learns from nobody: `hear` relies on it
        if not 0 <= skip < len(m.values) or len(self.votes) >= self.params.log_entries_max:
            return
        # The chosen value may take the place of an older vote of ours: no ballot can ever choose
        # another one, so a proposer that is shown it, marked, must propose it, and is right to.
        values = m.values[skip:]
        self.votes = self.votes.update(
            (first + at, Vote(NO_BALLOT, value, True)) for at, value in enumerate(values)
        )
        last = first + len(values) - 1
        self.top_vote = max(self.top_vote, last)
        self.known_chosen = max(self.known_chosen, last, m.committed)
        self.execute_to(last)
        self.observe("caught_up", len(values))
        if last < self.known_chosen:
            self.catching_up = True
            if not self.execute_target:  # else more is asked for when this is executed
                self.send(source, LearnRequest(last + 1))
            self.set_timer("catch-up", seconds(self.params.resend_s))
        self.recover_if_caught_up()

    # --- snapshots (PML 5.4) ----------------------------------------------------------------------

    def executed_mark(self) -> Mark | None:
        return self.committed, ""

    def round_trip_max_s(self) -> float:
        return self.params.election_timeout_s[0]

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return self.phase == FOLLOWING and mark[0] > self.committed

    def take_over(self, snapshot: Snapshot) -> None:
        self.committed = self.compacted = snapshot.mark[0]
        self.known_chosen = max(self.known_chosen, self.committed)
        if self.committed < self.known_chosen:
            self.catching_up = True
            self.set_timer("catch-up", 0)

    def cut_log(self, snapshot: Snapshot) -> None:
        """Forget votes that the saved snapshot covers, but for some that laggards may ask for."""
        last = snapshot.mark[0]
        covered = (self.votes[slot].value for slot in range(last, self.compacted, -1))
        upto = last - self.entries_to_keep(self.params.lag_max, covered)
        self.votes = self.votes.without([slot for slot in self.votes if slot <= upto])
        self.compacted = max(self.compacted, upto)
        self.observe("log_cut", upto)
        self.recover_if_caught_up()

    # --- rejoining after a lost disk --------------------------------------------------------------

    # Starting, and coming back with a lost disk (CORE.md, 19).
    #
    # A replica w that was wiped has forgotten promises and votes on which others may rely, so it
    # casts no vote: no Promise, no Accepted, no HeartbeatAck, and it does not campaign. It executes
    # what others tell it is chosen. The rule by which it votes again:
    #
    # 1. Its memory is numbered: `born` is the incarnation in which its disk was first written.
    # Together with `recovering` it is durable before w says anything, so a crash in between changes
    # nothing.
    #
    # 2. w tells everybody `Rejoin(born)`. Whoever hears it remembers the rebirth, durably
    # (`reborn`).
    #
    # 3. The leader begins a new ballot B with its rebirths in its Prepare. Acceptors take them over
    # before they promise, and send all that they know with their promises. A proposer counts no
    # promise that lacks one of them, and none of a memory that it, or any promise that it counts,
    # knows to be lost (after the crash vectors of DISC17).
    #
    # 4. When R replicas, the leader among them and w not, have promised B, |R| = max(Q1, N - Q1 +
    # 1), and every slot up to `top`, the last in which they had voted, is executed, w gets
    # `Welcome(B, top)`.
    #
    # 5. When w has executed up to `top`, durably (in its votes, or in a saved snapshot), it
    # promises B and is an acceptor again.
    #
    # **Why that is safe.** Below, "old" is what w said before it was wiped. B is made after that,
    # since the leader makes it after Rejoin.
    #
    # *Votes.* Say v is, or will be, chosen in slot s of ballot b, with an old vote of w among its
    # quorum. (i) b < B. If b > B: the quorum that elected b promised b before w voted, so before B
    # existed; it shares some x, not w, with R, as |R| + Q1 - 1 > N - 1; and x would have refused B.
    # b = B cannot be, for w was wiped before B. (ii) The quorum shares some y, not w, with R, as
    # |R| >= Q1 > N - Q2. y voted in b before it promised B, for afterwards it refuses b. So R
    # showed the vote to the leader, s <= top, and by the usual induction the leader of B proposed v
    # in s. (iii) So w votes again only when it knows that v is chosen in s, and shows it to every
    # later proposer, as a vote marked chosen or a compacted slot. What w forgot is never missed.
    #
    # *Promises.* Say a proposer c is elected in ballot p and counts an old promise of w, on its way
    # for however long. Then p <= B, so w, which now refuses what is below B, keeps the promise
    # although it forgot it. For suppose p > B. The quorum that elected c shares some x, not w, with
    # R. x promised B first and then p (the other way round it refuses B). So it knew of w's rebirth
    # when it promised p (3), its promise says so, and c does not count the old one.
    #
    # *Rebirths are not forgotten* when x is wiped in its turn. R and the quorum of x's own welcome
    # share some y, which is neither w nor x, as 2|R| > N. If y promised x's ballot after B, it
    # passed w's rebirth on, and x got it with its Welcome. If before, y knew of x's rebirth when it
    # promised B, its promise said so, and x's old one did not count for R.
    #
    # *Reads* rest on the same: an elected ballot that w promised and forgot is at most B.
    #
    # *Its own old ballots.* One that was elected is below B, as in (i). One that was not w may use
    # again, while promises for it are still on their way. They are true promises, and w proposes
    # nothing in it unless they elect it. But they may be older than the rebirths that the new
    # ballot vouches for, and all of the above rests on R having promised after those. So w counts
    # only promises that tell of all the rebirths in its Prepare, as every answer to it does.
    #
    # **When it works.** The leader needs R, and Q2 votes, without w: Q1 and Q2 at most N - 1, and
    # Q1 at least 2. With N = 3 both others must be up, if only for a moment; a leader that crashes
    # meanwhile is replaced or comes back, and w asks again. With Q1 = N, Q1 = 1 or Q2 = N (so also
    # with N <= 2) a wiped replica stays a learner for ever. If so many are wiped that nobody has R,
    # nothing is chosen any more: lost for good, but never wrong.

    def send_rejoin(self) -> float:
        self.broadcast(self.others, Rejoin(self.born))
        return self.params.resend_s

    @on(Rejoin)
    def handle_rejoin(self, source: str, m: Rejoin) -> None:
        if source not in self.config.members or self.recovering:
            return
        self.note_incarnation(source, m.born)
        if self.phase != LEADING or self.reborn.get(source, 0) != m.born:
            return
        n, quorums = len(self.config.members), self.quorums
        needed = max(quorums.phase1_size, n - quorums.phase1_size + 1)
        if not (2 <= quorums.phase1_size < n and quorums.phase2_size < n):
            self.observe("unrecoverable", source)
        elif self.prepare_reborn.get(source, 0) != m.born:
            # A new ballot costs a round trip, in which nothing is chosen. It is not worth beginning
            # one that cannot be won: a small Q2 lets a leader live on without a phase-1 quorum.
            alive = {self.id, *self.responded, *self.responded_before} - {source}
            if len(alive) >= needed:
                self.become_candidate()
        elif self.committed >= self.last_inherited:
            promisers = [p for p in self.promisers() if p != source]
            if len(promisers) >= needed:
                self.send(source, Welcome(m.born, self.ballot, self.last_inherited, self.reborn))
            else:
                for acceptor in self.others:
                    self.send_prepare(acceptor)

    @on(Welcome)
    def handle_welcome(self, source: str, m: Welcome) -> None:
        if self.recovering and m.born == self.born and source in self.config.members:
            self.merge_crash_vector(m.reborn)
            if m.ballot > self.welcome:
                self.welcome, self.welcome_slot = m.ballot, m.slot
            self.known_chosen = max(self.known_chosen, m.slot)
            self.recover_if_caught_up()

    def recover_if_caught_up(self) -> None:
        """Vote again once all that must be known is known, and durable: an installed snapshot
        counts when it is saved, since a crash would forget it and not that we recovered."""
        if (
            self.recovering
            and self.welcome > NO_BALLOT
            and self.committed >= self.welcome_slot
            and not self.saving
        ):
            self.promised = max(self.promised, self.welcome)
            self.finish_rejoin()
            self.reset_election_timer()

    # --- invariants -------------------------------------------------------------------------------

    # They run after every step, so they never scan the log.

    @invariant
    def votes_never_exceed_the_promise(self) -> bool:
        # The newest slot stands for all of them: this runs after every step.
        vote = self.votes.get(self.top_vote)
        return vote is None or vote.ballot <= self.promised

    @invariant
    def a_replica_that_lost_its_memory_promises_nothing(self) -> bool:
        return not self.recovering or (self.promised == NO_BALLOT and self.phase == FOLLOWING)

    @invariant
    def nothing_is_executed_beyond_the_commit_point(self) -> bool:
        return self.compacted <= self.committed <= self.known_chosen

    @invariant
    def logs_stay_under_their_limit(self) -> bool:
        return len(self.votes) < self.params.log_entries_max + MESSAGE_COMMANDS_MAX

    @invariant
    def a_leader_has_promised_its_own_ballot(self) -> bool:
        return self.phase != LEADING or self.promised == self.ballot
