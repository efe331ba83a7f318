"""The replica."""

from functools import cached_property
from typing import TYPE_CHECKING, ClassVar

import msgspec

from concur.effects import Snapshot, Start, Timer
from concur.errors import BadInput
from concur.logs import Base, Leadership, Log, Mark
from concur.messages import Command, Count, decode, encode, size
from concur.node import durable, invariant, on, seconds
from concur.parts.client import NotLeader
from concur.parts.execution import SlicedExecution
from concur.parts.leader_liveness import LeaderLiveness
from concur.parts.membership import (
    ChangeMembers,
    Done,
    OrderReplies,
    Refused,
    TransferLeadership,
    from_operators,
)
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
    Appended,
    AppendEntries,
    Entry,
    InstallSnapshot,
    NotNeeded,
    PreVote,
    Rejoin,
    RequestPreVote,
    RequestVote,
    TimeoutNow,
    Vote,
)
from concur.protocols.raft.progress import PROBE, REPLICATE, ROUNDS_MAX, SNAPSHOT, CatchUp, Progress
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.raft import Raft  # noqa: F401 - named in quotes

FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER = "follower", "pre-candidate", "candidate", "leader"

BUFFERED_MAX = 256
"""Messages that a follower keeps because they overtook others."""

BUFFERED_BYTES_MAX = 1 << 24
"""Bytes of them together: what has no room is refused, and comes again."""


def _by_name(p: Progress) -> Name:
    return p.name


class SentRound(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """When a heartbeat round left, of uptime."""

    round: int
    at_ns: int


class Change(msgspec.Struct, frozen=True, array_like=True):
    """What an operator asked for: servers, by their addresses."""

    voters: tuple[str, ...]
    learners: tuple[str, ...]
    operator: str
    number: int


class Transfer(msgspec.Struct, frozen=True, array_like=True):
    """Leadership is to go to the server of `name`."""

    name: Name
    operator: str
    number: int


class Replica(
    SlicedExecution["Raft"], LeaderLiveness["Raft"], OrderReplies["Raft"], Rejoining["Raft"]
):
    """A replica."""

    # Figure 2, persistent state. A step's changes are one record, so `term` and `voted_for`, or a
    # cut and what takes its place, are never on disk one without the other.
    term: int = durable(0)
    voted_for: Name = durable("")
    log: Log[Entry] = durable(Log())
    born: int = durable(UNBORN)
    recovering: bool = durable(False)  # lost its disk, and no configuration names it yet

    # May be forgotten. `committed` is the paper's commitIndex and its lastApplied: what is known to
    # be committed is executed in the same step, or counts as unknown (concur.parts.execution).
    role: str = FOLLOWER
    name: Name = ""
    matched: int = 0  # up to here the log is that of the leader of `term`
    installing: int = 0  # the last index of a snapshot that runs here and is not durable yet
    configurations: tuple[tuple[int, Configuration], ...] = ()  # from the last committed one on
    waiting_clients: Map[int, tuple[str, ...]] = (
        Map()
    )  # who asked this leader for what is at an index

    votes: tuple[Name, ...] = ()
    invited: bool = False  # the leader asked for this campaign
    quiet_until: int = 0  # of uptime: until then a leader counts as alive
    blocks_candidate: bool = False  # not a voter, but a candidate with an older log needs its vote

    buffered: ReorderBuffer[int, AppendEntries] = ReorderBuffer()  # by the index that they follow
    streaming: bool = False  # entries of this leader have been appended

    progress: tuple[Progress, ...] = ()
    term_start: int = 0  # the index of its first entry: what precedes it was inherited

    unordered_: ClassVar[tuple[str, ...]] = ("progress",)

    lease_rounds: tuple[SentRound, ...] = ()  # not yet confirmed; kept for leases only
    leased_until: int = 0  # of uptime
    sent_timeout_now: bool = False  # sent TimeoutNow in this term

    change: Change | None = None
    catching_up: tuple[CatchUp, ...] = ()
    change_pending: bool = False  # there is, or may be, a change to drive on
    transfer: Transfer | None = None

    pending_rejoins: tuple[
        tuple[str, Name, int], ...
    ] = ()  # who must hear that it is not needed, and when

    # --- start ------------------------------------------------------------------------------------

    @on(Start)
    def start(self, event: Start) -> None:
        self.load_saved(event.snapshot)
        self.load_incarnation(event)
        self.name = name_of(self.id, self.born)
        self.configurations = self.configurations_after(event.snapshot)
        if event.snapshot is not None:
            self.committed = self.installing = snapshot_position(event.snapshot.mark)[0]
            self.cut_log(event.snapshot)  # a crash may have come between saving it and this
        self.matched = self.committed
        if event.kind == "restart" and self.params.reads == "lease":
            # A lease may rest on a promise that was made before the crash (reads.py).
            self.quiet_until = seconds(self.params.election_timeout_s[0])
        if self.recovering:
            self.observe("recovering", self.born)
            self.request_rejoin()
        elif event.kind == "new" and self.id == self.config.members[0]:
            self.set_timer("election", 0)  # somebody has to be the first
        else:
            self.reset_election_timer()

    @cached_property
    def servers(self) -> tuple[str, ...]:
        """Whose terms, votes and logs are believed: members and spares (CORE.md, 18)."""
        return self.config.universe

    @property
    def configuration(self) -> Configuration:
        """Section 6: a server uses the latest configuration in its log, committed or not."""
        return self.configurations[-1][1]

    def term_at(self, index: int) -> int:
        log = self.log
        base = log.base
        return base.mark[0] if index == base.index else log[index].term

    def holds(self, index: int, term: int) -> bool:
        """Whether the log has that entry, or was cut behind it."""
        log = self.log
        if index <= log.base.index:
            return True
        return index <= log.last_index and log[index].term == term

    # --- roles ------------------------------------------------------------------------------------

    def enter_term(self, term: int) -> None:
        """Whoever leads `term`, its log is known to contain what is committed, and no more."""
        assert term > self.term
        self.term, self.voted_for = term, ""
        self.leader = ""
        committed = max(self.committed, self.execute_target)
        self.matched = self.log.base.index if self.installing else committed
        self.clear_buffered()

    def become_follower(self, term: int) -> None:
        """Follow, in `term`: nobody yet, unless AppendEntries tells."""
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
        """`leader` was elected in `term`, which is not below ours."""
        assert term > self.term or self.role != LEADER, f"two leaders in term {term}"
        self.become_follower(term)
        self.leader, self.blocks_candidate = leader, False
        self.reset_election_timer()

    def become_candidate(self, *, invited: bool = False) -> None:
        """Raise the term, and vote for itself: durable before anybody is asked, so that a restart
        neither uses the term again nor votes for another in it."""
        self.enter_term(self.term + 1)
        self.role, self.votes, self.invited = CANDIDATE, (self.name,), invited
        self.voted_for = self.name
        self.observe("campaign", self.term)
        self.reset_election_timer()
        self.send_vote_requests()
        self.tally_votes()

    def become_leader(self) -> None:
        self.change, self.catching_up, self.transfer = None, (), None
        self.change_pending = True
        self.sent_timeout_now = False
        self.end_lease()
        self.role, self.leader, self.votes = LEADER, self.id, ()
        self.cancel_timer("election")
        self.cancel_timer("ask")
        self.observe("leader", self.term)
        last = self.log.last_index
        self.term_start = last + 1
        self.progress = ()
        self.track_members(self.configuration)
        self.renew_reads()
        self.append_first_entry()
        if self.params.check_quorum:
            self.begin_quorum_period()
        self.tick_heartbeat()

    def stop_leading(self) -> None:
        self.end_lease()
        self.stop_heartbeats()
        self.progress = ()
        self.change_pending = False
        self.cancel_timer("change")
        self.cancel_timer("transfer-leadership")
        change, transfer = self.change, self.transfer
        if change is not None:
            self.send(change.operator, Refused(change.number, "", "it does not lead any more"))
        if transfer is not None:
            hint = server_of(transfer.name)
            self.send(
                transfer.operator, Refused(transfer.number, hint, "it does not lead any more")
            )
        self.change, self.catching_up, self.transfer = None, (), None
        self.pending_rejoins = ()

    def redirect_clients(self) -> None:
        """Nobody here will answer those who wait; what they asked for may be committed or not."""
        for index, clients in self.waiting_clients.items():
            for client, command in zip(clients, self.log[index].commands, strict=True):
                self.send(client, NotLeader(command.session, command.seq, self.leader))
        self.waiting_clients = Map()
        self.redirect_queued()
        self.reject_reads()

    def leads(self) -> bool:
        return self.role == LEADER

    def leadership(self) -> Leadership | None:
        return Leadership(self.term, self.log, self.committed) if self.leads() else None

    # --- elections --------------------------------------------------------------------------------

    # Elections: Pre-Vote, votes, and who may disturb whom (5.2, 5.4.1; dissertation 3.10, 4.2.3,
    # 9.6).
    #
    # A server that hears nothing from a leader for a time drawn from `election_timeout_s` wants to
    # lead. Three mechanisms, each of which can be switched off, decide whether it gets there:
    #
    # * **Pre-Vote** (`pre_vote`): first it asks whether a majority would vote for it, and raises
    # its term only if so. A server that cannot be heard, or whose log lacks something, so never
    # raises a term, and does not depose a working leader when its link comes back.
    #
    # * **Stickiness** (with `check_quorum`, 4.2.3): who has heard a leader within the least
    # election timeout ignores RequestVote, term and all. So neither does a server that was removed
    # and does not know, and leases have something to rest on. An election that the leader itself
    # has asked for (3.10) is exempt.
    #
    # * **CheckQuorum** (`check_quorum`, in replication.py): a leader that no majority has answered
    # for an election timeout stops leading. Else, cut off in one direction only, it could keep
    # followers quiet by its heartbeats and commit nothing for ever.
    #
    # They must not lock each other out. A server whose term is ahead (say it campaigned without
    # Pre-Vote while it was alone) is ignored as a candidate and ignores the leader's stale term as
    # a follower: so it answers AppendEntries with its term, and the leader makes way, once. A pre-
    # candidate whose term is behind is answered with the term of the other, or it would ask for
    # ever for a term that is over.
    #
    # Who is no server of this system, member or spare, is believed no term and no vote (CORE.md,
    # 18).

    def reset_election_timer(self) -> None:
        """(Re)start the election timer, with a new random length, so that votes rarely split."""
        self.set_timer("election", self.jitter(*self.params.election_timeout_s))

    @on(Timer("election"), paper="5.2; dissertation 9.6")
    def on_election_timeout(self) -> None:
        if self.role == LEADER:
            return
        left = self.quiet_until - self.uptime if self.has_quiet_period() else 0
        if left > 0:  # a promise that a lease may rest on: this server must not break it either
            self.set_timer("election", left)
            return
        self.leader = ""  # one who was removed, too: clients must not be sent there for ever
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

    def may_campaign(self) -> bool:
        full = len(self.log) >= self.params.log_entries_max + EMPTY_MAX
        hindered = self.recovering or self.installing or full
        return self.is_eligible() and not hindered

    def is_eligible(self) -> bool:
        """Return whether this server's place in the configuration lets it start an election.

        Liveness: a server rejects candidates with older logs, so one whose vote is needed must be
        able to run itself. Besides the voters, that is a server removed by a C_new that it does not
        know to be committed (dissertation 4.2.2), and one that is a voter only in a candidate's
        configuration (`note_stale_candidate`).

        Safety does not depend on who runs. Every candidate needs a quorum of the latest
        configuration in its log, and a quorum ignores the vote of a non-member, the candidate's own
        included. That quorum intersects every quorum that can elect or commit (membership.py), so a
        term still has one leader, and that leader has every committed entry. A leader outside its
        configuration does not count itself for commits or reads, and steps down once the
        configuration is committed.
        """
        # `configurations` starts at the last one known to be committed. A leader appends one only
        # after its predecessor is committed, so all but the last two are obsolete.
        recent = self.configurations[-2:]
        return self.blocks_candidate or any(c.votes(self.name) for _, c in recent)

    @on(Timer("ask"))
    def send_vote_requests(self) -> None:
        """Ask those whose vote is missing, again and again: requests get lost."""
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
        free = m.term > self.term or (m.term == self.term and self.voted_for in ("", m.name))
        granted = (
            free and not self.leader_is_alive() and self.is_up_to_date(m.last_index, m.last_term)
        )
        self.send(source, PreVote(self.term, m.term, granted, self.name))
        if source in self.servers:
            self.note_stale_candidate(m)

    @on(RequestVote, paper="5.2, 5.4.1; dissertation 4.2.3")
    def handle_request_vote(self, source: str, m: RequestVote) -> None:
        if source not in self.servers:
            return
        if self.params.check_quorum and not m.transfer and self.leader_is_alive():
            return
        if m.term > self.term:
            self.become_follower(m.term)
        # The candidate need not be in the configuration that is known here (section 6).
        granted = (
            m.term == self.term
            and self.voted_for in ("", m.name)
            and self.is_up_to_date(m.last_index, m.last_term)
        )
        if granted:
            self.voted_for = m.name
            self.become_follower(m.term)  # as a pre-candidate it would only disturb
            self.reset_election_timer()
        self.send(source, Vote(self.term, m.name, granted, self.name))
        self.note_stale_candidate(m)

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """5.4.1: vote only for a log that is not older than one's own. A committed entry is in a
        majority of logs, so who lacks it finds no majority (mutant: any log will do)."""
        own = self.log.last_index
        return (last_term, last_index) >= (self.term_at(own), own)

    def has_quiet_period(self) -> bool:
        """Whether to have heard a leader keeps this server from voting and campaigning."""
        return self.params.pre_vote or self.params.check_quorum

    def leader_is_alive(self) -> bool:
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
            # The candidate is this one, and not an earlier bearer of its address.
            self.record_vote(m.name)
            self.tally_votes()

    def record_vote(self, voter: Name) -> None:
        if voter not in self.votes and self.configuration.votes(voter):
            self.votes = (*self.votes, voter)

    def tally_pre_votes(self) -> None:
        if self.configuration.quorums.is_phase1(self.votes):
            self.become_candidate()

    def tally_votes(self) -> None:
        """A majority of votes; with C_old,new a majority of both. Each server votes once in a term,
        so there is one leader in a term at most (mutant R3)."""
        if self.configuration.quorums.is_phase1(self.votes):
            self.become_leader()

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
        self.waiting_clients = self.waiting_clients.put(self.log.last_index + 1, clients)
        self.append(Entry(self.term, batch))

    def append_first_entry(self) -> None:
        """Section 8: an entry of the leader's own term, with no command in it. When it is committed
        so is all that precedes it, which a leader cannot count for itself (5.4.2); only then does
        it know what is committed, for reads (8) and for its configuration (membership.py, R1)."""
        self.append(Entry(self.term))

    def append(self, entry: Entry) -> None:
        """Leaders only ever append to their logs (5.3). Followers are sent the entry first, and
        write it while the leader does (dissertation 10.2.1). The leader's own copy counts at once,
        for nothing leaves that rests on it before it is on disk (CORE.md, 5).

        A leader that crashes in between lacks an entry that others have, and that nobody has
        counted for it: it is a server which the entry has not reached. There is no other entry of
        that index and term, nor will there be, for its term is on disk since before it was elected,
        and it does not lead in it again.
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
        self.log = self.log.append(entry)
        if entry.configuration is not None:
            self.adopt_configurations(index, (entry,))
            self.track_members(entry.configuration)
        if len(self.configuration.voters) == 1:
            self.advance_commit()

    def send_appends(self, p: Progress) -> Progress:
        """Send what follows `p.next`, as far as its state allows."""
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
        base = self.log.base.index
        self.send(server_of(p.name), InstallSnapshot(self.term, base))
        return Progress(p.name, SNAPSHOT, p.match, base, base + 1)

    def track_members(self, configuration: Configuration) -> None:
        """Replicate to all that `configuration` names, and to whom it was done before."""
        self.end_lease()
        last = self.log.last_index
        known = {server_of(p.name) for p in self.progress} | {self.id}
        servers = dict.fromkeys(map(server_of, configuration.names))
        names = [configuration.name_at(server) for server in servers if server not in known]
        probes = [Progress(name, PROBE, 0, last, last + 1) for name in names]
        self.progress = tuple(sorted((*self.progress, *probes), key=_by_name))

    def progress_of(self, name: Name) -> Progress | None:
        return next((p for p in self.progress if p.name == name), None)

    # --- follower: append entries -----------------------------------------------------------------

    # Followers: how they make their logs agree with the leader's (5.3, 7).
    #
    # A follower keeps an entry if the one before it is the leader's, and then all that precede it
    # are (log matching). `matched` is how far it knows that: what a message shows, and what is
    # committed.
    #
    # Links are datagrams here, and of the messages that a leader sends without waiting for answers
    # one often overtakes another. So a follower keeps what comes early for a moment; and its
    # answers say up to where it agrees, so that one answer is as good as all those before it.

    @on(AppendEntries, paper="5.2, 5.3")
    def handle_append_entries(self, source: str, m: AppendEntries) -> None:
        if self.leader != source and source not in self.servers:
            return
        if m.term < self.term:
            response = Appended(self.term, False, 0, 0, m.prev_index, 0, self.name)
            self.send(source, response)
            return
        if m.term > self.term or self.leader != source:
            self.follow_leader(source, m.term)
        if not m.entries:
            if self.has_quiet_period():
                self.quiet_until = self.uptime + seconds(self.params.election_timeout_s[0])
            self.reset_election_timer()
        if self.installing:
            if m.round:  # a heartbeat was heard, and nothing more
                response = Appended(self.term, True, self.matched, 0, 0, m.round, self.name)
                self.send(source, response)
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
        self.send(source, Appended(self.term, True, self.matched, 0, 0, m.round, self.name))
        committed = self.commit_limit(m)
        if committed > self.committed:
            self.execute_to(committed, later=self.params.acknowledge_first)

    def append_from_leader(self, m: AppendEntries) -> None:
        """Append what is new. `m.prev_index` is in both logs, so what precedes it is too (5.3)."""
        index = max(m.prev_index, self.matched)
        entries = m.entries[index - m.prev_index :]
        last = self.log.last_index
        if entries and last > index:
            # Skip what is there; the first that differs goes, with all that follow. An old message
            # finds everything there, and must not cut what came since.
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
            self.log = self.log.append(*entries)
            self.adopt_configurations(index + 1, entries)
        self.matched = max(self.matched, index + len(entries))

    def truncate_log(self, last: int) -> None:
        """Forget entries after `last`, and the configurations that were among them."""
        assert last >= self.commit_index, f"truncating below commit index {self.commit_index}"
        self.log = self.log.truncate(last)
        if self.configurations[-1][0] > last:
            self.observe("configuration_overwritten", self.configurations[-1][0])
        self.configurations = tuple(c for c in self.configurations if c[0] <= last)

    def adopt_configurations(self, first: int, entries: tuple[Entry, ...]) -> None:
        """Entries from `first` on were appended."""
        for index, entry in enumerate(entries, first):
            if entry.configuration is not None:
                self.configurations = (*self.configurations, (index, entry.configuration))

    def commit_limit(self, m: AppendEntries) -> int:
        """What a follower may take for committed: nothing beyond what it knows to be in the
        leader's log too. The rest of its own may be about to be overwritten."""
        return min(m.committed, self.matched)

    def buffer_message(self, m: AppendEntries) -> bool:
        """Keep it until what it overtook has come, if there is room; one for each place is enough.

        The limits are those of memory, so they count what came, not what a leader would send.
        """
        if m.prev_index not in self.buffered.held:
            size_bytes = size(m)
            if not self.buffered.fits(size_bytes, BUFFERED_MAX, BUFFERED_BYTES_MAX):
                return False
            self.buffered = self.buffered.put(m.prev_index, m, size_bytes)
        return True

    def drain_buffered(self) -> None:
        while (m := self.buffered.get(self.matched)) is not None:
            self.buffered = self.buffered.without([self.matched])
            self.append_from_leader(m)
        self.buffered = self.buffered.without([i for i in self.buffered.held if i < self.matched])

    def clear_buffered(self) -> None:
        self.buffered, self.streaming = ReorderBuffer(), False

    # --- leader: count responses and commit -------------------------------------------------------

    @on(Appended, paper="5.3")
    def handle_appended(self, source: str, m: Appended) -> None:
        if source not in self.servers:
            return
        if m.term > self.term:
            self.become_follower(m.term)
            return
        if m.term < self.term or self.role != LEADER:
            return  # an answer to an earlier leader proves nothing about now (R6)
        if m.index > self.log.last_index:
            return  # nobody can agree with more than there is
        p = next((p for p in self.progress if p.name == m.name), None)
        if p is None:
            self.track_new_name(source, m.name)
            return
        if m.round:
            self.record_round_ack(m.name, m.round)
        old = p
        p = p.advance(m.index) if m.success else self.back_off(p, m)
        if 0 < p.beat <= m.round and p.match < p.due and p.state != SNAPSHOT:
            # Lost: sent a heartbeat before the one that is answered here, and not there.
            p = Progress(p.name, PROBE, p.match, p.floor, p.floor + 1)
        if p.next <= self.log.last_index:
            p = self.send_appends(p)
        if p is not old:
            self.progress = tuple([p if q is old else q for q in self.progress])
            if p.match > self.committed and p.match > old.match:
                self.advance_commit()
            self.on_follower_progress(p)

    def back_off(self, p: Progress, m: Appended) -> Progress:
        """5.3: the logs disagree at `m.rejected`. Go back by whole terms: to the last entry of ours
        whose term is not above that of the follower's, and none in between can agree."""
        if p.state == SNAPSHOT:
            return self.send_install_snapshot(p) if m.rejected == p.floor else p
        if m.rejected <= p.match or (p.state == PROBE and m.rejected != p.floor):
            return p  # the answer to an earlier question
        if m.index < self.log.base.index:
            return self.send_install_snapshot(p)
        floor = min(last_not_above(self.log, m.index, m.index_term), m.rejected - 1)
        floor = max(floor, p.match)
        return Progress(p.name, PROBE, p.match, floor, floor + 1)

    def on_follower_progress(self, p: Progress) -> None:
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
        """The last index that a quorum holds; if the members change, a quorum of both (6). A leader
        that is no member counts the others only."""
        held = [(p.match, p.name) for p in self.progress]
        held.append((self.log.last_index, self.name))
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
        """5.4.2: a leader counts replicas for entries of its own term only, and commits the others
        with them. An entry of an older term can be on a majority and yet be overwritten, by a
        leader that was elected before it got there (figure 8, mutant R2)."""
        return self.term_at(index) == self.term

    # --- execution --------------------------------------------------------------------------------

    def execute_next(self) -> int:
        """Execute an entry, and answer those who wait for it."""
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
        """The configuration at `index` is committed: those before it are history."""
        self.configurations = tuple(c for c in self.configurations if c[0] >= index)
        if not configuration.old:
            self.observe("members", index, configuration.members)
        self.recover_if_member(configuration)

    def on_slice_executed(self) -> None:
        if self.role == LEADER:
            if self.reads:
                self.serve_reads()
            self.has_committed()

    def has_committed(self) -> None:
        if self.change_pending:
            self.advance_change()

    # --- heartbeats -------------------------------------------------------------------------------

    @on(Timer("heartbeat"), paper="5.2")
    def tick_heartbeat(self) -> None:
        base = self.log.base.index
        self.progress = tuple(
            self.send_install_snapshot(p) if p.floor < base else p for p in self.progress
        )  # cut away meanwhile
        self.begin_round()
        acked = self.acked
        self.progress = tuple(
            msgspec.structs.replace(p, sent=p.next - 1, due=p.sent, beat=self.round)
            if acked.get(p.name, 0) >= p.beat
            else p  # a round trip takes longer than from one heartbeat to the next
            for p in self.progress
        )
        self.set_timer("heartbeat", seconds(self.params.heartbeat_s))
        p = self.progress_of(self.transfer.name) if self.transfer is not None else None
        if p is not None:
            self.invite_if_caught_up(p)  # again: TimeoutNow gets lost as other messages do

    def send_round(self) -> None:
        if self.params.reads == "lease":
            self.lease_rounds = (*self.lease_rounds, SentRound(self.round, self.uptime))
        last: AppendEntries | None = None
        for p in self.progress:
            last = self.send_heartbeat(p, last)

    def send_heartbeat(self, p: Progress, last: AppendEntries | None = None) -> AppendEntries:
        """It follows an entry that the follower has, so that it need not wait for those behind.

        Most followers have the same, so what the `last` one was sent often does again.
        """
        at = max(p.floor, self.log.base.index)
        if last is None or last.prev_index != at:
            last = AppendEntries(self.term, at, self.term_at(at), (), self.committed, self.round)
        self.send(server_of(p.name), last)
        return last

    def on_quorum_lost(self) -> None:
        self.become_follower(self.term)

    # --- reads ------------------------------------------------------------------------------------

    # Reads that are not written to the log: ReadIndex and leases (section 8; dissertation 6.4).
    #
    # **ReadIndex** is `concur.parts.reads`, with heartbeats as rounds and terms as reigns. A
    # leader's read must reflect every command that completed before it came, at time t. Such a
    # command is committed, by a leader of some term. In an earlier term: then it is in this
    # leader's log (leader completeness, 5.4.3), and committed with this leader's first entry at the
    # latest, for which `read_index` waits. In this term: it is executed here. In a later term u:
    # the leader of u had been elected before t; but a quorum has answered, in this leader's term, a
    # heartbeat sent after t. A quorum that elects the first leader after this one shares a member
    # with it (while the members change, too: both leaders' configurations are the same or adjacent,
    # and C_old,new takes a majority of either), and terms only grow: a contradiction.
    #
    # **Leases** (`reads="lease"`, 6.4.1) spare the round. A follower that hears a heartbeat neither
    # votes nor campaigns for T, the least election timeout, by its own clock (election.py; an
    # invited candidate is exempt, see below). So when a quorum has answered a heartbeat that was
    # sent at time s, nobody else is elected before s + T: a read may be answered at once until
    # then. Whose time?
    #
    # * Clocks here are `uptime`, which runs at a rate within r = `clock_drift_ppm_max` of the true
    # one, wherever the wall clock jumps. T by a slow clock takes T / (1 - r), by a fast one T / (1
    # + r) of true time. The lease is counted by the leader's clock, which may be slow, and must be
    # over before the fast one: it lasts L = T (1 - r) / (1 + r) from when the heartbeat was *sent*.
    # A world whose clocks drift further breaks it, and answers become stale: mutant R9.
    #
    # * A follower that restarts has forgotten whether it promised. It votes and campaigns only T
    # after. One that was wiped is another server (recovery.py): the promise dies with the vote.
    #
    # * A leader that has sent TimeoutNow has invited a candidate that need not wait. The message
    # may be on its way for long, so this leader has no lease for the rest of its term.
    #
    # * When the configuration changes, the lease ends and heartbeats sent before give none.

    def read_index(self) -> int:
        """The first entry of this term must be executed: before, the leader does not know what is
        committed (mutant R9: it reads at once)."""
        return max(self.term_start, self.committed)

    def executed_index(self) -> int:
        return self.committed

    def is_read_quorum(self, replicas: tuple[str, ...]) -> bool:
        # The first is this server by its address; votes go by names.
        return self.configuration.quorums.is_phase1((self.name, *replicas[1:]))

    def serve_reads(self) -> None:
        if self.lease_rounds and self.lease_rounds[0].round <= self.confirmed:
            confirmed = [sent for sent in self.lease_rounds if sent.round <= self.confirmed]
            self.lease_rounds = self.lease_rounds[len(confirmed) :]
            self.leased_until = confirmed[-1].at_ns + self.lease_ns()
        super().serve_reads()
        if self.pending_rejoins and self.pending_rejoins[0][2] <= self.confirmed:
            ready = [a for a in self.pending_rejoins if a[2] <= self.confirmed]
            self.pending_rejoins = self.pending_rejoins[len(ready) :]
            for server, name, _ in ready:
                if not self.configuration.name_at(server):
                    self.send(server, NotNeeded(name))

    def holds_lease(self) -> bool:
        return (
            self.params.reads == "lease"
            and not self.sent_timeout_now
            and self.committed >= self.term_start
            and self.uptime < self.leased_until
        )

    def lease_ns(self) -> int:
        """How long a lease lasts, by the leader's clock (mutant R9: as long as the promise)."""
        drift = self.params.clock_drift_ppm_max
        shortest = seconds(self.params.election_timeout_s[0])
        return shortest * (1_000_000 - drift) // (1_000_000 + drift)

    def end_lease(self) -> None:
        self.lease_rounds, self.leased_until = (), 0

    # --- snapshots (section 7) --------------------------------------------------------------------

    def executed_mark(self) -> Mark | None:
        # While a fetched one is being saved, the log does not reach what is executed.
        return None if self.installing else (self.committed, str(self.term_at(self.committed)))

    def membership(self) -> tuple[str, ...]:
        """The configuration as of `committed`, with its index, in words."""
        at, configuration = next(c for c in reversed(self.configurations) if c[0] <= self.committed)
        kinds = ("voter", configuration.voters), ("old", configuration.old)
        pairs = (*kinds, ("learner", configuration.learners))
        return (str(at), *(f"{kind} {name}" for kind, names in pairs for name in names))

    @on(InstallSnapshot, paper="7")
    def handle_install_snapshot(self, source: str, m: InstallSnapshot) -> None:
        if m.term < self.term or source not in self.servers:
            return  # the next heartbeat is answered with our term
        if m.term > self.term or self.leader != source:
            self.follow_leader(source, m.term)
        if m.index > self.committed:
            self.fetch_snapshot(source)

    def round_trip_max_s(self) -> float:
        return self.params.election_timeout_s[0]

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return self.role != LEADER and mark[0] > self.committed

    def check_snapshot(self, snapshot: Snapshot) -> None:
        index, term = snapshot_position(snapshot.mark)
        located = at, configuration = configuration_in(snapshot)
        decode(encode((term, located)), tuple[Count, tuple[Count, Configuration]])
        if at > index or not configuration.voters:
            raise BadInput(f"snapshot at {index}: {configuration} from {at} on cannot be")

    def take_over(self, snapshot: Snapshot) -> None:
        """A fetched snapshot runs here. The log goes on from it only when it is durable: until then
        nothing is appended, so nothing is acknowledged that a crash would forget."""
        index, term = snapshot_position(snapshot.mark)
        if term > self.term or self.role != FOLLOWER:
            # A candidate too: what it lacks is no longer in a log that it could lead with.
            self.become_follower(max(term, self.term))
        self.committed = index
        if self.log.base.index < index <= self.log.last_index:
            same = self.term_at(index) == term
            self.observe("snapshot_of_prefix" if same else "snapshot_over_conflict", index)
        if self.holds(index, term):
            # Committed, so a later leader of this term or another has it: it is not to be cut.
            self.matched = max(self.matched, index)
        else:
            self.installing = index
        self.configurations = self.configurations_after(snapshot)
        configuration = self.configurations[0][1]
        if not configuration.old:
            self.observe("members", self.configurations[0][0], configuration.members)
        if not self.installing:
            self.recover_if_member(configuration)

    def cut_log(self, snapshot: Snapshot) -> None:
        """The snapshot is durable: keep of what it covers only some for followers that lag."""
        index, term = snapshot_position(snapshot.mark)
        log = self.log
        if self.holds(index, term):
            covered = (log[at].commands for at in range(index, log.base.index, -1))
            last = index - self.entries_to_keep(self.params.lag_max, covered)
            if last > log.base.index:
                self.log = log.compact(last, (self.term_at(last), ""))
                self.observe("log_cut", last)
        elif index > log.base.index:
            # Section 7: what conflicts with the snapshot, or ends before it, goes whole, though it
            # may be the leader's. One whose log has something else than what is committed has been
            # deposed, by a majority that answers it no more.
            self.log = Log((), Base(index, (term, "")))
            self.matched = index
            self.observe("log_cut", index)
        # Otherwise this server could later send a follower entries that were never committed.
        agrees = index < self.log.base.index or self.term_at(index) == term
        assert agrees, f"the log has another term at {index} than the snapshot, which has {term}"
        if index <= self.log.last_index:
            self.matched = max(self.matched, index)  # what is committed is in the leader's log
        if index >= self.installing > 0:
            self.installing = 0
            self.recover_if_member(self.configurations[0][1])
            self.report_match()

    def configurations_after(
        self, snapshot: Snapshot | None
    ) -> tuple[tuple[int, Configuration], ...]:
        """That of the snapshot, and those in the log that follow it."""
        start, first = 0, (0, Configuration(self.config.members))
        if snapshot is not None:
            start, term = snapshot_position(snapshot.mark)
            first = configuration_in(snapshot)
            if not self.holds(start, term):
                return (first,)
        later = tuple(
            (index, entry.configuration)
            for index, entry in self.log.items()
            if index > start and entry.configuration is not None
        )
        return (first, *later)

    def report_match(self) -> None:
        """An installed snapshot is durable: say so, and do not wait to be asked."""
        if self.leader:
            self.send(self.leader, Appended(self.term, True, self.matched, 0, 0, 0, self.name))

    # --- membership changes -----------------------------------------------------------------------

    # Changing the members: joint consensus, learners, and a leader that hands over (section 6;
    # dissertation 3.10 and 4.2).
    #
    # The configuration is an entry of the log, and counts from the moment it is appended, on each
    # server; if the entry is overwritten, the one before it counts again. A change from C_old to
    # C_new is two such entries. With the first, C_old,new, elections and commitment take a majority
    # of C_old *and* one of C_new; when it is committed so, the second, C_new, is appended. At no
    # time can C_old and C_new each decide alone:
    #
    # * Before C_old,new is committed, whoever is elected has a majority of C_old behind it: it uses
    # C_old, or C_old,new. A majority of C_new alone decides nothing.
    #
    # * When it is committed, every leader elected from then on has it in its log (leader
    # completeness), so C_old alone decides nothing any more.
    #
    # * C_new is appended only then. Two of its majorities meet, and it meets C_old,new in a
    # majority of C_new.
    #
    # **One at a time, and a first entry before.** A leader begins a change only when the
    # configuration that it uses is committed, and when its own first entry is. Without the second
    # condition a leader can begin a change beside one of an earlier leader, of which it does not
    # know that it is committed. With joint consensus such a change would still be safe; with the
    # single-server changes of the dissertation (4.1), which take one entry and no majority of both,
    # it is not: published, implemented, and then found (D. Ongaro, raft-dev, July 2015: bug R1,
    # tests/mutants). We do joint consensus, for which replacing a server that lost its disk is one
    # change, and keep the rule all the same.
    #
    # **Catching up.** A newcomer is replicated to before it is in any configuration, in rounds
    # (4.2.1): a round ends when it has what the leader had when the round began. It joins once a
    # round took less than an election timeout or left nothing to send, so it does not delay
    # commits. If it is silent, or too slow for ROUNDS_MAX rounds, the leader abandons the change
    # and tells the operator.
    #
    # **Leaving.** A leader that is no member of C_new manages the cluster until C_new is committed,
    # and does not count itself meanwhile; then it lets the best of the others campaign and steps
    # down. The leader tells the servers that leave, once, that C_new is committed. Until a server
    # knows that (a restart forgets it), it still campaigns, without counting its own vote: C_new
    # may have reached only servers that leave, and then no other log can win (4.2.2). Servers that
    # hear a leader ignore it (election.py).
    #
    # **Being done.** An operator is told so when a heartbeat round has confirmed the leader, as for
    # a read: one that was deposed may take for the members those of before.
    #
    # **Learners** follow and are not counted. They are in the configuration so that a new leader
    # goes on replicating to them.

    @on(ChangeMembers, paper="6")
    @from_operators
    def handle_change_members(self, source: str, m: ChangeMembers) -> None:
        known = self.config.universe
        if self.role != LEADER:
            self.reject_order(source, m.number, "it does not lead")
        elif not m.members or {*m.members, *m.learners} - set(known):
            self.reject_order(source, m.number, f"members must be among {', '.join(known)}")
        elif self.change is not None and source != self.change.operator:
            self.reject_order(source, m.number, "another operator's change is under way")
        elif self.transfer is not None:
            self.reject_order(source, m.number, "leadership is being handed over")
        else:
            learners = tuple(sorted(set(m.learners) - set(m.members)))
            members = tuple(dict.fromkeys(m.members))
            before, change = self.change, Change(members, learners, source, m.number)
            self.change = change
            self.track_newcomers()
            self.advance_change()
            repeated = before is not None and before.number == change.number
            if self.change is not None and not repeated:
                self.set_timer("change", seconds(self.params.election_timeout_s[1]))

    def reject_order(self, operator: str, number: int, why: str) -> None:
        hint = self.leader if self.leader != self.id or self.role == LEADER else ""
        self.send(operator, Refused(number, hint, why))

    def track_newcomers(self) -> None:
        """Begin to replicate to newcomers, under the names that their servers are known by."""
        change = self.change
        assert change is not None
        known = {server_of(p.name) for p in self.progress} | {self.id}
        last = self.log.last_index
        new = [
            Progress(server, PROBE, 0, last, last + 1)
            for server in (*change.voters, *change.learners)
            if server not in known
        ]
        if new:
            self.progress = tuple(sorted((*self.progress, *new), key=lambda p: p.name))
            for p in new:
                self.send_heartbeat(p)

    def advance_change(self) -> None:
        """Whatever a change waits for may have come: take its next step if so."""
        if self.role != LEADER or not self.may_change_members():
            self.change_pending = True
            return
        now, target = self.configuration, self.target_configuration()
        if not now.old:
            newcomers = [name for name in target.voters if name not in now.voters]
            self.advance_catch_up(newcomers)
            same_learners = set(target.learners) == set(now.learners)
            if not newcomers and same_learners and set(target.voters) == set(now.voters):
                self.finish_change()
                return
            self.change_pending = True
            if any(not c.done for c in self.catching_up):
                return
        self.change_pending = True
        self.append(Entry(self.term, (), self.next_configuration(target)))

    def may_change_members(self) -> bool:
        """One change at a time, and none before this term's first entry is committed (R1)."""
        return self.committed >= max(self.term_start, self.configurations[-1][0])

    def target_configuration(self) -> Configuration:
        """What the members shall be. A server goes by the newest name that it is known by: one that
        lost its disk is exchanged for its successor under the same address (recovery.py)."""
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
        """Advance each newcomer's catch-up rounds, until one is short or it has the log (4.2.1)."""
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
        """The step after the one that is used now: never from old voters to new ones at once."""
        now = self.configuration
        if now.old:
            return Configuration(now.voters, (), now.learners)
        if set(now.voters) == set(target.voters):
            return Configuration(now.voters, (), target.learners)
        return Configuration(target.voters, now.voters, target.learners)

    def finish_change(self) -> None:
        """The configuration that is used is the one that is wanted, and it is committed."""
        now, change = self.configuration, self.change
        self.change_pending, self.catching_up = False, ()
        for p in self.progress:
            if p.name not in now.names:
                self.send_heartbeat(p)  # it says that C_new is committed, if C_new got there
        self.progress = tuple(p for p in self.progress if p.name in now.names)
        stays = now.votes(self.name)
        if change is not None:
            self.change = None
            self.cancel_timer("change")
            if stays:
                self.acknowledge_order(change.operator, change.number)
            else:  # it leaves with this, and has just seen it committed
                self.send(change.operator, Done(change.number))
        if not stays:
            best = max(self.progress, key=lambda p: (now.votes(p.name), p.match))
            self.send(server_of(best.name), TimeoutNow(self.term))
            self.become_follower(self.term)

    @on(Timer("change"), paper="dissertation 4.2.1")
    def on_change_timeout(self) -> None:
        """Nothing else waits longer for newcomers that do not answer, or never catch up."""
        if self.role != LEADER or self.change is None:
            return
        for c in self.catching_up:
            p = self.progress_of(c.name)
            acked = self.acked.get(c.name, 0)
            silent = p is None or acked + self.heartbeats_per_timeout() < self.round
            if not c.done and (silent or c.round > ROUNDS_MAX):
                why = "does not answer" if silent else "does not keep up"
                self.abort_change(f"{server_of(c.name)} {why}")
                return
        self.set_timer("change", seconds(self.params.election_timeout_s[1]))

    def heartbeats_per_timeout(self) -> int:
        return 1 + int(self.params.election_timeout_s[1] / self.params.heartbeat_s)

    def abort_change(self, why: str) -> None:
        change = self.change
        assert change is not None
        self.change = None
        self.reject_order(change.operator, change.number, why)
        self.observe("change_given_up", why)
        self.advance_change()

    # --- leadership transfer ----------------------------------------------------------------------

    @on(TransferLeadership, paper="dissertation 3.10")
    @from_operators
    def handle_transfer_leadership(self, source: str, m: TransferLeadership) -> None:
        """Bring `to` up to date, taking no more commands meanwhile, then let it campaign at once.
        If it does not lead within an election timeout, go on."""
        now = self.configuration
        name = now.name_at(m.to)
        if self.role != LEADER:
            self.reject_order(source, m.number, "it does not lead")
        elif m.to == self.id:
            if self.committed >= self.term_start:
                self.acknowledge_order(source, m.number)
            else:
                self.reject_order(source, m.number, "it leads, but has committed nothing yet")
        elif name not in now.voters or self.progress_of(name) is None:
            self.reject_order(source, m.number, f"{m.to} has no vote")
        elif self.change is not None or now.old or not self.may_change_members():
            # (A server that was wiped and is silent since does not keep the lead here.)
            self.reject_order(source, m.number, "members are changing")
        elif self.transfer is not None:
            self.reject_order(source, m.number, "other things are under way")
        else:
            self.transfer = Transfer(name, source, m.number)
            self.set_timer("transfer-leadership", seconds(self.params.election_timeout_s[1]))
            p = self.progress_of(name)
            assert p is not None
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

    # Starting, and coming back with a lost disk (CORE.md, 19).
    #
    # A server that was wiped has forgotten its votes, and entries that others count on it to hold.
    # If it went on under its name, a term could get two leaders, and a committed entry could be on
    # too few disks. The rule: **who votes is not a server but a memory.** A name in a configuration
    # is the server's address and `born`, the incarnation in which its disk was first written: `r3`,
    # and after a wipe in incarnation 7 `r3#7`. Votes, pre-votes and acknowledgements carry the name
    # of whoever gives them, and count for that name alone; `voted_for` holds one too. So:
    #
    # * **The old name has crashed, for ever.** That is the fault which Raft is made for: any number
    # of crashed servers costs no safety, and a minority of them no progress. Messages of the old
    # memory that are still on their way are true statements of a server that has crashed since: it
    # did vote, and did hold those entries. They are counted for the old name while a configuration
    # names it, and then for nobody. Nothing that the new memory says is ever counted for the old
    # one.
    #
    # * **The new name is a new server**, to which nobody owes anything and which owes nothing to
    # anybody. The leader learns of it (Rejoin, or an answer to AppendEntries under a name that it
    # does not know) and exchanges the one for the other, by joint consensus, after the new one has
    # caught up: exactly what an operator would do who replaces a broken machine (membership.py).
    #
    # *When may it vote?* As any newcomer: at once. A candidate counts votes of the names in its own
    # configuration. If that names `r3#7`, a leader has put it there, and the vote of `r3#7` is the
    # vote of a server that joins. If not, nobody counts it. It campaigns only when it knows,
    # durably, a committed configuration with its name; not because earlier would be unsafe, but
    # because it wins nothing.
    #
    # *A candidate's name matters too.* Say w campaigned in a term, got a vote, and was wiped. That
    # vote, on its way still, must not elect its successor, whose log is another: `Vote` says for
    # which memory it is, and `voted_for` keeps the voter from giving it to both.
    #
    # *Is `born` itself safe?* It is durable before the server says anything (CORE.md, 5), in the
    # record that first writes its disk, and incarnations are never reused. A restart that finds
    # nothing written may follow a wipe whose first record was lost: it takes a new name.
    #
    # *How many?* With N voters, (N-1)/2 names may be lost at a time: a majority of C_old is alive
    # and commits C_old,new, and so is one of C_new, which has the same survivors and more. Others
    # may be lost when these are exchanged (`observe("recovered")`). If a majority is lost, nothing
    # is committed any more: lost for good, but never wrong.
    #
    # A server that no configuration counts on, a spare or one that was removed, has nothing to
    # recover; it asks, and a leader that has made sure that it still leads says so (NotNeeded).

    def send_rejoin(self) -> float:
        self.broadcast(tuple(r for r in self.servers if r != self.id), Rejoin(self.name))
        return self.params.election_timeout_s[1]

    @on(Rejoin)
    def handle_rejoin(self, source: str, m: Rejoin) -> None:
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
            # Nobody counts on it, if this leader still leads: the next heartbeat that is due tells.
            # A round at once would let whoever asks often set off as many. Asking again does not
            # put the answer off; one memory of each server waits, so it is a bounded number.
            others = tuple(a for a in self.pending_rejoins if a[0] != source)
            self.pending_rejoins = (*others, (source, m.name, self.round + 1))

    def track_new_name(self, source: str, name: Name) -> None:
        """A server that is replicated to has another name than it was known by: its memory is new,
        so whatever the old name had acknowledged, this one has not."""
        for p in self.progress:
            if server_of(p.name) == source and born_of(name) > born_of(p.name):
                last = self.log.last_index
                fresh = Progress(name, PROBE, 0, last, last + 1)
                self.progress = tuple(fresh if q is p else q for q in self.progress)
                self.send_heartbeat(fresh)
                self.change_pending = True
                return

    def recover_if_member(self, configuration: Configuration) -> None:
        if self.recovering and self.name in configuration.names and not configuration.old:
            self.end_recovery()

    @on(NotNeeded)
    def handle_not_needed(self, source: str, m: NotNeeded) -> None:
        if self.recovering and m.name == self.name and source in self.servers:
            self.end_recovery()

    def end_recovery(self) -> None:
        self.finish_rejoin()
        self.reset_election_timer()

    # --- invariants -------------------------------------------------------------------------------

    # They run after every step, so they never scan the log.

    @invariant
    def nothing_is_committed_beyond_the_log(self) -> bool:
        return self.committed <= max(self.log.last_index, self.installing)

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
    def what_comes_early_stays_under_its_limits(self) -> bool:
        return (
            len(self.buffered.held) <= BUFFERED_MAX
            and 0 <= self.buffered.size_bytes <= BUFFERED_BYTES_MAX
        )

    @invariant
    def a_leader_begins_with_an_entry_of_its_own(self) -> bool:
        return self.role != LEADER or 0 < self.term_start <= self.log.last_index
