"""Multi-Paxos with witnesses and read replicas (`concur.parts.roles`).

A witness is an acceptor that never proposes: phase 1 gives its votes to any other proposer. A read
replica is a learner. It stores proposals as an acceptor does, but is in no quorum.
"""

from typing import TYPE_CHECKING

from concur.effects import PeerDown, Start, Synced
from concur.parts.roles import RoleReplica
from concur.protocols.multi_paxos.messages import Accept, Heartbeat
from concur.protocols.multi_paxos.replica import Replica

if TYPE_CHECKING:
    from concur.protocols.multi_paxos import MultiPaxos  # noqa: F401 - named in quotes


class PaxosRoleReplica(RoleReplica["MultiPaxos"], Replica):
    """A Multi-Paxos replica in a cluster with roles."""

    opts_in_ = (Synced, PeerDown)

    def start(self, event: Start) -> None:
        super().start(event)
        if self.recovering and self.id not in self.config.members:
            self.finish_rejoin()  # no proposer relies on what it has lost
        self.start_roles(event)

    def may_lead(self) -> bool:
        return self.id in self.config.members and not self.is_witness

    def on_election_timeout(self) -> None:
        if self.may_lead():
            super().on_election_timeout()
        else:
            self.leader = ""

    def become_candidate(self) -> None:
        if self.may_lead():
            super().become_candidate()

    def send_accept(self, accept: Accept) -> None:
        super().send_accept(accept)
        self.broadcast(self.read_replicas, accept)

    def send_round(self) -> None:
        super().send_round()
        self.announce_commit(self.read_replicas)

    def announce_commit(self, to: tuple[str, ...]) -> None:
        """Repeat the current heartbeat, which is safe as in `handle_announce_commit`."""
        self.broadcast(to, Heartbeat(self.ballot, self.committed, self.round))
