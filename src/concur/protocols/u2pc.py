"""Unanimous 2PC: strictly serializable transactions that commit in one round trip.

**Problem.** Two-phase commit over replicated shards pays for consensus inside each phase, so locks
are held for several round trips, and each shard needs 2f + 1 replicas.

**Idea.** Each shard has f + 1 replicas, and no leader. The client reads from one replica of each
shard, and then asks *all* replicas to lock the keys. A replica does so if they are free and the
versions that were read are current. If all replicas of all shards have locked, the transaction has
committed: any survivor of each shard can show that. The price is paid by aborts. Recovery commits
whatever is locked at all survivors, and the one replica that refused may not survive. An abort is
therefore final only when *every* replica of some shard has refused or unlocked.

**When to use it.** In one region, when commit latency and the number of servers matter more than
riding through a failure without a pause. Across regions, each commit waits for the farthest
replica. Writers of a hot key can also starve there: each locks its nearest replica, and all abort.

**Cost.** A commit takes one round trip and one sync; unlocking follows in the background. Reading
adds one round before it. A read-only transaction takes no locks: it needs one round on one shard,
and otherwise a second to see that nothing has changed. An abort takes up to three rounds.

**Failures.** While a replica is down, the transactions that use its shard wait, and keep their
locks on other shards. They go on when it restarts, from its disk or with an empty one. A shard
survives the loss of one disk at a time. If a client crashes, replicas finish its transaction.

**Paper.** C. Jensen et al., "Unanimous 2PC: Fault-tolerant Distributed Transactions Can be Fast and
Simple" (PaPoC 2024), and its TLA+ specification (github.com/Cjen1/u2pc-tla).

    specification             here
    read, lock                Get, Prepare
    unlock with apply         Resolve
    unlock without apply      Unlock in a shard that has a refusal; Resolve once the abort is final

**Divergences.** Membership is fixed: a failed replica is not removed, but replaced by one with the
same name, which copies its shard from a peer. Locks are per key, and shared among readers. Blind
writes need no read.

**Limits.** A replica keeps one version of a key. A shard is copied in one message.
`concur.parts.transactions` has the other limits.
"""

from typing import Any

from msgspec.structs import replace

from concur.base import Tags
from concur.effects import Start
from concur.messages import Count, Message
from concur.node import durable, on
from concur.parts.rejoin import UNBORN, Rejoining
from concur.parts.transactions.client import CommitClient, NearestClient
from concur.parts.transactions.commit import Committer
from concur.parts.transactions.messages import (
    PREPARED,
    REFUSED,
    Get,
    Inquire,
    Prepare,
    Request,
    State,
    Status,
    TxnId,
    Values,
    Version,
)
from concur.parts.transactions.protocol import SHARDS, CommitProtocol
from concur.parts.transactions.rounds import Task
from concur.parts.transactions.server import Participant
from concur.parts.transactions.store import (
    Records,
    Versions,
    is_locked_out,
    latest,
    reads_are_current,
    writers,
)
from concur.values import Map, Set

__all__ = ["U2PC"]

Epoch = Map[str, Count]
"""The incarnation in which each replica of a shard last lost its disk."""


class Unlock(Request, frozen=True):
    """To a replica: a peer has refused `txn` in `epoch`, so refuse it too."""

    txn: TxnId
    epoch: Epoch


class Fetch(Message, frozen=True):
    """Replica -> peer: I lost my disk in incarnation `born`, so begin a new epoch."""

    born: Count


class Copy(Message, frozen=True):
    """Peer -> replica: the state of the shard in `epoch`."""

    epoch: Epoch
    versions: Versions
    prepared: Map[TxnId, Prepare]
    records: Records


class Unanimity(Committer["U2PC"]):
    """The rule by which a client, or a replica that recovers a transaction, decides.

    A shard has *locked* if all its replicas report that in one epoch, and *refused* if they all
    report that. Within an epoch only one of the two can happen: a replica unlocks only after a
    refusal, and the first replica to refuse never locks. A new epoch begins with a copy of one
    replica's state, which preserves whatever was unanimous. Anything less can still go either way.
    """

    def count_votes(self, task: Task) -> None:
        assert task.txn is not None
        votes = {shard: self.states(task, shard) for shard in task.shards}
        if all(states == {PREPARED} for states in votes.values()):
            self.conclude(task, True)
        elif self.is_abort_final(list(votes.values())):
            self.conclude(task, False)
        else:
            requests: dict[int, Request] = {}
            for shard, states in votes.items():
                epoch = task.responses[self.groups[shard][0]].epoch
                unlock = Unlock(task.next_round, task.txn, epoch)
                requests[shard] = unlock if REFUSED in states else Inquire(unlock.round, task.txn)
            self.ask(task, requests, "on_votes")

    def is_abort_final(self, votes: list[set[State]]) -> bool:
        return {REFUSED} in votes

    def states(self, task: Task, shard: int) -> set[State]:
        """Return the states that a shard's replicas report, or none if their epochs differ."""
        votes = [task.responses[replica] for replica in self.groups[shard]]
        return {vote.state for vote in votes} if len({v.epoch for v in votes}) == 1 else set()

    def has_resolved(self, task: Task) -> bool:
        """A replica may have acknowledged, lost its disk, and copied a peer that had not."""
        return all(self.states(task, shard) for shard in task.shards)


class Client(CommitClient["U2PC"], NearestClient["U2PC"], Unanimity):
    """Reads from the nearest replicas, and coordinates its own commits."""

    def needs_nearest(self, task: Task) -> bool:
        return bool(task.keys)

    def read(self, task: Task) -> None:
        is_enough = task.writes or len(self.by_shard(task.keys)) == 1
        self.get(task, task.keys, "finish_reading" if is_enough else "on_first_read")

    def on_first_read(self, task: Task) -> None:
        self.get(replace(task, found=Map(self.returned(task))), task.keys, "on_second_read")

    def on_second_read(self, task: Task) -> None:
        """Finish if nothing has changed: all versions were the latest between the two rounds."""
        if Map(self.returned(task)) == task.found:
            self.finish_reading(task)
        else:
            self.retry_aborted(task)


class Replica(Participant["U2PC"], Rejoining["U2PC"], Unanimity):
    """One replica of a shard. Its prepared transactions are its locks."""

    born: int = durable(UNBORN)
    recovering: bool = durable(False)
    epoch: Map[str, int] = durable(Map())
    copied: Set[str] = Set()  # the peers that have entered the new epoch

    def start(self, event: Start) -> None:
        super().start(event)
        self.load_incarnation(event)
        self.request_rejoin()

    def accepts(self, source: str) -> bool:
        return source in self.known and not self.recovering

    def status_of(self, request: Request, txn: TxnId) -> Status:
        return replace(super().status_of(request, txn), epoch=self.epoch)

    @on(Get, paper="ReplicaRead")
    def handle_get(self, source: str, m: Get) -> None:
        if self.accepts(source):
            self.serve(source, m)

    def answer(self, request: Any) -> Values | None:
        """Wait while a key is locked for writing: its transaction may have committed already."""
        if writers(self.prepared, request.keys):
            return None
        return Values(request.round, tuple([latest(self.versions, key) for key in request.keys]))

    def vote(self, prepare: Prepare) -> tuple[State, int]:
        free = not is_locked_out(self.prepared, prepare)
        return PREPARED if free and reads_are_current(self.versions, prepare) else REFUSED, 0

    def install_writes(self, prepare: Prepare, time: int) -> None:
        """Overwrite the keys. Locks order the writes, so a stamp only has to be unique."""
        node, incarnation, lane, number = prepare.txn
        stamp = number, f"{node}.{incarnation}.{lane}"
        chains = {key: (Version(stamp, version.value),) for key, version in prepare.writes}
        self.versions = self.versions.update(chains)

    @on(Unlock, paper="ReplicaUnlock")
    def handle_unlock(self, source: str, m: Unlock) -> None:
        if self.accepts(source) and m.epoch == self.epoch:
            self.leave_prepared(m.txn, REFUSED)
        self.handle_inquire(source, Inquire(m.round, m.txn))

    # --- replacing a lost disk --------------------------------------------------------------------

    @property
    def peers(self) -> tuple[str, ...]:
        return tuple(replica for replica in self.groups[self.shard] if replica != self.id)

    def send_rejoin(self) -> float:
        self.broadcast(tuple(p for p in self.peers if p not in self.copied), Fetch(self.born))
        return self.params.retry_s

    @on(Fetch)
    def handle_fetch(self, source: str, m: Fetch) -> None:
        if source in self.peers and not self.recovering:
            self.epoch = self.epoch.put(source, max(m.born, self.epoch.get(source, 0)))
            self.send(source, Copy(self.epoch, self.versions, self.prepared, self.records))

    @on(Copy)
    def handle_copy(self, source: str, m: Copy) -> None:
        if not self.recovering or source not in self.peers or m.epoch.get(self.id) != self.born:
            return
        self.copied = self.copied.add(source)
        if len(self.copied) == len(self.peers):
            self.epoch, self.copied = m.epoch, Set()
            self.versions, self.prepared, self.records = m.versions, m.prepared, m.records
            self.finish_rejoin()
            self.watch_prepared()


class U2PC(CommitProtocol):
    """Unanimous two-phase commit. Each shard has `replicas` replicas; two survive one lost disk.

    Parameters
    ----------
    shards : int, default 2
        The number of shards.
    retry_s, deadline_s, recovery_s, attempts_max
        See `concur.parts.transactions.protocol`.

    Examples
    --------
    >>> from concur import Simulation
    >>> from concur.machines.transactions import ReadWrite, Write
    >>> simulation = Simulation(U2PC(), replicas=2, clients=1)
    >>> simulation.propose(Write("x", 1))
    ()
    >>> simulation.propose(ReadWrite(("x", "y"), (("y", 2),)))
    (1, None)
    """

    name = "u2pc"
    summary = "Transactions over shards commit in one round trip if every replica locks their keys."
    paper = "Jensen et al., PaPoC 2024"
    write_cost = ("1", "4N")
    tags = Tags(consistency="strict-serializable", ordering="none", crash_tolerant=False)
    server, client = Replica, Client

    shards: int = SHARDS

    def replicated_shards(self) -> int:
        return self.shards

    def wipe_tolerance(self, count: int) -> int:
        return min(1, count - 1)
