"""Starting, and coming back without a memory (CORE.md, 19). The paper leaves it open.

A replica w that crashed has lost its memory: entries that others count on, and the number with
which somebody prepared it. It gives no permission to anybody, so nobody counts it. The rule by
which it has a say again:

 1. It tells everybody `Rejoin(born)`, with the incarnation in which its new memory began.
 2. A leader, of p, makes sure that it still leads: it writes to its followers, after it has heard
    that, and a majority takes it. w is not among them. It waits until what it adopted is chosen.
 3. Then it asks w for the permission, and sends `Welcome` with the number of this request and T,
    the last slot that it has proposed. w grants this request, and no other yet, and so becomes a
    follower of this leader.
 4. When w has executed up to T, it has a say again.

**Why that is safe.** *What w held.* Say v is or will be chosen in slot s with an entry in w's lost
memory, written by the leader of q. If q < p, the prepare phase of p found v, for two majorities
share a member, which had v before it was read (prepare.py) or is w, which was read before it was
lost; so s <= T. If q = p, s was proposed before w was lost, and s <= T. And q > p cannot be: all of
a majority were claimed for q before w was lost. One of them, not w, took the write of step 2 later,
so it had given its permission back to p's leader, which read q there, and gave up.

*Who had prepared w.* Say somebody prepares q > p, and the lost memory is one of its confirmed
followers. It reads slots when all of them have its number. If w's slots were read before w was
lost, all of a majority were claimed for q by then, and the last paragraph holds. If not, it never
reads them: the connection breaks before the new memory can say anything, and that ends the attempt
(prepare.py).

*Who was welcomed, and counts too early.* The request that w grants is one of the leader of p. If
that replica gives up, and makes a new attempt while w still recovers, it asks with a new number,
which w does not grant.

The two majorities share a member other than w because one of them is without w: (N/2 + 1) + N/2 is
more than N - 1.

**When it works.** As long as a majority does not need to recover. If more lose their memory, what
was chosen is lost for ever: nobody answers any more, but nobody answers wrongly.
"""

from concur.effects import Snapshot, Start
from concur.node import invariant, on, seconds
from concur.protocols.mu.cells import NO_PROPOSAL, Rejoin, Value, Welcome
from concur.protocols.mu.leader import Leader
from concur.protocols.mu.log import FOLLOWING, LEADING
from concur.values import Map


class Replica(Leader):
    """All that a replica of Mu is, and how it begins."""

    born: int = 0
    welcome: Welcome = Welcome(0, NO_PROPOSAL, 0, 0)
    returning: Map[str, tuple[int, int]] = Map()
    """At a leader: who has lost its memory, `born`, and the round that must be confirmed."""

    @on(Start)
    def start(self, event: Start) -> None:
        # Numbers of an earlier life are not used again.
        self.number = self.round = self.confirmed = self.beats = event.incarnation << 32
        self.born = event.incarnation
        first = event.kind == "new" and self.id == self.config.members[0]
        self.set_timer("look", 0 if first else seconds(self.params.look_s[-1]))
        if event.kind != "new":
            self.mark_state_lost(event.incarnation)

    def mark_state_lost(self, incarnation: int) -> None:
        super().mark_state_lost(incarnation)
        self.observe("recovering", self.born)
        self.set_timer("rejoin", seconds(self.params.look_s[0]))  # connections come first

    # --- the replica without a memory ------------------------------------------------------------

    def send_rejoin(self) -> float:
        self.broadcast(tuple(r for r in self.config.members if r != self.id), Rejoin(self.born))
        return self.params.retry_s

    @on(Welcome)
    def be_welcomed(self, source: str, m: Welcome) -> None:
        if source not in self.memories or not self.recovering or m.born != self.born:
            return
        if m.proposal >= self.welcome.proposal:
            self.welcome = m
            self.grant_next()
            self.have_a_say()

    def may_grant(self, replica: str, number: int) -> bool:
        welcomed = self.welcome.proposal[1], self.welcome.number
        return not self.recovering or (replica, number) == welcomed

    def have_a_say(self) -> None:
        proposal, slot = self.welcome.proposal, self.welcome.slot
        if self.recovering and proposal > NO_PROPOSAL and self.committed >= slot:
            self.recovering = False  # as in `finish_rejoin`, but publishing before the report
            self.cancel_timer("rejoin")
            self.publish()
            self.observe("recovered", self.born)
            self.grant_next()

    def execute_slot(self, value: Value, clients: tuple[str, ...] = ()) -> None:
        super().execute_slot(value, clients)
        self.have_a_say()

    def take_over(self, snapshot: Snapshot) -> None:
        super().take_over(snapshot)
        self.have_a_say()

    # --- the leader ------------------------------------------------------------------------------

    @on(Rejoin)
    def readmit(self, source: str, m: Rejoin) -> None:
        if self.phase != LEADING or source not in self.memories:
            return
        born, round = self.returning.get(source, (0, 0))
        if born != m.born:
            self.lose_follower(source)
            if self.phase == LEADING:
                self.returning = self.returning.put(source, (m.born, self.round + 1))
                self.begin_round()
        elif round <= self.confirmed and source not in self.granted:
            self.welcome_back(source, born)  # it was busy, or has been lost since

    def serve_reads(self) -> None:
        super().serve_reads()
        for replica, (born, round) in self.returning.items():
            known = replica in self.asked or replica in self.granted
            if round <= self.confirmed and not known:
                self.welcome_back(replica, born)

    def welcome_back(self, replica: str, born: int) -> None:
        if self.committed >= self.top:
            self.ask((replica,))
            last = self.next_slot - 1
            self.send(replica, Welcome(born, self.proposal, last, self.number))

    def give_up(self, why: str) -> None:
        self.returning = Map()
        super().give_up(why)

    @invariant
    def a_replica_without_a_memory_does_not_lead(self) -> bool:
        return not self.recovering or self.phase == FOLLOWING
