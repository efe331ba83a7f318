"""Leaders: the accept phase, and what keeps followers up to date (sections 4.2 and 5.3).

A command costs one write to each follower, and is chosen when a majority of the memories hold it,
the leader's own among them.

**Late followers.** A majority is enough to begin. Others are asked for their permission again and
again; who gives it is prepared alone, by steps 2 and 3, and gets what it lacks.

**Log recycling.** Cells are used in turn. A leader looks up, now and then, what its followers have
executed, and writes no further than `log_slots` ahead of the slowest.
"""

import msgspec

from concur.effects import Timer
from concur.messages import Command, encode
from concur.node import on, seconds
from concur.parts.client import NotLeader
from concur.parts.memory import UNANSWERED, CellValues, CellWritten, ReadCells, WriteCell
from concur.protocols.mu.cells import (
    COMMITTED,
    HEAD,
    NO_ENTRY,
    NO_PROPOSAL,
    PROPOSAL,
    Commit,
    Entry,
    Head,
    Proposal,
    Value,
    ask_cell,
    read,
)
from concur.protocols.mu.log import FOLLOWING, LEADING
from concur.protocols.mu.prepare import CLAIM, CLAIMING, Candidate
from concur.values import Map, Set

NEWS = 0
"""The number of a look at what a follower has executed."""


class Proposed(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A slot under way: what is proposed, for whom, and whose memory has it."""

    value: Value
    clients: tuple[str, ...]
    holders: tuple[str, ...]
    chosen: bool


class Leader(Candidate):
    """The replication plane of a leader."""

    confirming: Set[str] = Set()  # late followers that are to take the proposal number
    followers: Set[str] = Set()  # confirmed, and up to date: they are written to
    heard: Set[str] = Set()  # who has answered since the last look
    offered: Set[str] = Set()  # who has been offered a snapshot since
    alone: bool = False
    top: int = 0  # the last slot that was adopted
    next_slot: int = 1
    room_to: int = 0  # up to here cells are free
    announced: int = 0
    proposals: Map[int, Proposed] = Map()

    # --- beginning and ceasing to lead -----------------------------------------------------------

    def lead(self) -> None:
        self.phase, self.leader = LEADING, self.id
        self.alone = False
        self.cancel_timer("attempt")
        self.observe("leader", self.proposal)
        self.next_slot, self.proposals = self.committed + 1, Map()
        self.announced = 0
        confirmed = self.claimed.discard(self.id)
        self.followers = self.heard = self.offered = self.confirming = Set()
        for replica in confirmed:
            self.update_follower(replica)
        for replica in self.granted:
            if replica not in self.claimed:  # it came late
                self.look_at(replica)
        self.claimed = self.heard = confirmed
        self.renew_reads()
        self.set_timer("tend", seconds(self.params.silence_s))
        self.make_room()

    def give_up(self, why: str) -> None:
        """What was under way may or may not be chosen: clients ask again."""
        if self.phase == FOLLOWING:
            return
        self.observe("gave_up", why)
        self.phase = FOLLOWING
        if self.leader == self.id:
            self.leader = ""
        self.cancel_timer("attempt")
        self.cancel_timer("tend")
        for proposed in self.proposals.values():
            for client, command in zip(proposed.clients, proposed.value, strict=False):
                self.send(client, NotLeader(command.session, command.seq, self.leader))
        self.proposals, self.waiting = Map(), Set()
        # Who has not given its permission yet need not take it from others any more.
        silent = tuple([m for r, m in self.memories.items() if r not in self.granted])
        self.broadcast(silent, WriteCell(UNANSWERED, ask_cell(self.id), encode(0)))
        self.redirect_queued()
        self.reject_reads()
        self.rest()

    # --- the accept phase ------------------------------------------------------------------------

    def leads(self) -> bool:
        return self.phase == LEADING

    def has_room(self) -> bool:
        return self.next_slot > self.top and self.may_propose()

    def may_propose(self) -> bool:
        return (
            self.phase == LEADING
            and self.next_slot <= self.committed + self.params.pipeline_max
            and self.next_slot <= self.room_to
        )

    def is_under_way(self, command: Command) -> bool:
        return any(p.clients and command in p.value for p in self.proposals.values())

    def propose_adopted(self) -> None:
        """Finish what earlier leaders may have chosen; fill the gaps with no-ops."""
        while self.next_slot <= self.top and self.may_propose():
            self.propose((), self.adopted.get(self.next_slot, NO_ENTRY).value)
        if self.next_slot > self.top:
            self.adopted = Map()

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
        self.write_here(cell, entry)
        chosen = self.majority == 1
        self.proposals = self.proposals.put(slot, Proposed(batch, clients, (self.id,), chosen))
        if chosen:
            self.advance()

    @on(CellWritten, paper="section 4.1, listing 2")
    def note_write(self, source: str, m: CellWritten) -> None:
        replica = self.owners.get(source, "")
        if self.phase == CLAIMING and m.op == CLAIM and replica in self.waiting:
            self.note_claim(replica, m.done)
        elif self.phase == LEADING and (replica in self.followers or replica in self.confirming):
            if not m.done:
                self.give_up("refused")
            elif m.op == CLAIM:
                self.confirming = self.confirming.discard(replica)
                self.claimed = self.claimed.add(replica)
                self.update_follower(replica)
            else:
                self.heard = self.heard.add(replica)
                if m.op < CLAIM:
                    self.record_round_ack(replica, CLAIM - m.op)
                else:
                    self.count_holder(replica, m.op)

    def count_holder(self, replica: str, slot: int) -> None:
        proposed = self.proposals.get(slot)
        if proposed is None or proposed.chosen or replica in proposed.holders:
            return
        holders = (*proposed.holders, replica)
        chosen = len(holders) >= self.majority
        self.proposals = self.proposals.put(
            slot, Proposed(proposed.value, proposed.clients, holders, chosen)
        )
        if chosen and slot == self.committed + 1:
            self.advance()

    def advance(self) -> None:
        """Execute what is chosen, up to the first slot that is not."""
        while (proposed := self.proposals.get(self.committed + 1)) and proposed.chosen:
            self.proposals = self.proposals.remove(self.committed + 1)
            self.execute_slot(proposed.value, proposed.clients)
        if self.next_slot <= self.top:
            self.propose_adopted()
        if self.reads:
            self.serve_reads()

    # --- followers -------------------------------------------------------------------------------

    def take_news(self, replica: str, m: CellValues) -> None:
        """A follower's number and head: of one that is to be confirmed, or to be caught up."""
        if len(m.values) != 2 or replica not in self.granted:
            return
        proposal, head = m.values
        self.heads = self.heads.put(replica, read(head, Head, Head()))
        if m.op == NEWS:
            if replica in self.claimed and replica not in self.followers:
                self.update_follower(replica)
            self.make_room()
        elif m.op == self.granted[replica]:
            self.confirm(replica, read(proposal, Proposal, NO_PROPOSAL))

    def confirm(self, replica: str, proposal: Proposal) -> None:
        """The prepare phase with one more follower. A higher number there means that somebody has
        read its slots since this attempt began, and may have found less than there will be."""
        if proposal > self.proposal:
            self.give_up("outnumbered")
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

    def make_room(self) -> None:
        """Cells are used again when all followers have executed what they held."""
        executed = [self.heads[replica].executed for replica in self.followers]
        self.room_to = min([self.committed, *executed]) + self.params.log_slots
        if self.phase == LEADING:
            self.propose_adopted()
            self.flush()

    def tend_followers(self) -> None:
        """In passing: say what is chosen, if nothing else does, and see who has executed what."""
        if self.phase != LEADING:
            return
        if self.announced < self.committed:
            self.announced = self.committed
            said = WriteCell(UNANSWERED, COMMITTED, encode(Commit(self.proposal, self.committed)))
            self.broadcast(tuple([self.memories[r] for r in self.followers]), said)
        lagging = self.claimed - self.followers
        if self.next_slot > self.room_to - self.params.log_slots // 2:
            lagging = self.claimed
        self.broadcast(
            tuple([self.memories[r] for r in lagging]), ReadCells(NEWS, (PROPOSAL, HEAD))
        )

    @on(Timer("tend"))
    def check_followers(self) -> None:
        """Who has not answered is no follower any more; who is none is asked to be one."""
        full = self.next_slot > self.room_to
        for replica in self.followers:
            late = full and self.heads[replica].executed + self.params.log_slots < self.next_slot
            if replica not in self.heard or late:
                self.lose_follower(replica)
        if self.phase != LEADING:
            return
        few = len(self.followers) + 1 < self.majority
        if few and self.alone:
            self.give_up("alone")
            return
        self.failures = 0
        self.alone, self.heard, self.offered = few, Set(), Set()
        self.make_room()
        others = [r for r in self.config.members if r != self.id and r not in self.claimed]
        if others:
            self.ask(tuple(others))
        self.begin_round()
        self.set_timer("tend", seconds(self.params.silence_s))

    def lose_follower(self, replica: str) -> None:
        """Who leads can do without it, while there is a majority. The prepare phase cannot, though
        this one may have answered all that it was asked (prepare.py)."""
        preparing = self.phase != LEADING and replica in self.claimed
        self.forget(replica)
        if preparing or self.stands_back():
            self.give_up("connection lost")

    def forget(self, replica: str) -> None:
        super().forget(replica)
        self.confirming = self.confirming.discard(replica)
        self.followers = self.followers.discard(replica)

    def regain_follower(self, replica: str) -> None:
        if self.phase != FOLLOWING:
            self.ask((replica,))

    # --- reads (concur.parts.reads) --------------------------------------------------------------

    def send_round(self) -> None:
        """A write shows that this replica still has the permission."""
        self.announced = self.committed
        said = encode(Commit(self.proposal, self.committed))
        message = WriteCell(CLAIM - self.round, COMMITTED, said)
        self.broadcast(tuple([self.memories[r] for r in self.followers]), message)

    def read_index(self) -> int:
        """What must be executed for a read that comes at time t.

        Let w be a command that completed before t, chosen by the leader of q; this replica leads p.
        If q < p, w is in a slot up to `top`, where the prepare phase found it. If q = p, it was
        counted and executed here. If q > p, a majority had been claimed for q before t. But a
        majority takes a write after t, so somebody who was claimed gave the permission back to this
        attempt, which then read the number q there, and gave up.
        """
        return max(self.top, self.committed)

    def executed_index(self) -> int:
        return self.committed

    def is_read_quorum(self, replicas: tuple[str, ...]) -> bool:
        return len(replicas) >= self.majority
