"""Two-phase commit over replicated groups, with TrueTime's commit wait, as in Spanner.

**Problem.** Transactions over several shards should be strictly serializable, and should go on when
servers fail. Plain two-phase commit blocks when its coordinator does. Read-only transactions
should take no locks.

**Idea.** Each shard is a consensus group, so no participant or coordinator ever fails. The cohorts
log a prepare, which locks the keys. The coordinator then logs the commit, with a timestamp that is
at least the latest that the time can be. It reveals the commit only when that timestamp has
certainly passed: the *commit wait*. Timestamps therefore follow real time, and a read-only
transaction simply reads all shards at the current time.

**When to use it.** When transactions must be strictly serializable and a failed server must cause
at most the pause of an election. It needs clocks with a known error bound; if a clock exceeds its
bound, reads can be stale.

**Cost.** Each round is a round trip to the shards' leaders. A read-only transaction takes one, in
which the leader logs its timestamp unless the log has passed it. A write takes one round on one
shard and two on several, each with a log entry. The commit wait is twice the clock's error, and
overlaps the last entry. A read-write transaction first reads at the leaders.

**Failures.** Each shard has `replicas` servers, and tolerates a minority that is down or has lost
its disk. If a client crashes, the cohorts' leaders ask the coordinator for the outcome. Its
followers relay the request, in case the link between two leaders is cut.

**Files.** `shard.py` is the state machine that a group replicates. `nodes.py` has the client, and
the server, which runs Raft as a child node.

**Paper.** J. Corbett et al., "Spanner: Google's Globally-Distributed Database" (OSDI 2012).

    paper                          here
    Paxos group                    Group, a Raft replica
    TT.now()                       Node.interval()
    participant leader             the leader of a cohort
    safe time                      ShardState.time, and the prepared transactions

**Divergences.** Groups run Raft, and have no leases, so safe time advances through the log. The
cohorts' votes reach the coordinator through the client, which adds a message delay. Reads are
validated at the prepare instead of locked from the start, and a conflict aborts the later
transaction instead of wound-wait. The coordinator releases its locks when it logs the commit, and
the commit wait instead holds back every response that would reveal it.

**Limits.** A group keeps `versions_max` versions of a key; a read that needs an older one starts
again. `concur.protocols.raft` and `concur.parts.transactions` have the other limits.
"""

from concur.base import Tags, parameter
from concur.exercises import Exercise, standard_exercises
from concur.parts.transactions.protocol import SHARDS, VERSIONS_MAX, CommitProtocol
from concur.properties import LeaderUniqueness, Property
from concur.protocols.raft import Raft
from concur.protocols.two_phase_commit.nodes import Client, Server

__all__ = ["TwoPhaseCommit"]


class TwoPhaseCommit(CommitProtocol):
    """Strictly serializable transactions over shards that are Raft groups of `replicas` servers.

    Parameters
    ----------
    shards : int, default 2
        The number of shards.
    versions_max : int, default 32
        The versions of a key that a group keeps.
    raft : Raft
        The parameters of each group, as in `raft__snapshot_every=100`.
    retry_s, deadline_s, recovery_s, attempts_max
        See `concur.parts.transactions.protocol`.

    Examples
    --------
    >>> from concur import Simulation
    >>> from concur.machines.transactions import ReadOnly, WriteOnly
    >>> simulation = Simulation(TwoPhaseCommit(shards=3), clients=1)
    >>> simulation.propose(WriteOnly((("x", 1), ("y", 2))))
    ()
    >>> simulation.propose(ReadOnly(("x", "y")))
    (1, 2)
    """

    name = "two-phase-commit"
    summary = "Two-phase commit over Raft groups; commit wait lets reads go without locks."
    paper = "Corbett et al., OSDI 2012"
    write_cost = ("2", "2N")
    tags = Tags(
        leader=True, consistency="strict-serializable", ordering="none", needs=("bounded_clock",)
    )
    server, client = Server, Client

    shards: int = SHARDS
    versions_max: int = VERSIONS_MAX
    raft: Raft = parameter(default=Raft(), doc="the consensus protocol of each shard")

    def replicated_shards(self) -> int:
        return self.shards

    def stalled_by(self, replicas: int) -> tuple[str, ...] | None:
        return self.raft.stalled_by(replicas)

    def properties(self) -> tuple[Property, ...]:
        return (*super().properties(), LeaderUniqueness())

    def exercises(self) -> tuple[Exercise, ...]:
        return standard_exercises(
            self.tags,
            Exercise("two-shard commit", "put x a;", "committed"),
            Exercise("leader change", "put x a", "leader=3", "commit-wait=2,election=2"),
            Exercise("recovery", "put x a;", "transaction_recovery", "commit-wait=2,recovery=2"),
            start=("raft/election@r1", "raft/election@s1"),
            timeouts="commit-wait=2",
        )
