"""Chain replication and CRAQ, broken on purpose."""

from concur.messages import Command
from concur.protocols.chain_replication import ChainReplication
from concur.protocols.chain_replication.replica import Replica
from concur.protocols.craq import CRAQ, CRAQReplica, VersionQuery
from tests.mutants.base import SAFETY, SwarmMutant


class HeadReplies(Replica):
    def propose(self, clients: tuple[str, ...], batch: tuple[Command, ...]) -> None:
        super().propose(clients, batch)
        self.commit(self.last)

    def execute_batch(self, batch: tuple[Command, ...], clients: tuple[str, ...] = ()) -> int:
        entry = self.log[self.committed + 1]
        return super().execute_batch(batch, entry.clients if self.leads() else clients)


class HeadAcknowledges(ChainReplication):
    """The head acknowledges a write before it has reached the tail."""

    name = "mutant-chain-head-acknowledges"
    replica = HeadReplies


class KeepsServing(Replica):
    def holds_lease(self) -> bool:
        return True


class RemovedServes(ChainReplication):
    """A tail that has been removed, and does not know it, keeps serving reads."""

    name = "mutant-chain-removed-serves"
    replica = KeepsServing


class NeverDirty(CRAQReplica):
    def is_dirty(self, body: bytes) -> bool:
        return False


class DirtyIsLocal(CRAQ):
    """A member answers a dirty read from its own committed state, without asking the tail."""

    name = "mutant-craq-dirty-is-local"
    replica = NeverDirty


class TakesAnyVersion(CRAQReplica):
    def reads_covered(self, query: VersionQuery) -> int:
        return len(self.reads)


class VersionGoesBack(CRAQ):
    """Version queries are not monotone: a late answer to an earlier one serves later reads."""

    name = "mutant-craq-version-goes-back"
    replica = TakesAnyVersion


CHAIN_MUTANTS = (
    SwarmMutant(HeadAcknowledges(), 3, SAFETY, 1, ChainReplication()),
    SwarmMutant(RemovedServes(), 3, SAFETY, 27, ChainReplication()),
    SwarmMutant(DirtyIsLocal(), 3, SAFETY, 6, CRAQ()),
    SwarmMutant(VersionGoesBack(), 3, SAFETY, 29, CRAQ()),
)
