"""Recovery without a disk, and starting.

The paper keeps its logs in memory. A replica that restarts has forgotten what it acknowledged and
which views it has left; what it said may still be on its way, and must not be held against it: so
memories are numbered (concur.parts.incarnations). A replica recovers when a quorum of others has
answered, with the log of the leader of their latest view.

The argument is that of `concur.protocols.viewstamped_replication.recovery`, with one difference:
there the primary counts acknowledgements, and what it counts is in its log. Here the client counts,
and a follower may acknowledge slot n before the leader has got it. Say it does, loses its memory,
and recovers with the leader's log up to n-1; then the leader gets n, and replies. But it knows of
the recovery by then, and its reply says so: the client does not count what the follower had said.
Had it replied before, n would have been in the log that it gave.

A gap agreement and a synchronization need no numbers: what the leader asks for is in its log first,
so whoever recovers with that log has it.
"""

from concur.effects import Start, Timer
from concur.node import on, seconds
from concur.protocols.nopaxos.messages import Recovery, RecoveryResponse, View
from concur.protocols.nopaxos.state import NORMAL, RECOVERING, log_of
from concur.protocols.nopaxos.view_change import ViewChanges
from concur.values import Map


class Replica(ViewChanges):
    """Starts, and comes back."""

    responses: Map[str, RecoveryResponse] = Map()

    @on(Start)
    def start(self, event: Start) -> None:
        zeros = (0,) * len(self.config.role("sequencer"))
        self.view, self.heard = View(0, zeros), zeros
        self.last_normal = self.view
        self.join_session(zeros, zeros, 0)
        if event.kind != "new":
            self.born, self.status = event.incarnation, RECOVERING
            self.observe("recovering", self.born)
            self.ask_to_recover()
        elif self.leads():
            self.stable = self.state_now()
            self.observe("leader", self.view)
            self.synchronize()
        else:
            self.wait_for_leader()

    @on(Timer("recovery"), paper="recovery")
    def ask_to_recover(self) -> None:
        if self.status == RECOVERING:
            self.broadcast(self.others, Recovery(self.born))
            self.set_timer("recovery", seconds(self.params.resend_s))

    @on(Recovery, paper="recovery")
    def help_to_recover(self, source: str, m: Recovery) -> None:
        """Only in a normal status: in a view change nobody knows yet what will be."""
        if source in self.config.members:
            self.note_incarnation(source, m.born)
            if self.status == NORMAL:
                log = log_of(self) if self.leads() else None
                self.send(source, RecoveryResponse(m.born, self.view, self.born, self.reborn, log))

    @on(RecoveryResponse, paper="recovery")
    def count_response(self, source: str, m: RecoveryResponse) -> None:
        if self.status != RECOVERING or m.nonce != self.born or source not in self.config.members:
            return
        self.note_incarnation(source, m.born, m.reborn)
        self.responses = self.responses.put(source, m)
        counted = self.without_lost(self.responses)
        if not self.is_quorum(tuple(counted)):
            return
        view = max(c.view for c in counted.values())
        leader = self.leader_of(view)
        answer = counted.get(leader)
        if answer is None or answer.view != view or answer.start is None:
            return
        if self.arriving is None or self.arriving.view != view:
            self.arriving, self.teacher = answer.start, leader
            self.begin_view()

    def begin_view(self) -> None:
        recovering = self.status == RECOVERING
        super().begin_view()
        if recovering and self.status == NORMAL:
            self.responses = Map()
            self.cancel_timer("recovery")
            self.observe("recovered", self.born)
