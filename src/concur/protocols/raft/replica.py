"""The Raft server: all of its state and all of its handlers, in one class.

Read `__init__.py` first for an overview. `Replica` declares its state and then has these sections:
start, roles, elections, the path of a command (the leader appends, followers append, the leader
commits, all execute), heartbeats, reads, snapshots, membership changes, leadership transfer,
rejoining after a lost disk, repairing damaged storage, and invariants. Each safety argument stands
above the code that it protects.

Numbers such as 5.4.1 are sections of the extended Raft paper, unless they are marked
"dissertation". Labels such as R2 name mutants in `tests/mutants/raft.py`, each of which breaks one
rule by overriding the method that cites it.
"""

from collections.abc import Iterable
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING, ClassVar

import msgspec

from concur.effects import CATCH_UP, PeerDown, Snapshot, Start, Synced, Timer
from concur.errors import BadInput
from concur.features import QUOTAS
from concur.logs import Base, Leadership, Log, Mark
from concur.messages import Command, Count, decode, encode, size
from concur.node import durable, invariant, on, seconds
from concur.parts.execution import SlicedExecution
from concur.parts.leader_liveness import AnnounceCommit, LeaderLiveness
from concur.parts.leases import Leases
from concur.parts.membership import (
    ChangeMembers,
    Done,
    OrderReplies,
    Refused,
    TransferLeadership,
    from_operators,
)
from concur.parts.parameters import with_room
from concur.parts.pre_vote import BACK_OFF_MAX, failover_wait_ns
from concur.parts.recovery import Recoverable, Repairable, StoredLog, stored_after
from concur.parts.rejoin import UNBORN, Rejoining
from concur.parts.reorder import ReorderBuffer
from concur.protocols.raft.configuration import (
    Configuration,
    Name,
    born_of,
    configuration_in,
    name_of,
    server_of,
)
from concur.protocols.raft.log import (
    EMPTY_MAX,
    entries_after,
    fit,
    last_not_above,
    snapshot_position,
)
from concur.protocols.raft.messages import (
    WANTED_MAX,
    Appended,
    AppendEntries,
    Entry,
    InstallSnapshot,
    NotNeeded,
    PreVote,
    Rejoin,
    RepairReply,
    RequestPreVote,
    RequestRepair,
    RequestVote,
    TimeoutNow,
    Vote,
)
from concur.protocols.raft.progress import (
    LOSSES_MAX,
    PROBE,
    REPLICATE,
    ROUNDS_MAX,
    SNAPSHOT,
    CatchUp,
    Progress,
)
from concur.protocols.raft.repair import DAMAGED, Repair, intact_copies, placeholder
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.raft import Raft  # noqa: F401 - named in quotes

FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER = "follower", "pre-candidate", "candidate", "leader"

BUFFERED_MAX = 256
"""Maximum number of out-of-order AppendEntries that a follower buffers."""

BUFFERED_BYTES_MAX = 1 << 24
"""Maximum total size of those messages. One that does not fit is rejected and sent again."""

LATE_ROUNDS_MAX = 16
"""Number of confirmed heartbeat rounds whose late promises still extend the lease."""


class SentRound(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A heartbeat round, and the leader's uptime when it sent that round."""

    round: int
    at_ns: int


class Change(msgspec.Struct, frozen=True, array_like=True):
    """The membership that an operator requested, as addresses, and the number of the request."""

    voters: tuple[str, ...]
    learners: tuple[str, ...]
    operator: str
    number: int


class Transfer(msgspec.Struct, frozen=True, array_like=True):
    """An operator's request to transfer leadership to the server `name`."""

    name: Name
    operator: str
    number: int


class Replica(
    SlicedExecution["Raft"],
    LeaderLiveness["Raft"],
    OrderReplies["Raft"],
    Leases["Raft"],
    Rejoining["Raft"],
    Recoverable["Raft"],
    Repairable["Raft"],
):
    """A Raft server.

    The base classes supply mechanics (`concur.parts`), and call these methods:

    * Batching: client commands are queued, and reach `propose` in batches while `has_room` is true.
    * Reads: `read_index`, `executed_index`, `send_round`, `is_read_quorum` and `holds_lease`.
    * CheckQuorum: `on_quorum_lost`.
    * Execution: `execute_next` and `on_slice_executed`.
    * Snapshots: the methods of that section.
    * Rejoining: `send_rejoin`.

    They also declare `leader`, `committed` (the paper's lastApplied, which is also the commit index
    that a leader announces), and the heartbeat counters `round`, `confirmed` and `acked`.
    """

    opts_in_: ClassVar[tuple[type, ...]] = (Synced, PeerDown, Repairable)
    repair_triggers_ = (RequestRepair, RepairReply, "repair")

    # Persistent state (figure 2). All changes of one step form one record, so a crash never
    # separates `term` from `voted_for`, or a truncation from the entries that replace the suffix.
    term: int = durable(0)
    voted_for: Name = durable("")
    log: Log[Entry] = durable(Log())
    born: int = durable(UNBORN)
    recovering: bool = durable(False)  # lost its disk, and is in no committed configuration yet

    # Volatile state of all servers. Names and `born` are explained in the section on rejoining.
    role: str = FOLLOWER
    name: Name = ""
    matched: int = 0  # the log is known to equal that of the leader of `term` up to this index
    first_unsynced: int = 0  # a crash may lose the entries from this index on; 0 if none
    installing: int = 0  # last index of a snapshot that is loaded but not yet durable, or 0
    configurations: tuple[tuple[int, Configuration], ...] = ()  # by index, from the last committed
    waiting_clients: Map[int, tuple[str, ...]] = Map()  # by index; only on a leader
    repair: Repair | None = None  # while entries are damaged, or the snapshot is lost

    # Elections.
    votes: tuple[Name, ...] = ()
    invited: bool = False  # the leader requested this election with TimeoutNow
    quiet_until: int = 0  # uptime until which the leader counts as alive
    blocks_candidate: bool = False  # not a voter, but a candidate with an older log needs its vote

    # Follower: messages that arrived out of order.
    buffered: ReorderBuffer[int, AppendEntries] = ReorderBuffer()  # by `prev_index`
    streaming: bool = False  # entries from the current leader have been appended

    # Leader: replication.
    progress: tuple[Progress, ...] = ()
    losses: Map[Name, int] = Map()  # resends to each follower since its `match` last rose
    term_start: int = 0  # index of this leader's first entry; earlier ones are inherited
    unordered_: ClassVar[tuple[str, ...]] = ("progress",)  # for symmetry reduction

    # Leader: leases.
    lease_rounds: tuple[SentRound, ...] = ()  # those for which a promise may still arrive
    leased_until: int = 0  # uptime at which the lease expires
    sent_timeout_now: bool = False  # in this term, which rules out leases

    # Leader: membership change and leadership transfer.
    change: Change | None = None
    catching_up: tuple[CatchUp, ...] = ()
    change_pending: bool = False  # `advance_change` may have work to do
    transfer: Transfer | None = None

    # Leader: the address and name of each wiped non-member, and the round that NotNeeded waits for.
    pending_rejoins: tuple[tuple[str, Name, int], ...] = ()

    # --- start ------------------------------------------------------------------------------------

    @on(Start)
    def start(self, event: Start) -> None:
        self.params = with_room(self.params, "log_entries_max", len(self.log), EMPTY_MAX)
        self.load_saved(event.snapshot)
        self.load_incarnation(event)
        self.name = name_of(self.id, self.born)
        self.configurations = self.configurations_after(event.snapshot)
        if Repairable in self.opts_in_:
            self.find_damage(event.snapshot)
        if event.snapshot is not None:
            self.committed = self.installing = snapshot_position(event.snapshot.mark)[0]
            self.cut_log(event.snapshot)  # a crash may have come between saving and compacting
        self.matched = max(self.committed, self.log.base.index)
        if self.params.reads == "lease":
            hold_ns = seconds(self.params.election_timeout_s[0])
            self.begin_granting(hold_ns, self.params.clock_drift_ppm_max)
        if event.kind == "restart":
            # The leader's lease may rest on a promise that this server made before the crash.
            self.quiet_until = self.lease_hold_ns
        if self.recovering:
            self.observe("recovering", self.born)
            self.request_rejoin()
        elif event.kind == "new" and self.id == self.config.members[0]:
            self.set_timer("election", 0)  # a new cluster need not wait for a timeout
        else:
            self.reset_election_timer()

    @cached_property
    def servers(self) -> tuple[str, ...]:
        """The members and spares. Terms, votes and entries from other senders are ignored
        (docs/contract.md, rule 18).
        """
        return self.config.universe

    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log, which applies even before it commits (section 6)."""
        return self.configurations[-1][1]

    def term_at(self, index: int) -> int:
        """Return the term of the entry at `index`, which may be the log's base."""
        log = self.log
        base = log.base
        return base.mark[0] if index == base.index else log[index].term

    def holds(self, index: int, term: int) -> bool:
        """Return whether the log contains this entry, or has been compacted up to it or beyond."""
        log = self.log
        if index <= log.base.index:
            return True
        return index <= log.last_index and log[index].term == term

    # --- roles ------------------------------------------------------------------------------------

    def enter_term(self, term: int) -> None:
        """Move to a higher term. Only committed entries are known to be in its leader's log."""
        assert term > self.term
        self.term, self.voted_for = term, ""
        self.first_unsynced = 0  # later effects wait for the term, and so for all earlier records
        self.leader = ""
        committed = max(self.committed, self.execute_target, self.log.base.index)
        self.matched = self.log.base.index if self.installing else committed
        self.buffered, self.streaming = ReorderBuffer(), False

    def become_follower(self, term: int) -> None:
        """Become a follower in `term`, which is the current term or a higher one."""
        led = self.role == LEADER
        if led:
            self.observe("stepped_down", self.term)
            self.stop_leading()
        if term > self.term:
            self.enter_term(term)
        self.role, self.votes = FOLLOWER, ()
        self.cancel_timer("ask")
        if led:
            self.leader = ""
            self.redirect_clients()
            self.reset_election_timer()

    def follow_leader(self, leader: str, term: int) -> None:
        """Follow `leader`, which was elected in `term`: the current term or a higher one."""
        assert term > self.term or self.role != LEADER, f"two leaders in term {term}"
        self.become_follower(term)
        self.leader, self.blocks_candidate = leader, False
        self.reset_election_timer()

    def become_candidate(self, *, invited: bool = False) -> None:
        """Start an election: increment the term, vote for this server and request votes.

        The term and the vote are durable before any request leaves, so after a restart this server
        neither reuses the term nor votes for another candidate in it.
        """
        self.enter_term(self.term + 1)
        self.role, self.votes, self.invited = CANDIDATE, (self.name,), invited
        self.voted_for = self.name
        self.observe("campaign", self.term)
        self.reset_election_timer()
        self.send_vote_requests()
        self.tally_votes()

    def become_leader(self) -> None:
        """Take over after winning an election: probe all followers and append an empty entry."""
        self.role, self.leader, self.votes = LEADER, self.id, ()
        self.change_pending = True  # the log may contain an unfinished change
        self.sent_timeout_now = False
        self.cancel_timer("election")
        self.cancel_timer("ask")
        self.observe("leader", self.term)
        self.term_start = self.log.last_index + 1
        self.track_members(self.configuration)
        self.renew_reads()
        self.append_first_entry()
        if self.params.check_quorum:
            self.begin_quorum_period()
        self.tick_heartbeat()

    def stop_leading(self) -> None:
        """Discard the leader's state, and reject the operator requests that are in progress."""
        self.end_lease()
        self.stop_heartbeats()
        self.losses = Map()
        self.progress = ()
        self.change_pending = False
        self.cancel_timer("change")
        self.cancel_timer("transfer-leadership")
        change, transfer, why = self.change, self.transfer, "it does not lead any more"
        if change is not None:
            self.send(change.operator, Refused(change.number, "", why))
        if transfer is not None:
            self.send(transfer.operator, Refused(transfer.number, server_of(transfer.name), why))
        self.change, self.catching_up, self.transfer = None, (), None
        self.pending_rejoins = ()

    def redirect_clients(self) -> None:
        """After stepping down, reply `NotLeader` to all clients. Their commands may still
        commit.
        """
        for index, clients in self.waiting_clients.items():
            self.redirect_batch(clients, self.log[index].commands, self.leader)
        self.waiting_clients = Map()
        self.redirect_queued()
        self.reject_reads()

    def leads(self) -> bool:
        return self.role == LEADER

    def leadership(self) -> Leadership | None:
        return Leadership(self.term, self.log, self.committed) if self.leads() else None

    # --- elections --------------------------------------------------------------------------------

    # Sections 5.2 and 5.4.1; dissertation 3.10, 4.2.3 and 9.6.
    #
    # A server that receives no heartbeat for a random time within `election_timeout_s` tries to
    # become leader. Three optional mechanisms keep it from disrupting a working leader:
    #
    # * Pre-Vote (`pre_vote`). The server first asks whether a majority would vote for it, and only
    #   then increments its term. A server that is partitioned or has a stale log therefore never
    #   raises the term, and does not depose the leader when it reconnects.
    # * Stickiness (`check_quorum`; dissertation 4.2.3). For the minimum election timeout after a
    #   heartbeat, a server ignores RequestVote, including its term. A removed server that is
    #   unaware of its removal therefore cannot depose the leader. Leases depend on this quiet
    #   period. An election that the leader requested with TimeoutNow is exempt.
    # * CheckQuorum (`check_quorum`; `concur.parts.leader_liveness`). A leader steps down if no
    #   majority responds for an election timeout. Otherwise a leader that can send but not receive
    #   would suppress elections forever while committing nothing.
    #
    # Two rules keep these mechanisms from locking a server out. A server whose term is ahead (for
    # example, it campaigned without Pre-Vote while partitioned) is ignored as a candidate, and
    # ignores the leader's stale term as a follower. It therefore responds to AppendEntries with its
    # term, and the leader steps down once. A pre-candidate whose term is behind adopts the term in
    # the rejection, or it would request pre-votes for a past term forever.

    def reset_election_timer(self) -> None:
        """Restart the election timer with a new random duration, so that votes rarely split.

        They split again and again if a vote takes longer than the timeouts differ. So the range
        grows with the terms that had no leader, which are those since the last entry. Without
        Pre-Vote, when an isolated server counts up terms alone, the range stays the paper's.
        """
        low_s, high_s = self.params.election_timeout_s
        leaderless = 0 if self.leader else self.term - self.term_at(self.log.last_index)
        factor = min(leaderless - 1, BACK_OFF_MAX) if leaderless > 2 and self.params.pre_vote else 1
        self.set_timer("election", self.jitter(low_s, high_s * factor))

    @on(Timer("election"), paper="5.2; dissertation 9.6")
    def on_election_timeout(self) -> None:
        """Start a pre-vote or an election, if this server may campaign."""
        if self.role == LEADER:
            return
        left = self.quiet_until - self.uptime if self.has_quiet_period() else 0
        if left > 0:  # a lease may rest on the quiet period, so this server must not campaign
            self.set_timer("election", left)
            return
        self.leader = ""  # on a removed server too, so that it stops redirecting clients there
        if not self.is_eligible():
            self.become_follower(self.term)  # ends a campaign that `blocks_candidate` started
            return
        self.reset_election_timer()
        may_campaign, self.blocks_candidate = self.may_campaign(), False
        if not may_campaign:
            return
        if not self.params.pre_vote:
            self.become_candidate()
            return
        self.role, self.votes = PRE_CANDIDATE, (self.name,)
        self.send_vote_requests()
        self.tally_pre_votes()

    @on(PeerDown)
    def on_peer_down(self, peer: str) -> None:
        """Start the pre-vote early if the leader seems to have died.

        The hint may be wrong, so a server that grants leases keeps its quiet period. So do all
        servers during an upgrade: a leader of an earlier release takes leases without a promise.
        """
        if peer == self.leader and self.role == FOLLOWER and self.params.pre_vote:
            self.leader = ""
            if not self.lease_hold_ns and self.feature_level >= QUOTAS:
                self.quiet_until = 0
            members = self.configuration.members
            wait_ns = failover_wait_ns(self.id, members, peer, self.params.heartbeat_s)
            self.set_timer("election", max(self.quiet_until - self.uptime, 0) + wait_ns)

    def may_campaign(self) -> bool:
        """Return whether this server is eligible, and has a usable log with room for an entry."""
        full = len(self.log) >= self.params.log_entries_max + EMPTY_MAX
        hindered = self.recovering or self.installing or full
        if self.repair is not None and not self.repair.is_refuted(self.configuration, 0):
            return False  # it could neither lead nor discard its damaged entry
        return self.is_eligible() and not hindered

    def is_eligible(self) -> bool:
        """Return whether this server's place in the configuration lets it start an election.

        Liveness: a server rejects candidates with older logs, so one whose vote is needed must be
        able to run itself. Besides the voters, that is a server removed by a C_new that it does not
        know to be committed (dissertation 4.2.2), and one that is a voter only in a candidate's
        configuration (`note_stale_candidate`).

        Safety does not depend on which servers run. Every candidate needs a quorum of the latest
        configuration in its log, and a quorum ignores the vote of a non-member, the candidate's own
        included. That quorum intersects every quorum that can elect or commit (see the section on
        membership changes), so a term still has one leader, and that leader has every committed
        entry. A leader outside its configuration does not count itself for commits or reads, and
        steps down once the configuration is committed.
        """
        # `configurations` starts at the last one known to be committed. A leader appends one only
        # after its predecessor is committed, so all but the last two are obsolete.
        recent = self.configurations[-2:]
        return self.blocks_candidate or any(c.votes(self.name) for _, c in recent)

    @on(Timer("ask"))
    def send_vote_requests(self) -> None:
        """Request the missing votes or pre-votes, and repeat that because requests can be lost."""
        if self.role not in (PRE_CANDIDATE, CANDIDATE):
            return
        last = self.log.last_index
        request: RequestPreVote | RequestVote
        if self.role == PRE_CANDIDATE:
            request = RequestPreVote(self.term + 1, self.name, last, self.term_at(last))
        else:
            last_term = self.term_at(last)
            request = RequestVote(self.term, self.name, last, last_term, self.invited)
        voters = (*self.configuration.voters, *self.configuration.old)
        silent = (server_of(name) for name in voters if name not in self.votes)
        self.broadcast(tuple(s for s in dict.fromkeys(silent) if s != self.id), request)
        self.set_timer("ask", seconds(self.params.heartbeat_s))

    @on(RequestPreVote, paper="dissertation 9.6")
    def handle_request_pre_vote(self, source: str, m: RequestPreVote) -> None:
        """Tell the sender whether it would get this server's vote. The term and vote stay as they
        are.
        """
        free = m.term > self.term or (m.term == self.term and self.voted_for in ("", m.name))
        granted = (
            free and not self.leader_is_alive() and self.is_up_to_date(m.last_index, m.last_term)
        )
        self.send(source, PreVote(self.term, m.term, granted, self.name))
        if source in self.servers:
            self.note_stale_candidate(m)

    @on(RequestVote, paper="5.2, 5.4.1; dissertation 4.2.3")
    def handle_request_vote(self, source: str, m: RequestVote) -> None:
        """Grant at most one vote per term, and only to a candidate whose log is up to date."""
        if source not in self.servers:
            return
        is_sticky = self.params.check_quorum or self.lease_hold_ns
        if is_sticky and not m.transfer and self.leader_is_alive():
            return
        if m.term > self.term:
            self.become_follower(m.term)
        # The candidate need not be in this server's configuration (section 6).
        granted = (
            m.term == self.term
            and self.voted_for in ("", m.name)
            and self.is_up_to_date(m.last_index, m.last_term)
        )
        if granted:
            self.voted_for = m.name
            self.become_follower(m.term)  # abandon any pre-vote, which would only interfere
            self.reset_election_timer()
        self.send(source, Vote(self.term, m.name, granted, self.name))
        self.note_stale_candidate(m)

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether a candidate's log is at least as up to date as this server's (5.4.1).

        A committed entry is in a majority of logs, so a candidate that lacks it cannot win (mutant
        R9 votes for any log).
        """
        own = self.log.last_index
        return (last_term, last_index) >= (self.term_at(own), own)

    def has_quiet_period(self) -> bool:
        """Return whether a recent heartbeat keeps this server from voting and campaigning."""
        return self.params.pre_vote or self.params.check_quorum or self.lease_hold_ns > 0

    def leader_is_alive(self) -> bool:
        """Return whether this server is the leader or is within its quiet period."""
        return self.role == LEADER or self.uptime < self.quiet_until

    def note_stale_candidate(self, m: RequestPreVote | RequestVote) -> None:
        """Schedule one election if this non-voter's newer log blocks the sender of `m`.

        The sender has a C_old,new that adds this server, which has since received entries from a
        later leader without that configuration. If that leader is gone, only this server may be
        able to win.
        """
        if self.is_eligible() or self.recovering or self.leader_is_alive():
            return
        if not self.is_up_to_date(m.last_index, m.last_term):
            self.blocks_candidate = True
            self.reset_election_timer()

    @on(PreVote, paper="dissertation 9.6")
    def handle_pre_vote(self, source: str, m: PreVote) -> None:
        if source not in self.servers:
            return
        if m.term > self.term:
            self.become_follower(m.term)
        elif self.role == PRE_CANDIDATE and m.granted and m.asked == self.term + 1:
            self.record_vote(m.name)
            self.tally_pre_votes()

    @on(Vote, paper="5.2")
    def handle_vote(self, source: str, m: Vote) -> None:
        if source not in self.servers:
            return
        if m.term > self.term:
            self.become_follower(m.term)
        elif (
            self.role == CANDIDATE and m.granted and (m.term, m.candidate) == (self.term, self.name)
        ):
            # The name check excludes votes for a previous incarnation at this address.
            self.record_vote(m.name)
            self.tally_votes()

    def record_vote(self, voter: Name) -> None:
        if voter not in self.votes and self.configuration.votes(voter):
            self.votes = (*self.votes, voter)

    def tally_pre_votes(self) -> None:
        if self.configuration.quorums.is_phase1(self.votes):
            self.become_candidate()

    def tally_votes(self) -> None:
        """Become leader on a majority of votes; under C_old,new, on a majority of each set.

        Each server votes once per term, so a term has at most one leader (mutant R3).
        """
        if not self.configuration.quorums.is_phase1(self.votes):
            return
        if self.repair is None:
            self.become_leader()
        else:
            self.reset_election_timer()
            self.request_repair(self.snapshot_sources())

    # --- durability of entries --------------------------------------------------------------------

    # Entries are written behind (docs/contract.md, rule 30), so heartbeats, reads and replies do
    # not wait for the disk. An entry is committed once it is on the disks of a quorum: a follower
    # acknowledges, and the leader counts its own copy, only up to `last_synced`. A server that
    # loses later entries in a crash is like one that they never reached. That holds even if it has
    # executed them, because a quorum of others has them then.

    def last_synced(self) -> int:
        """Return the last index that is durable by the time a message sent now leaves."""
        return self.first_unsynced - 1 if self.first_unsynced else self.log.last_index

    def store_entries(self, entries: tuple[Entry, ...]) -> None:
        """Append at least one entry to this server's log."""
        last = self.log.last_index
        mark = self.term, last + len(entries)
        if not self.write_behind("log", self.log.append(*entries), mark):
            self.first_unsynced = 0
        elif not self.first_unsynced:
            self.first_unsynced = last + 1

    @on(Synced)
    def on_entries_synced(self, mark: tuple[int, int]) -> None:
        """Count or acknowledge entries, unless a later term may have replaced them since."""
        term, index = mark
        if term == self.term and 0 < self.first_unsynced <= index:
            self.first_unsynced = index + 1 if index < self.log.last_index else 0
            if self.role == LEADER:
                self.advance_commit()
            else:
                self.report_match()

    def send_match(self, leader: str, promise_ns: int = 0, round: int = 0) -> None:
        """Acknowledge the entries that match the leader's and are durable."""
        index, received = self.matched, 0
        if self.first_unsynced:
            index, received = min(index, self.last_synced()), index
        if self.repair is not None:
            index, received = min(index, self.last_acknowledgeable()), self.matched
        self.send(leader, Appended(self.term, True, index, promise_ns, received, round, self.name))

    # --- leader: append and send entries ----------------------------------------------------------

    def has_room(self) -> bool:
        in_flight = self.log.last_index - max(self.committed, self.term_start)
        return (
            self.transfer is None
            and self.role == LEADER
            and in_flight < self.params.pipeline_max
            and len(self.log) < self.params.log_entries_max
            and self.keeps_up()
        )

    def is_under_way(self, command: Command) -> bool:
        return any(command in self.log[index].commands for index in self.waiting_clients)

    def propose(self, clients: tuple[str, ...], batch: tuple[Command, ...]) -> None:
        """Append a batch of client commands, and remember the clients to reply to."""
        self.waiting_clients = self.waiting_clients.put(self.log.last_index + 1, clients)
        self.append(Entry(self.term, batch))

    def append_first_entry(self) -> None:
        """Append an entry of the new term without commands (section 8).

        A leader cannot commit entries of earlier terms by counting replicas (5.4.2), but they
        commit with this one. Only then does the leader know the commit index, which reads and
        membership changes need.
        """
        self.append(Entry(self.term))

    def append(self, entry: Entry) -> None:
        """Send `entry` to the followers that are ready for it, and append it to the leader's log.

        A leader only ever appends to its log (5.3). It sends first, so that the followers write in
        parallel with it (dissertation 10.2.1). Its own copy counts up to `last_synced`.

        A leader that crashes between sending and writing lacks an entry that others have. Its copy
        has not counted toward any visible commit, so it is like any server that the entry has not
        reached. No other entry can have the same index and term: the term was durable before the
        election, and this server never leads in that term again.
        """
        before = self.log.last_index
        before_term = self.term_at(before)
        index = before + 1
        message = AppendEntries(self.term, before, before_term, (entry,), self.committed, 0)
        window, progress = self.params.window_max, []
        for p in self.progress:
            if p.next == index and (
                index - p.match <= window if p.state == REPLICATE else p.floor == before
            ):
                self.send(server_of(p.name), message)
                p = Progress(
                    p.name, p.state, p.match, p.floor, index + 1, p.sent, p.due, p.beat
                )  # fmt: skip
            progress.append(p)
        self.progress = tuple(progress)
        self.release()
        self.store_entries((entry,))
        if entry.configuration is not None:
            self.adopt_configurations(index, (entry,))
            self.track_members(entry.configuration)
        if len(self.configuration.voters) == 1:
            self.advance_commit()

    def send_appends(self, p: Progress) -> Progress:
        """Send entries from `p.next` on, as far as flow control allows. Return the new progress."""
        log = self.log
        last = log.last_index
        while p.state != SNAPSHOT and p.next <= last:
            before = p.next - 1
            if before < log.base.index:
                return self.send_install_snapshot(p)
            if p.state == PROBE and before > p.floor:
                break
            if before - p.match >= self.params.window_max and p.state == REPLICATE:
                break
            entries = entries_after(log, before, self.params.window_max)
            self.send(
                server_of(p.name),
                AppendEntries(
                    self.term, before, self.term_at(before), entries, self.committed, 0
                ),
            )  # fmt: skip
            p = msgspec.structs.replace(p, next=p.next + len(entries))
        return p

    def send_install_snapshot(self, p: Progress) -> Progress:
        """Tell a follower to fetch a snapshot, and return its new progress."""
        base = self.log.base.index
        self.send(server_of(p.name), InstallSnapshot(self.term, base))
        return Progress(p.name, SNAPSHOT, p.match, base, base + 1)

    def track_members(self, configuration: Configuration) -> None:
        """Start probing the servers that `configuration` adds, and end the lease.

        Replication to servers that it removes continues until `finish_change`.
        """
        self.end_lease()
        servers = dict.fromkeys(map(server_of, configuration.names))
        self.track(configuration.name_at(server) for server in servers)

    def track(self, names: Iterable[Name]) -> list[Progress]:
        """Add and return a probing `Progress` for each of `names` whose address has none."""
        last = self.log.last_index
        known = {server_of(p.name) for p in self.progress} | {self.id}
        new = [Progress(n, PROBE, 0, last, last + 1) for n in names if server_of(n) not in known]
        self.progress = tuple(sorted((*self.progress, *new), key=lambda p: p.name))
        return new

    def progress_of(self, name: Name) -> Progress | None:
        return next((p for p in self.progress if p.name == name), None)

    # --- follower: append entries -----------------------------------------------------------------

    # Log matching (5.3): a follower accepts an entry only if its previous entry equals the
    # leader's, and then all earlier entries are equal too. `matched` is the index up to which the
    # follower knows this, either from a message or because the entries are committed.
    #
    # Links are datagrams, so pipelined messages often overtake each other. A follower buffers those
    # that arrive early. Its responses are cumulative: each one reports `matched`, and so replaces
    # all earlier responses.

    @on(AppendEntries, paper="5.2, 5.3")
    def handle_append_entries(self, source: str, m: AppendEntries) -> None:
        """Check that the logs match at `m.prev_index`, append, respond, and execute what is
        committed.
        """
        if self.leader != source and source not in self.servers:
            return
        if m.term < self.term:
            response = Appended(self.term, False, 0, 0, m.prev_index, 0, self.name)
            self.send(source, response)
            return
        if m.term > self.term or self.leader != source:
            self.follow_leader(source, m.term)
        promise = 0
        if not m.entries:
            if self.has_quiet_period():
                until = self.uptime + seconds(self.params.election_timeout_s[0])
                self.quiet_until, promise = max(self.quiet_until, until), self.own_promise_ns
                self.forget_earlier_hold()
            self.reset_election_timer()
        if self.installing:
            if m.round:  # acknowledge the heartbeat, but append nothing
                self.send_match(source, promise, m.round)
            return
        before = m.prev_index
        if before > self.matched:
            last = self.log.last_index
            if before > last and m.entries and self.streaming and self.buffer_message(m):
                return
            if before > last or self.term_at(before) != m.prev_term:
                index = last_not_above(self.log, before, m.prev_term)
                term = self.term_at(index)
                response = Appended(self.term, False, index, term, before, m.round, self.name)
                self.send(source, response)
                return
        self.append_from_leader(m)
        if self.buffered.held:
            self.drain_buffered()
        if not (m.entries and self.first_unsynced):  # otherwise `on_entries_synced` responds
            self.send_match(source, promise, m.round)
        committed = self.commit_limit(m)
        if self.repair is not None:
            committed = min(committed, self.last_executable())
        if committed > self.committed:
            self.execute_to(committed, later=self.params.acknowledge_first)

    def append_from_leader(self, m: AppendEntries) -> None:
        """Append the entries of `m` that are new. The logs must match at `m.prev_index`."""
        index = max(m.prev_index, self.matched)
        entries = m.entries[index - m.prev_index :]
        last = self.log.last_index
        if entries and last > index:
            # Skip entries that are present, and truncate only at the first conflict. A delayed
            # message has no conflict, and must not remove entries that arrived after it was sent.
            same = 0
            while same < len(entries) and index + same < last:
                if self.log[index + same + 1].term != entries[same].term:
                    self.truncate_log(index + same)
                    break
                same += 1
            index, entries = index + same, entries[same:]
        if entries:
            self.streaming = True
            room = self.params.log_entries_max - len(self.log)
            if len(entries) > room:
                self.observe("log_full")
                entries = fit(entries, room)
        if entries:
            self.store_entries(entries)
            self.adopt_configurations(index + 1, entries)
        self.matched = max(self.matched, index + len(entries))

    def truncate_log(self, last: int) -> None:
        """Remove the entries after `last`, and the configurations among them."""
        assert last >= self.commit_index, f"truncating below commit index {self.commit_index}"
        self.log, self.first_unsynced = self.log.truncate(last), 0  # later effects wait for this
        if self.configurations[-1][0] > last:
            self.observe("configuration_overwritten", self.configurations[-1][0])
        self.configurations = tuple(c for c in self.configurations if c[0] <= last)
        self.review_damage()

    def adopt_configurations(self, first: int, entries: tuple[Entry, ...]) -> None:
        """Record the configurations among `entries`, which were appended from index `first` on."""
        for index, entry in enumerate(entries, first):
            if entry.configuration is not None:
                self.configurations = (*self.configurations, (index, entry.configuration))

    def commit_limit(self, m: AppendEntries) -> int:
        """Return the index up to which a follower may commit after `m`.

        It never exceeds `matched`, because later entries may be about to be overwritten.
        """
        return min(m.committed, self.matched)

    def buffer_message(self, m: AppendEntries) -> bool:
        """Buffer an out-of-order message, one per `prev_index`. Return False if it does not fit.

        The limits protect memory, so they count the received size, not what a leader should send.
        """
        if m.prev_index not in self.buffered.held:
            size_bytes = size(m)
            if not self.buffered.fits(size_bytes, BUFFERED_MAX, BUFFERED_BYTES_MAX):
                return False
            self.buffered = self.buffered.put(m.prev_index, m, size_bytes)
        return True

    def drain_buffered(self) -> None:
        """Append the buffered messages that now follow the log, and drop obsolete ones."""
        while (m := self.buffered.get(self.matched)) is not None:
            self.buffered = self.buffered.without([self.matched])
            self.append_from_leader(m)
        self.buffered = self.buffered.without([i for i in self.buffered.held if i < self.matched])

    # --- leader: count responses and commit -------------------------------------------------------

    @on(Appended, paper="5.3")
    def handle_appended(self, source: str, m: Appended) -> None:
        """Update a follower's progress, send it more entries, and advance the commit index."""
        if source not in self.servers:
            return
        if m.term > self.term:
            self.become_follower(m.term)
            return
        if m.term < self.term or self.role != LEADER:
            return  # a response to an earlier leader proves nothing about this term (R6)
        if m.index > self.log.last_index:
            return  # invalid: a follower cannot match more than the leader has
        p = next((p for p in self.progress if p.name == m.name), None)
        if p is None:
            self.track_new_name(source, m.name)
            return
        if m.round:
            self.extend_lease(m)
            self.record_round_ack(m.name, m.round)
        old = p
        p = p.advance(m.index) if m.success else self.back_off(p, m)
        if self.losses and p.match > old.match:
            self.losses = self.losses.discard(p.name)
        if 0 < p.beat <= m.round and max(p.match, m.received) < p.due and p.state != SNAPSHOT:
            # Entries sent a whole heartbeat before this round are still missing: resend them.
            self.losses = self.losses.put(p.name, min(self.losses.get(p.name, 0) + 1, LOSSES_MAX))
            p = Progress(p.name, PROBE, p.match, p.floor, p.floor + 1)
        if p.next <= self.log.last_index:
            p = self.send_appends(p)
        if p is not old:
            self.progress = tuple([p if q is old else q for q in self.progress])
            if p.match > self.committed and p.match > old.match:
                self.advance_commit()
            self.on_follower_progress(p)

    def back_off(self, p: Progress, m: Appended) -> Progress:
        """Return the progress after a follower rejected the entry at `m.rejected` (5.3).

        The leader skips whole terms: it probes at its last entry whose term is at most the
        follower's term at `m.index`, because no later entry can match.
        """
        if p.state == SNAPSHOT:
            return self.send_install_snapshot(p) if m.rejected == p.floor else p
        if m.rejected <= p.match or (p.state == PROBE and m.rejected != p.floor):
            return p  # a response to an earlier probe
        if m.index < self.log.base.index:
            return self.send_install_snapshot(p)
        floor = min(last_not_above(self.log, m.index, m.index_term), m.rejected - 1)
        floor = max(floor, p.match)
        return Progress(p.name, PROBE, p.match, floor, floor + 1)

    def on_follower_progress(self, p: Progress) -> None:
        """Resume a membership change or a transfer that waits for this follower."""
        if self.change_pending and self.role == LEADER:
            self.advance_change()
        if self.transfer is not None and self.transfer.name == p.name:
            self.invite_if_caught_up(p)

    def advance_commit(self) -> None:
        index = self.quorum_index()
        if index > self.committed and self.may_commit(index):
            self.execute_to(index)
            self.on_slice_executed()

    def quorum_index(self) -> int:
        """Return the highest index that a quorum holds, or `committed` if that is higher.

        Under C_old,new this takes a majority of each set (section 6). A leader that is not a voter
        does not count itself.
        """
        held = [(p.match, p.name) for p in self.progress]
        held.append((self.last_synced(), self.name))
        held.sort(reverse=True)
        quorums, names = self.configuration.quorums, []
        for index, name in held:
            if index <= self.committed:
                break
            names.append(name)
            if quorums.is_phase2(names):
                return index
        return self.committed

    def may_commit(self, index: int) -> bool:
        """Return whether the entry at `index` may be committed by counting its replicas (5.4.2).

        Only entries of the current term may; earlier ones commit with them. An entry of an older
        term can be on a majority and still be overwritten, by a leader that was elected before it
        got there (figure 8, mutant R2).
        """
        return self.term_at(index) == self.term

    # --- execution --------------------------------------------------------------------------------

    def upcoming_commands(self) -> tuple[Command, ...]:
        return self.log[self.committed + 1].commands

    def _has_proposed_next(self) -> bool:
        return self.committed + 1 in self.waiting_clients

    def execute_next(self) -> int:
        """Execute the next committed entry, reply to its clients, and return its size in bytes."""
        index = self.committed + 1
        entry, waiting = self.log[index], self.waiting_clients
        clients = waiting.get(index, ()) if waiting else ()
        self.in_flight_bytes -= self.execute_batch(entry.commands, clients)
        if clients:
            self.waiting_clients = waiting.remove(index)
        if entry.configuration is not None:
            self.commit_configuration(index, entry.configuration)
        return self.end_batch(entry.commands)

    def commit_configuration(self, index: int, configuration: Configuration) -> None:
        """Drop the configurations before the one at `index`, which is now committed."""
        self.configurations = tuple(c for c in self.configurations if c[0] >= index)
        if not configuration.old:
            self.observe("members", index, configuration.members)
        self.recover_if_member(configuration)

    def on_slice_executed(self) -> None:
        if self.role == LEADER:
            if self.reads:
                self.serve_reads()
            if self.change_pending:
                self.advance_change()

    # --- heartbeats -------------------------------------------------------------------------------

    @on(Timer("heartbeat"), paper="5.2")
    def tick_heartbeat(self) -> None:
        """Send a heartbeat round, and record what was sent before it to detect loss
        (progress.py).
        """
        base = self.log.base.index
        self.progress = tuple(
            self.send_install_snapshot(p) if p.floor < base else p for p in self.progress
        )
        self.begin_round()
        for lossy in [p for p in self.progress if self.losses.get(p.name) == LOSSES_MAX]:
            self.repeat_first_entries(lossy)
        acked = self.acked
        self.progress = tuple(
            msgspec.structs.replace(p, sent=p.next - 1, due=p.sent, beat=self.round)
            if acked.get(p.name, 0) >= p.beat and not self.is_congested(server_of(p.name))
            else p  # keep the marks until that heartbeat is acknowledged
            for p in self.progress
        )
        self.set_timer("heartbeat", seconds(self.params.heartbeat_s))
        p = self.progress_of(self.transfer.name) if self.transfer is not None else None
        if p is not None:
            self.invite_if_caught_up(p)  # repeat it, because TimeoutNow can be lost

    def repeat_first_entries(self, p: Progress) -> None:
        """Send the first unacknowledged entries again, unless the follower is silent or busy."""
        is_heard = p.name in self.responsive_peers()
        if is_heard and p.state != SNAPSHOT and not self.is_congested(server_of(p.name)):
            self.send_appends(Progress(p.name, PROBE, p.match, p.floor, p.floor + 1))

    def send_round(self) -> None:
        if self.params.reads == "lease":
            # A round that followers without leases have confirmed may still get promises.
            recent = [s for s in self.lease_rounds if s.round > self.confirmed - LATE_ROUNDS_MAX]
            self.lease_rounds = (*recent, SentRound(self.round, self.uptime))
            if self.is_read_quorum((self.id,)):
                self.leased_until = self.uptime + self.lease_ns()
        last: AppendEntries | None = None
        for p in self.progress:
            last = self.send_heartbeat(p, last)

    def send_heartbeat(self, p: Progress, last: AppendEntries | None = None) -> AppendEntries:
        """Send an empty AppendEntries to a follower, and return it.

        The message follows `p.floor`, so it need not wait for entries in flight. Most followers
        share that index, so the `last` message can often be reused.
        """
        at = max(p.floor, self.log.base.index)
        if last is None or last.prev_index != at:
            last = AppendEntries(self.term, at, self.term_at(at), (), self.committed, self.round)
        self.send(server_of(p.name), last)
        return last

    @on(AnnounceCommit)
    def handle_announce_commit(self, source: str, m: AnnounceCommit) -> None:
        """Send an empty AppendEntries that belongs to no round, for its commit index.

        The response has round 0, like that to an entry. So it confirms no read, extends no lease,
        and counts neither for CheckQuorum nor for loss detection. The follower restarts its quiet
        period, which can only end later than a lease assumes.
        """
        if source != self.id or self.role != LEADER:
            return
        for p in self.progress:
            if p.state == REPLICATE and (server := server_of(p.name)) in m.to:
                at = max(p.floor, self.log.base.index)
                self.send(
                    server, AppendEntries(self.term, at, self.term_at(at), (), self.committed, 0)
                )

    def on_quorum_lost(self) -> None:
        self.become_follower(self.term)

    # --- reads ------------------------------------------------------------------------------------

    # Reads that bypass the log (section 8; dissertation 6.4).
    #
    # ReadIndex is implemented by `concur.parts.reads`, with heartbeats as its rounds. A read that
    # arrives at time t must reflect every command that completed before t. Such a command was
    # committed by the leader of some term:
    #
    # * An earlier term. The command is in this leader's log (leader completeness, 5.4.3), and
    #   commits no later than this leader's first entry, for which `read_index` waits.
    # * This term. The command has been executed here.
    # * A later term. This is impossible. Its leader would have been elected before t, yet a quorum
    #   has acknowledged, in this term, a heartbeat sent after t. That quorum intersects the one
    #   that elected the next leader, and terms only grow. The quorums intersect during a membership
    #   change too: the two leaders' configurations are equal or adjacent, and C_old,new needs a
    #   majority of each set.
    #
    # Leases (`reads="lease"`; dissertation 6.4.1) save the round. After a heartbeat, a follower
    # neither votes nor campaigns for T, the minimum election timeout, by its own clock. Once a
    # quorum has acknowledged a heartbeat sent at time s, no other leader can be elected before s +
    # T, and until then the leader serves reads immediately. Five details matter:
    #
    # * Settings. Servers may differ in T, and only those with leases keep to it after a restart. So
    #   the leader counts what each follower has promised (`concur.parts.leases`).
    # * Drift. All times are `uptime`, which ignores jumps of the wall clock and runs within a
    #   fraction r (`clock_drift_ppm_max`) of the true rate. T lasts T/(1-r) on a slow clock and
    #   T/(1+r) on a fast one. The lease must expire on a slow leader before the quiet period does
    #   on a fast follower, so it lasts T(1-r)/(1+r) from when the heartbeat was sent. If clocks
    #   drift further, reads can be stale (mutant R9).
    # * Restarts. A restarted follower has forgotten its quiet period, so it waits T before it votes
    #   or campaigns: the T that it promised, whatever its parameters are now. A wiped follower has
    #   a new name, and the old name never votes again.
    # * Transfers. TimeoutNow lets a candidate bypass the quiet period, and can be delayed for any
    #   time. A leader that has sent it holds no lease for the rest of its term.
    # * Membership changes. A new configuration ends the lease, and heartbeats sent before it grant
    #   none.

    def read_index(self) -> int:
        """Return the index that must be executed before a read that arrives now is served.

        A leader does not know the commit index until its first entry commits (mutant R9 does not
        wait for that).
        """
        return max(self.term_start, self.committed)

    def executed_index(self) -> int:
        return self.committed

    def is_read_quorum(self, replicas: tuple[str, ...]) -> bool:
        # The first element is this server's address, but quorums count names.
        return self.configuration.quorums.is_phase1((self.name, *replicas[1:]))

    def serve_reads(self) -> None:
        """Serve reads, and reply to rejoin requests, as confirmed rounds allow."""
        super().serve_reads()
        if self.pending_rejoins and self.pending_rejoins[0][2] <= self.confirmed:
            ready = [a for a in self.pending_rejoins if a[2] <= self.confirmed]
            self.pending_rejoins = self.pending_rejoins[len(ready) :]
            for server, name, _ in ready:
                if not self.configuration.name_at(server):
                    self.send(server, NotNeeded(name))

    def extend_lease(self, m: Appended) -> None:
        for sent in self.lease_rounds:
            if sent.round == m.round and m.promise_ns > 0:
                until = self.record_promise(m.name, m.promise_ns, sent.at_ns, self.lease_ns())
                self.leased_until = max(self.leased_until, until)

    def holds_lease(self) -> bool:
        return (
            self.params.reads == "lease"
            and not self.sent_timeout_now
            and self.committed >= self.term_start
            and self.uptime < self.leased_until
        )

    def lease_ns(self) -> int:
        """Return the duration of a lease on the leader's clock (mutant R9 doubles it)."""
        drift = self.params.clock_drift_ppm_max
        shortest = seconds(self.params.election_timeout_s[0])
        return shortest * (1_000_000 - drift) // (1_000_000 + drift)

    def end_lease(self) -> None:
        self.lease_rounds, self.leased_until, self.promised_until = (), 0, Map()

    # --- snapshots (section 7) --------------------------------------------------------------------

    def stored_log(self) -> StoredLog:
        batches = tuple([entry.commands for entry in stored_after(self.log, self.committed)])
        last = max(self.last_executable(), self.log.base.index)
        return StoredLog((self.term_at(last),), batches[: last - self.committed])

    def executed_mark(self) -> Mark | None:
        # While a fetched snapshot is being saved, the log does not reach the executed state.
        if self.installing or self.lacks_snapshot():
            return None
        return self.committed, str(self.term_at(self.committed))

    def membership(self) -> tuple[str, ...]:
        """Return the configuration as of `committed`, encoded for a snapshot."""
        at, configuration = next(c for c in reversed(self.configurations) if c[0] <= self.committed)
        return configuration.for_snapshot(at)

    @on(InstallSnapshot, paper="7")
    def handle_install_snapshot(self, source: str, m: InstallSnapshot) -> None:
        if m.term < self.term or source not in self.servers:
            return  # the response to the next heartbeat carries this server's term
        if m.term > self.term or self.leader != source:
            self.follow_leader(source, m.term)
        if m.index > self.committed:
            self.fetch_snapshot(source)

    def round_trip_max_s(self) -> float:
        return self.params.election_timeout_s[0]

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return self.role != LEADER and mark[0] > self.committed and mark[0] >= self.log.base.index

    def check_snapshot(self, snapshot: Snapshot) -> None:
        """Raise BadInput if a fetched snapshot has an invalid term or configuration."""
        index, term = snapshot_position(snapshot.mark)
        at, configuration = configuration_in(snapshot)
        decode(encode((term, (at, configuration))), tuple[Count, tuple[Count, Configuration]])
        if at > index or not configuration.voters:
            raise BadInput(f"snapshot at index {index}: invalid {configuration} at index {at}")

    def take_over(self, snapshot: Snapshot) -> None:
        """Continue from a fetched snapshot, which the state machine has just loaded.

        Unless the log contains the snapshot's last entry, nothing is appended until the snapshot is
        durable, so the server acknowledges nothing that a crash would lose.
        """
        index, term = snapshot_position(snapshot.mark)
        if term > self.term or self.role != FOLLOWER:
            # A candidate steps down too: its log lacks committed entries, so it could not lead.
            self.become_follower(max(term, self.term))
        self.committed = index
        if self.log.base.index < index <= self.log.last_index:
            same = self.term_at(index) == term
            self.observe("snapshot_of_prefix" if same else "snapshot_over_conflict", index)
        if self.holds(index, term):
            # The entry is committed, so every later leader has it and it is never truncated.
            self.matched = max(self.matched, index)
        else:
            self.installing = index
        self.configurations = self.configurations_after(snapshot)
        configuration = self.configurations[0][1]
        if not configuration.old:
            self.observe("members", self.configurations[0][0], configuration.members)
        if not self.installing:
            self.recover_if_member(configuration)
        if self.repair is not None:
            self.reset_election_timer()  # it may not have known that it is a voter

    def cut_log(self, snapshot: Snapshot) -> None:
        """Compact the log up to a snapshot that is now durable, keeping a tail for slow
        followers.
        """
        index, term = snapshot_position(snapshot.mark)
        log = self.log
        if self.holds(index, term):
            covered = (log[at].commands for at in range(index, log.base.index, -1))
            last = index - self.entries_to_keep(self.params.lag_max, covered)
            if self.repair is not None:
                last = max([last, *(at for at in self.repair.damaged if at <= index)])
            if last > log.base.index:
                self.write_behind("log", log.compact(last, (self.term_at(last), "")))
                self.observe("log_cut", last)
        elif index > log.base.index:
            # Discard a whole log that conflicts with the snapshot or ends before it (section 7),
            # even if it matches the leader's. A leader whose log conflicts with a committed entry
            # has been deposed, and a majority no longer accepts its entries.
            self.log = Log((), Base(index, (term, "")))
            self.matched, self.first_unsynced = index, 0
            self.observe("log_cut", index)
        # Otherwise this server could later send a follower entries that were never committed.
        agrees = index < self.log.base.index or self.term_at(index) == term
        assert agrees, f"the log conflicts with the snapshot at index {index}, term {term}"
        if index <= self.log.last_index:
            self.matched = max(self.matched, index)  # committed entries are in the leader's log
        if index >= self.installing > 0:
            self.installing = 0
            self.recover_if_member(self.configurations[0][1])
            self.report_match()
        self.review_damage()

    def configurations_after(
        self, snapshot: Snapshot | None
    ) -> tuple[tuple[int, Configuration], ...]:
        """Return the snapshot's configuration, or the initial one, and the later ones in the
        log.
        """
        start, first = 0, (0, Configuration(self.config.members))
        if snapshot is not None:
            start, term = snapshot_position(snapshot.mark)
            first = configuration_in(snapshot)
            if not self.holds(start, term):
                return (first,)
        later = tuple(
            (index, entry.configuration)
            for index, entry in self.log.items()
            if index > start and entry.configuration is not None and not self.is_damaged(entry)
        )
        return (first, *later)

    def report_match(self) -> None:
        """Tell the leader, without waiting for a heartbeat, that more has become durable."""
        if self.leader:
            self.send_match(self.leader)

    # --- membership changes -----------------------------------------------------------------------

    # Joint consensus (section 6; dissertation 4.2).
    #
    # A configuration is a log entry, and applies on each server as soon as it is appended there. If
    # the entry is overwritten, the previous configuration applies again. A change from C_old to
    # C_new takes two entries. Under the first, C_old,new, elections and commits need a majority of
    # C_old and a majority of C_new. Once it is committed, the leader appends C_new. C_old and C_new
    # can never both decide alone:
    #
    # * Until C_old,new is committed, every leader uses C_old or C_old,new, and so needs a majority
    #   of C_old. A majority of C_new alone decides nothing.
    # * Once it is committed, every later leader has it (leader completeness), so a majority of
    #   C_old alone decides nothing.
    # * C_new is appended only then. Its majorities intersect each other, and every quorum of
    #   C_old,new.
    #
    # Learners receive entries but do not count toward quorums. They are part of the configuration
    # so that a new leader keeps replicating to them.

    @on(ChangeMembers, paper="6")
    @from_operators
    def handle_change_members(self, source: str, m: ChangeMembers) -> None:
        """Start the change that an operator requests, or reject it."""
        known = self.config.universe
        if self.role != LEADER:
            self.reject_order(source, m.number, "it does not lead")
        elif not m.members or {*m.members, *m.learners} - set(known):
            self.reject_order(source, m.number, f"members must be among {', '.join(known)}")
        elif self.change is not None and source != self.change.operator:
            self.reject_order(source, m.number, "another operator's change is in flight")
        elif self.transfer is not None:
            self.reject_order(source, m.number, "leadership is being handed over")
        else:
            learners = tuple(sorted(set(m.learners) - set(m.members)))
            members = tuple(dict.fromkeys(m.members))
            before, change = self.change, Change(members, learners, source, m.number)
            self.change = change
            # A newcomer is tracked under its address until a response reveals a newer name.
            for p in self.track((*members, *learners)):
                self.send_heartbeat(p)
            self.advance_change()
            repeated = before is not None and before.number == change.number
            if self.change is not None and not repeated:
                self.set_timer("change", seconds(self.params.election_timeout_s[1]))

    def reject_order(self, operator: str, number: int, why: str) -> None:
        """Send an operator the reason for a rejection, with the leader's address if it is known."""
        hint = self.leader if self.leader != self.id or self.role == LEADER else ""
        self.send(operator, Refused(number, hint, why))

    def advance_change(self) -> None:
        """Take the next step toward `target_configuration`, if its preconditions hold."""
        self.change_pending = True  # until `finish_change`
        if self.role != LEADER or not self.may_change_members():
            return
        now, target = self.configuration, self.target_configuration()
        if not now.old:
            newcomers = [name for name in target.voters if name not in now.voters]
            self.advance_catch_up(newcomers)
            same_learners = set(target.learners) == set(now.learners)
            if not newcomers and same_learners and set(target.voters) == set(now.voters):
                self.finish_change()
                return
            if any(not c.done for c in self.catching_up):
                return
        self.append(Entry(self.term, (), self.next_configuration(target)))

    def may_change_members(self) -> bool:
        """Return whether the current configuration and this term's first entry are both committed.

        Without the second condition, a leader could start a change concurrently with an earlier
        leader's change, of which it does not know whether it is committed. Joint consensus would
        still be safe. The single-server changes of dissertation 4.1, which take one entry and no
        joint majority, would not (D. Ongaro, raft-dev, July 2015; mutant R1). This implementation
        uses joint consensus, which replaces a wiped server in one change, and keeps the rule
        anyway.
        """
        return self.committed >= max(self.term_start, self.configurations[-1][0])

    def target_configuration(self) -> Configuration:
        """Return the requested membership, or else the current one, with each server's newest name.

        A server that lost its disk is thereby replaced by its successor at the same address.
        """
        now, change = self.configuration, self.change
        named = {server_of(p.name): p.name for p in self.progress} | {self.id: self.name}
        if change is None:
            voters, learners = now.members, tuple(server_of(n) for n in now.learners)
        else:
            voters, learners = change.voters, change.learners
        return Configuration(
            tuple(named.get(server, server) for server in voters),
            (),
            tuple(named.get(server, server) for server in learners),
        )

    def advance_catch_up(self, newcomers: list[Name]) -> None:
        """Advance the catch-up rounds of the servers that are to become voters (dissertation
        4.2.1).

        The leader replicates to a newcomer before it adds it to any configuration. A round ends
        when the newcomer has what the leader had when the round began. The newcomer joins once a
        round took less than an election timeout or left nothing to send, so it does not delay
        commits.
        """
        shortest = seconds(self.params.election_timeout_s[0])
        last, known = self.log.last_index, {c.name: c for c in self.catching_up}
        found = []
        for name in newcomers:
            c = known.get(name) or CatchUp(name, last, self.uptime, 1)
            p = self.progress_of(name)
            if p is not None and p.match >= c.goal and not c.done:
                # A round with nothing to send would never end: no acknowledgement would come.
                if p.match == last or self.uptime - c.since_ns < shortest:
                    c = msgspec.structs.replace(c, done=True)
                else:
                    c = CatchUp(name, last, self.uptime, c.round + 1)
            found.append(c)
        self.catching_up = tuple(found)

    def next_configuration(self, target: Configuration) -> Configuration:
        """Return the next configuration on the way to `target`. Voters change only via
        C_old,new.
        """
        now = self.configuration
        if now.old:
            return Configuration(now.voters, (), now.learners)
        if set(now.voters) == set(target.voters):
            return Configuration(now.voters, (), target.learners)
        return Configuration(target.voters, now.voters, target.learners)

    def finish_change(self) -> None:
        """Complete a change whose target configuration is committed.

        The operator gets its reply after a heartbeat round, like a read, because a deposed leader
        may have a stale view of the membership.

        A leader that is not in C_new has managed the cluster until now without counting itself. It
        invites the most up-to-date voter to campaign, and steps down.

        Removed servers are told once that C_new is committed. Until a server knows that (a restart
        forgets it), it still campaigns, without counting its own vote: C_new may have reached only
        removed servers, and then no other log can win (dissertation 4.2.2). Servers with a live
        leader ignore it.
        """
        now, change = self.configuration, self.change
        self.change_pending, self.catching_up = False, ()
        for p in self.progress:
            if p.name not in now.names:
                self.send_heartbeat(p)  # carries the commit index, which covers C_new
        self.progress = tuple(p for p in self.progress if p.name in now.names)
        stays = now.votes(self.name)
        if change is not None:
            self.change = None
            self.cancel_timer("change")
            if stays:
                self.acknowledge_order(change.operator, change.number)
            else:  # no round is possible, but this leader has just committed the change
                self.send(change.operator, Done(change.number))
        if not stays:
            best = max(self.progress, key=lambda p: (now.votes(p.name), p.match))
            self.send(server_of(best.name), TimeoutNow(self.term))
            self.become_follower(self.term)

    @on(Timer("change"), paper="dissertation 4.2.1")
    def on_change_timeout(self) -> None:
        """Abort the change if a newcomer is silent or has needed more than ROUNDS_MAX rounds."""
        if self.role != LEADER or self.change is None:
            return
        rounds_per_timeout = 1 + int(self.params.election_timeout_s[1] / self.params.heartbeat_s)
        for c in self.catching_up:
            missed = self.round - self.acked.get(c.name, 0)
            silent = self.progress_of(c.name) is None or missed > rounds_per_timeout
            if not c.done and (silent or c.round > ROUNDS_MAX):
                why = "does not answer" if silent else "does not keep up"
                self.abort_change(self.change, f"{server_of(c.name)} {why}")
                return
        self.set_timer("change", seconds(self.params.election_timeout_s[1]))

    def abort_change(self, change: Change, why: str) -> None:
        self.change = None
        self.reject_order(change.operator, change.number, why)
        self.observe("change_given_up", why)
        self.advance_change()

    # --- leadership transfer ----------------------------------------------------------------------

    @on(TransferLeadership, paper="dissertation 3.10")
    @from_operators
    def handle_transfer_leadership(self, source: str, m: TransferLeadership) -> None:
        """Stop taking commands, bring `m.to` up to date, and then send it TimeoutNow.

        If it has not taken over within an election timeout, this leader resumes.
        """
        now = self.configuration
        name = now.name_at(m.to)
        if self.role != LEADER:
            self.reject_order(source, m.number, "it does not lead")
        elif m.to == self.id:
            if self.committed >= self.term_start:
                self.acknowledge_order(source, m.number)
            else:
                self.reject_order(source, m.number, "it leads, but has committed nothing yet")
        elif name not in now.voters or (p := self.progress_of(name)) is None:
            self.reject_order(source, m.number, f"{m.to} has no vote")
        elif self.change is not None or now.old or not self.may_change_members():
            # This ignores `change_pending`, so a wiped, silent server does not block a transfer.
            self.reject_order(source, m.number, "members are changing")
        elif self.transfer is not None:
            self.reject_order(source, m.number, "another transfer is active")
        else:
            self.transfer = Transfer(name, source, m.number)
            self.set_timer("transfer-leadership", seconds(self.params.election_timeout_s[1]))
            self.invite_if_caught_up(p)

    def invite_if_caught_up(self, p: Progress) -> None:
        if p.match == self.log.last_index:
            self.sent_timeout_now = True
            self.send(server_of(p.name), TimeoutNow(self.term))

    @on(TimeoutNow, paper="dissertation 3.10")
    def handle_timeout_now(self, source: str, m: TimeoutNow) -> None:
        invited = m.term == self.term and source in self.servers
        if invited and self.role != LEADER and self.may_campaign():
            self.become_candidate(invited=True)

    @on(Timer("transfer-leadership"), paper="dissertation 3.10")
    def on_transfer_leadership_timeout(self) -> None:
        transfer = self.transfer
        if transfer is not None:
            self.transfer = None
            self.reject_order(
                transfer.operator, transfer.number, f"{transfer.name} did not take over"
            )
            self.flush()

    # --- rejoining after a lost disk --------------------------------------------------------------

    # A wiped server has forgotten its votes, and entries that others rely on it to hold
    # (docs/contract.md, rule 19). If it kept its identity, a term could have two leaders, and a
    # committed entry could be on too few disks. A voter is therefore identified by a name that
    # consists of its address and `born`, the incarnation in which its disk was first written: `r3`
    # at first, and `r3#7` after a wipe in incarnation 7. Configurations and `voted_for` hold names.
    # Votes, pre-votes and acknowledgements carry the sender's name, and count only for that name.
    # It follows that:
    #
    # * The old name has crashed permanently, which is a fault that Raft tolerates: any number of
    #   crashes preserves safety, and a minority preserves progress. Its delayed messages are true
    #   statements by a server that has since crashed. They count for the old name while a
    #   configuration contains it, and not at all afterward. No message from the new name ever
    #   counts for the old one.
    # * The new name is a new server without obligations. The leader learns of it from Rejoin, or
    #   from a response under an unknown name. It lets the server catch up, and then replaces the
    #   old name by joint consensus, as an operator would replace a broken machine.
    #
    # Voting. The server may vote immediately, like any newcomer. A candidate counts only the names
    # in its own configuration, and if that contains `r3#7`, a leader has added it. The server
    # campaigns only once it durably knows a committed configuration with its name. Campaigning
    # earlier would be safe but useless.
    #
    # Delayed votes. A vote for the old name must not elect the new one, whose log differs. `Vote`
    # therefore names the candidate, and `voted_for` keeps a voter from voting for both.
    #
    # Uniqueness. `born` is part of the first record on the disk, so it is durable before the server
    # sends anything (docs/contract.md, rule 5), and incarnations are never reused. A restart that
    # finds an empty disk may follow a wipe whose first record was lost, so it takes a new name.
    #
    # Fault tolerance. Of N voters, (N-1)/2 may be lost at a time. A majority of C_old then remains
    # to commit C_old,new, and C_new has the same survivors and more. Further disks may be lost once
    # those voters are replaced (the observation "recovered"). If a majority is lost, the cluster
    # stops committing for good, but never returns a wrong result.
    #
    # A spare or a removed server has nothing to recover. The leader confirms its own leadership,
    # and then tells the server so with NotNeeded.

    def send_rejoin(self) -> float:
        self.broadcast(tuple(r for r in self.servers if r != self.id), Rejoin(self.name))
        return self.params.election_timeout_s[1]

    @on(Rejoin)
    def handle_rejoin(self, source: str, m: Rejoin) -> None:
        """Start replacing a wiped server, or arrange to tell it that it is not a member."""
        if self.role != LEADER:
            return
        known = {server_of(p.name) for p in self.progress}
        if source in known:
            self.track_new_name(source, m.name)
            if self.change_pending:
                self.advance_change()
        elif (
            source in self.servers
            and self.may_change_members()
            and not any(a[:2] == (source, m.name) for a in self.pending_rejoins)
        ):
            # The sender is no member, provided that this server still leads. The next regular
            # heartbeat confirms that; an immediate round would let senders trigger any number of
            # rounds. A repeated request does not delay the reply. One entry per server bounds the
            # list.
            others = tuple(a for a in self.pending_rejoins if a[0] != source)
            self.pending_rejoins = (*others, (source, m.name, self.round + 1))

    def track_new_name(self, source: str, name: Name) -> None:
        """Restart replication to a server that reports a newer name.

        It has lost its disk, so the acknowledgements of its old name do not apply to it.
        """
        for p in self.progress:
            if server_of(p.name) == source and born_of(name) > born_of(p.name):
                last = self.log.last_index
                fresh = Progress(name, PROBE, 0, last, last + 1)
                self.progress = tuple(fresh if q is p else q for q in self.progress)
                self.send_heartbeat(fresh)
                self.change_pending = True
                return

    def recover_if_member(self, configuration: Configuration) -> None:
        """End recovery if the committed `configuration` contains this name and is not joint."""
        if self.recovering and self.name in configuration.names and not configuration.old:
            self.end_recovery()

    @on(NotNeeded)
    def handle_not_needed(self, source: str, m: NotNeeded) -> None:
        if self.recovering and m.name == self.name and source in self.servers:
            self.end_recovery()

    def end_recovery(self) -> None:
        self.finish_rejoin()
        self.reset_election_timer()

    # --- repairing damaged storage ----------------------------------------------------------------

    # Protocol-aware recovery (Alagappan and others, FAST 2018). Storage keeps everything but the
    # commands twice, so a damaged server still knows its term, its vote, its configurations and the
    # term of each entry. It therefore votes and appends as before. It executes only up to the
    # damage, and does not lead. The mutants are in `tests/mutants/raft_repair.py`.
    #
    # * An index and a term identify an entry, so a copy from any server will do, even while there
    #   is no leader. So will a snapshot that covers the index.
    # * A leader overwrites a damaged entry that conflicts with its log, like any other.
    # * An entry without a copy may have been committed. The server waits, unless `may_discard`.
    #
    # Placeholders are durable, so a crash only restarts the repair.

    @staticmethod
    def outline(entry: Entry) -> Entry:
        return placeholder(entry.term) if entry.commands else entry

    @staticmethod
    def is_damaged(entry: Entry) -> bool:
        return entry.configuration == DAMAGED

    def lacks_snapshot(self) -> bool:
        return self.repair is not None and self.committed < self.log.base.index

    def last_executable(self) -> int:
        """Return the index up to which no damage is in the way of execution."""
        if self.lacks_snapshot():
            return 0
        repair = self.repair
        return repair.damaged[0] - 1 if repair and repair.damaged else self.log.last_index

    def last_acknowledgeable(self) -> int:
        """Return the index before the first configuration that damage keeps from being executed.

        Once a change is committed, the old servers may be destroyed, and their copies with them.
        """
        last = max(self.last_executable(), self.committed)
        return next((at - 1 for at, _ in self.configurations if at > last), self.log.last_index)

    def find_damage(self, snapshot: Snapshot | None) -> None:
        damaged = tuple([index for index, entry in self.log.items() if self.is_damaged(entry)])
        if damaged or (snapshot is None and self.log.base.index):
            self.repair = Repair(damaged)
            self.observe("repairing", len(damaged))
            self.set_timer("repair", 0)

    def review_damage(self) -> None:
        """Forget the damage that has left the log, and end the repair if that was all."""
        if self.repair is None:
            return
        log, before = self.log, self.repair.damaged
        damaged = tuple([at for at in before if at in log and self.is_damaged(log[at])])
        if not damaged and not self.lacks_snapshot():
            self.repair = None
            self.cancel_timer("repair")
            self.observe("repaired")
        elif damaged != before:
            self.repair = Repair(damaged)

    @on(Timer("repair"))
    def on_repair_timeout(self) -> None:
        self.store_copies()
        self.request_repair(self.snapshot_sources())

    def request_repair(self, peers: tuple[str, ...]) -> None:
        """Ask `peers` for the snapshot if that is lost, and otherwise for the damaged entries."""
        if (repair := self.repair) is None:
            return
        missing = (at for at in repair.damaged if at not in repair.fetched)
        indices = [self.log.base.index] if self.lacks_snapshot() else islice(missing, WANTED_MAX)
        wanted = tuple([(at, self.term_at(at)) for at in indices])
        if self.feature_level >= QUOTAS:
            self.broadcast(peers, RequestRepair(self.term, wanted, self.lacks_snapshot()))
        elif self.leader:  # an earlier release can help only with its next snapshot
            self.fetch_snapshot(self.leader)
        self.set_timer("repair", seconds(self.params.election_timeout_s[0]))

    @on(RequestRepair)
    def handle_request_repair(self, source: str, m: RequestRepair) -> None:
        if source not in self.servers or not m.wanted or self.is_congested(source, CATCH_UP):
            return
        if m.term > self.term:
            self.become_follower(m.term)
        index, term = first = m.wanted[0]
        is_saved = self.saved is not None and self.saved.mark[0] >= index
        if m.snapshot and not is_saved and self.holds(index, term):
            self.snapshot_through(index)
        entries = () if m.snapshot else intact_copies(self.log, m.wanted)
        in_snapshot = is_saved and not (entries and entries[0][0] == index)
        lacks = not m.snapshot and self.lacks(index, term)
        self.send(source, RepairReply(self.term, self.name, first, lacks, in_snapshot, entries))

    def lacks(self, index: int, term: int) -> bool:
        """Return whether this server can testify against an entry. A damaged or compacted copy
        may have counted toward a commit.
        """
        return not self.holds(index, term)

    def snapshot_through(self, index: int) -> None:
        """Work toward a snapshot that covers `index`, which a peer has compacted.

        That proves the entry committed. Waiting for a leader to commit it could last forever,
        because the peer may be the only server that can win an election, or complete a quorum.
        """
        if not self.installing and self.committed < index <= self.last_executable():
            self.matched = max(self.matched, index)
            self.execute_to(index)
            self.on_slice_executed()
        if self.committed >= index and not self.saving and (mark := self.executed_mark()):
            self.take_snapshot(mark)

    @on(RepairReply)
    def handle_repair_reply(self, source: str, m: RepairReply) -> None:
        if source not in self.servers or (repair := self.repair) is None:
            return
        if m.term > self.term:
            self.become_follower(m.term)
        if m.in_snapshot and m.first[0] > self.committed:
            self.fetch_snapshot(source)
        fetched = repair.fetched
        for index, entry in m.entries:
            if index in self.log and self.is_copy(index, entry):
                fetched = fetched.put(index, entry)
        if len(fetched) > len(repair.fetched):
            self.repair = msgspec.structs.replace(repair, fetched=fetched)
            if len(fetched) == len(repair.damaged):
                self.store_copies()
            self.request_repair((source,))
        elif not m.in_snapshot:
            self.record_refusal(repair, source, m)

    def is_copy(self, index: int, entry: Entry) -> bool:
        """Return whether `entry` is the original of a placeholder at `index`."""
        return bool(entry.commands) and self.log[index] == self.outline(entry)

    def store_copies(self) -> None:
        """Put the fetched entries in the log. That rewrites all later ones, so it is done only
        when they are complete, or when no more arrive.
        """
        if self.repair is not None and (fetched := self.repair.fetched):
            before = min(fetched) - 1
            later = enumerate(self.log.since(before), before + 1)
            self.log = self.log.truncate(before).append(*(fetched.get(*each) for each in later))
            self.review_damage()

    def record_refusal(self, repair: Repair, source: str, m: RepairReply) -> None:
        """Note that a peer cannot supply what is needed first, and discard that if it is safe."""
        index = self.log.base.index if self.lacks_snapshot() else min(repair.damaged, default=0)
        if not index or index in repair.fetched or m.first != (index, self.term_at(index)):
            return
        lacking = repair.lacking.put(m.name, m.term) if m.lacks else repair.lacking.discard(m.name)
        answered = tuple(sorted({*repair.answered, source}))
        self.repair = repair = msgspec.structs.replace(repair, lacking=lacking, answered=answered)
        if index > max(self.commit_index, self.log.base.index) and self.may_discard(repair):
            self.observe("damage_discarded", index)
            self.truncate_log(index - 1)
            self.become_follower(self.term)  # its configuration may have changed
            self.set_timer("election", 0)

    def may_discard(self, repair: Repair) -> bool:
        """Return whether the first damaged entry, and so every later one, was never committed.

        This server must have won the election of its term. It then has every committed
        configuration, so a quorum that committed the entry included a majority of one of its voter
        sets. Every such majority must have a server that lacks the entry *in this term*, since
        that server can no longer receive it from an earlier leader.
        """
        is_elected = self.role == CANDIDATE and self.configuration.quorums.is_phase1(self.votes)
        return is_elected and repair.is_refuted(self.configuration, self.term)

    def describe_damage(self) -> str:
        if (repair := self.repair) is None:
            return ""
        what = f"its snapshot of the entries up to {self.log.base.index} is damaged"
        if repair.damaged and not self.lacks_snapshot():
            more = f" (and {len(repair.damaged) - 1} more)" if repair.damaged[1:] else ""
            what = f"its log entry {repair.damaged[0]}{more} is damaged, and may be committed"
        if repair.fetched or self.saving or (self.incoming and self.incoming.total):
            return f"{what}: it is fetching a copy"
        return f"{what}: {repair.describe_peers(self.snapshot_sources())}"

    # --- invariants -------------------------------------------------------------------------------

    # They run after every step, so they never scan the log.

    @invariant
    def nothing_is_committed_beyond_the_log(self) -> bool:
        return self.committed <= max(self.log.last_index, self.installing)

    @invariant
    def nothing_is_synced_beyond_the_log(self) -> bool:
        return self.last_synced() <= self.log.last_index

    @invariant
    def terms_never_decrease_along_the_log(self) -> bool:
        log = self.log
        last = log.last_index
        if len(log) < 2:
            return self.term_at(last) <= self.term
        return log[last - 1].term <= log[last].term <= self.term

    @invariant
    def what_equals_the_log_of_the_leader_is_in_the_log(self) -> bool:
        return self.log.base.index <= self.matched <= self.log.last_index

    @invariant
    def logs_stay_under_their_limit(self) -> bool:
        return len(self.log) <= self.params.log_entries_max + EMPTY_MAX

    @invariant
    def a_leader_has_voted_for_itself(self) -> bool:
        return self.role not in (CANDIDATE, LEADER) or self.voted_for == self.name

    @invariant
    def who_lost_its_memory_only_follows(self) -> bool:
        return not self.recovering or self.role == FOLLOWER

    @invariant
    def a_leader_has_no_damage(self) -> bool:
        return self.repair is None or self.role != LEADER

    @invariant
    def what_comes_early_stays_under_its_limits(self) -> bool:
        return (
            len(self.buffered.held) <= BUFFERED_MAX
            and 0 <= self.buffered.size_bytes <= BUFFERED_BYTES_MAX
        )

    @invariant
    def a_leader_begins_with_an_entry_of_its_own(self) -> bool:
        return self.role != LEADER or 0 < self.term_start <= self.log.last_index
