"""Deliberately broken variants of Fast Paxos. Each changes one thing that safety needs."""

from concur.protocols.fast_paxos import FastPaxos
from concur.protocols.fast_paxos.replica import FastReplica
from concur.protocols.multi_paxos.messages import Value
from concur.protocols.multi_paxos.replica import Replica
from tests.mutants.base import SAFETY, Mutant


class P4(FastPaxos):
    """A fast quorum is floor(3N/4), 3 of 5, so a majority need not show the chosen value."""

    name = "mutant-p4"

    def fast_quorum(self, replicas: int) -> int:
        return 3 * replicas // 4


class PrefersItsOwnVote(FastReplica):
    def pick(self, values: list[Value], preferred: Value) -> Value:
        return preferred


class RecoveryIgnoresVotes(FastPaxos):
    """Recovery proposes the coordinator's own vote, whatever the fast round may have chosen."""

    name = "mutant-fast-recovery-ignores-votes"
    replica = PrefersItsOwnVote


class ReadsItsOwnLog(FastReplica):
    def await_slots(self, round: int, top: int) -> None:
        reads = self.reads
        super().await_slots(round, top)
        self.reads = reads

    def read_index(self) -> int:
        return Replica.read_index(self)


class ReadMissesFastRound(FastPaxos):
    """Reads are served as in Multi-Paxos, although other learners complete writes first."""

    name = "mutant-fast-read-misses-write"
    replica = ReadsItsOwnLog


CORRECT = FastPaxos()

FAST_PAXOS_MUTANTS: tuple[Mutant, ...] = (
    Mutant(P4(), 5, SAFETY, 4, CORRECT, seconds=2.0),
    Mutant(RecoveryIgnoresVotes(), 5, SAFETY, 5, CORRECT, seconds=2.0),
    Mutant(ReadMissesFastRound(), 5, SAFETY, 4, CORRECT, seconds=2.0),
)
