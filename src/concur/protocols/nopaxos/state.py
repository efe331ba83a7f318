"""A replica's log: how it grows, what of it is executed, and how it is brought to another one.

A slot is filled by the sequencer, with the same message everywhere, or by a gap agreement, with a
no-op. So within a view two logs differ only where one has a message and the other a no-op that
somebody else has not heard of, and what is `synced` is the same in all.

**Who executes what.** The leader executes a command when it comes, and its client waits for the
others. Followers execute what is synced. If a leader is deposed, what it executed behind `synced`
may have to be undone: `stable` is the state up to there, which costs nothing to keep where a state
is a value; an adapted object is copied at each synchronization. A decision is announced only when
it is final, that is, synced.
"""

from typing import TYPE_CHECKING

from concur.effects import Snapshot
from concur.logs import Base, Log, Mark
from concur.node import invariant
from concur.parts.client import Overloaded
from concur.parts.incarnations import Incarnations
from concur.parts.ordered import Receiver, Stamped
from concur.parts.transfer import Snapshots
from concur.protocols.nopaxos.messages import RequestReply, StartView, View
from concur.quorums import majority
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.nopaxos import NOPaxos  # noqa: F401

NORMAL, VIEW_CHANGE, RECOVERING = "normal", "view-change", "recovering"

UNSYNCED_BYTES_MAX = 1 << 25
"""Bytes of commands behind `synced`. They fit into one message, which a view change sends."""


class State(Snapshots["NOPaxos"], Receiver["NOPaxos"], Incarnations["NOPaxos"]):
    """The replica's state in the paper, and those of its parts that only grow."""

    born: int = 0
    reborn: Map[str, int] = Map()
    status: str = NORMAL
    view: View = View(0, (0,))
    last_normal: View = View(0, (0,))
    log: Log[Stamped] = Log()
    synced: int = 0  # the sync-point: a quorum holds the log up to here, for ever
    unsynced_bytes: int = 0
    stable: Snapshot | None = None  # at a leader: the state at `synced`

    @property
    def others(self) -> tuple[str, ...]:
        return tuple([m for m in self.config.members if m != self.id])

    def leader_of(self, view: View) -> str:
        members = self.config.members
        return members[view.leader % len(members)]

    def leads(self) -> bool:
        return self.status == NORMAL and self.leader_of(self.view) == self.id

    def is_quorum(self, replicas: tuple[str, ...]) -> bool:
        return majority(self.config.members).is_phase1(replicas)

    # --- the log ---------------------------------------------------------------------------------

    @property
    def tail(self) -> tuple[int, ...]:
        """The place of its last message, where places tell the order."""
        return ()

    def has_room(self) -> bool:
        """A leader stops first: it needs followers that take all that it has, and they may have cut
        their logs at an earlier snapshot."""
        most = self.params.log_entries_max + (0 if self.leads() else self.params.snapshot_every)
        return len(self.log) < most and self.unsynced_bytes < UNSYNCED_BYTES_MAX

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

    def rewrite(self, after: int, entries: tuple[Stamped, ...]) -> None:
        """Have these entries behind slot `after`, instead of as many or fewer that are there.
        Clients whose command is in another slot now are told."""
        here = self.log.since(after)
        if here == entries or not entries:
            return
        self.log = self.log.truncate(after).append(*entries)
        self.weigh()
        for slot, m in enumerate(entries, after + 1):
            if slot > after + len(here) or m != here[slot - after - 1]:
                self.mark_delivered(m)
                if self.status == NORMAL:
                    self.reply(slot, m)

    def spliced(
        self, entries: tuple[Stamped, ...], rest: tuple[Stamped, ...]
    ) -> tuple[Stamped, ...]:
        """These entries, and of the `rest`, which are here now, those that follow them."""
        return entries + rest[len(entries) :]

    def weigh(self) -> None:
        self.unsynced_bytes = sum([m.command.weight for m in self.log.since(self.synced)])

    # --- execution -------------------------------------------------------------------------------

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
        self.weigh()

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
        self.weigh()

    def state_now(self) -> Snapshot:
        return self.capture(self.mark(self.executed), self.membership())

    def roll_back(self) -> None:
        """A leader leaves its view: what it executed behind `synced` may turn out otherwise."""
        if self.stable is not None:
            self.install(self.stable)
            self.stable = None

    # --- snapshots (concur.parts.transfer) -------------------------------------------------------

    def save_snapshot(self, snapshot: Snapshot) -> None:
        """Memory is all there is, so a snapshot is as safe at once as it will ever be."""
        self.snapshot_is_durable(snapshot.index)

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
        rest = self.uncovered(snapshot)
        self.log, self.synced = Log((), Base(snapshot.index, snapshot.mark)), snapshot.index
        self.rewrite(self.synced, rest)
        self.weigh()
        self.progress()

    def mark(self, slot: int) -> Mark:
        """What a snapshot that ends there says of the messages that it covers."""
        return slot, ""

    def uncovered(self, snapshot: Snapshot) -> tuple[Stamped, ...]:
        """The log behind a snapshot; count what that covers. Within a session, each slot has the
        next number."""
        missed = max(snapshot.index - self.log.last_index, 0)
        self.delivered = (self.delivered[0] + missed,)
        return self.log.since(snapshot.index)

    # Overridden further up.

    def progress(self) -> None:
        """More is known to be synced: go on with what waited for it."""
        raise NotImplementedError

    @invariant
    def a_follower_executes_what_is_synced_and_a_leader_all(self) -> bool:
        return self.executed == (self.log.last_index if self.leads() else self.synced)

    @invariant
    def a_normal_replica_has_the_log_of_its_view(self) -> bool:
        return self.status != NORMAL or self.last_normal == self.view


def log_of(replica: State) -> StartView:
    """The log of a replica behind what is synced, as its view begins with it for others."""
    entries = replica.log.since(replica.synced)
    return StartView(replica.view, replica.synced, entries, replica.delivered, replica.floor)
