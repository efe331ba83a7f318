"""Nezha: clients' clocks order the commands, and replicas wait until they may believe them.

**Problem.** Just-In-Time Paxos (jit_paxos) lets clocks order commands, and a command that overtakes
an older one spoils the guess of every replica where it does. The more commands there are within the
time by which ways and clocks differ, the fewer guesses are right, until nearly none is.

**Idea.** A message that comes too early can wait. So a client writes no time of sending on its
command but a *deadline*, by which it ought to have reached all replicas: now, and as long as the
way takes. A replica holds the command back until its clock has come to the deadline, and takes what
it holds in the order of deadlines. What came in whatever order leaves in one. Only what arrives
after its deadline is out of order, and how often that happens is a matter of how far ahead
deadlines are: latency is traded for guesses that are right.

**And a quorum that is not named beforehand.** A command goes to all 2f + 1 replicas, and is
committed when the leader and f + ceil(f/2) others say the same: any others, so one that is slow
holds nobody up. For that a new leader has more to do. It hears f + 1 replicas, and cannot tell
which have agreed; but 1 + ceil(f/2) of those it hears did, and no more than floor(f/2) did not
(`agreed`).

**When to use it.** Where Just-In-Time Paxos is too nervous: many clients, clocks or ways that
differ by some microseconds, latency that may be a little higher. With three replicas all of them
have to agree, with five four.

**What it costs.** As Just-In-Time Paxos, and the time that commands are held back, `hold_s`; and 2f
more messages a command.

**What is whose.** The essay above is of Nezha; the log, the leader's order, repair, the commit
point, views and recovery are those of Just-In-Time Paxos here, which has them from Viewstamped
Replication, as Nezha has. So this file is the difference.

**Paper.** J. Geng, A. Sivaraman, B. Prabhakar, M. Rosenblum, "Nezha: Deployable and
High-Performance Consensus Using Synchronized Clocks" (PVLDB 16(4), 2022).

    paper                             here
    deadline                          time
    early-buffer                      held
    late-buffer                       refused; at the leader, the queue of Viewstamped Replication
    log-modification, sync-point      Sync, NewState; log
    fast-reply, slow-reply            ClientReply; Reply
    crash-vector                      born, reborn

**Divergences.** There are no proxies: clients send and count by themselves. Deadlines are `hold_s`
ahead, where the paper estimates the way's length all the time. A command that is late at the leader
is ordered by it at once, as in the paper, but by Viewstamped Replication's Prepare, and its
deadline stays. The order is total: commands that do not conflict may not swap.
"""

from collections.abc import Iterable
from operator import attrgetter
from typing import TYPE_CHECKING

from concur.base import Tags, parameter
from concur.effects import Timer
from concur.node import invariant, on, seconds
from concur.parts.client import Request
from concur.protocols.jit_paxos import JITPaxos
from concur.protocols.jit_paxos.client import JITClient
from concur.protocols.jit_paxos.messages import Guess
from concur.protocols.jit_paxos.replica import Replica
from concur.protocols.jit_paxos.views import quorum_size
from concur.protocols.viewstamped_replication.state import NORMAL

_stamp = attrgetter("stamp")


class NezhaReplica(Replica):
    """A replica that waits."""

    held: tuple[Guess, ...] = ()  # in the order of their deadlines

    def process_request(self, request: Guess) -> None:
        """Hold it back until its deadline, unless that is behind what was taken already."""
        if not self.is_in_order(request.stamp):
            super().process_request(request)
        elif len(self.held) >= self.params.guesses_max:
            self.observe("guesses_full")
        elif request not in self.held:
            self.held = tuple(sorted((*self.held, request), key=_stamp))
            self.release_due()

    @on(Timer("release"))
    def release_due(self) -> None:
        """Take what is due, and come back for the rest."""
        now = self.now
        due = sum([request.time <= now for request in self.held])
        ready, self.held = self.held[:due], self.held[due:]
        for request in ready:
            if self.status == NORMAL and not self.awaits_disk:
                super().process_request(request)
        if self.held:
            self.set_timer("release", self.held[0].time - now)

    def on_late_request(self, request: Guess) -> None:
        """The leader's order is the order: it takes what is late, as the last."""
        self.admit(request.client, Request(request.command, True))

    def reset_guesses(self) -> None:
        super().reset_guesses()
        self.held = ()

    def guesses_to_keep(self, guesses: tuple[tuple[Guess, ...], ...]) -> tuple[Guess, ...]:
        """Go on from the log with the command that enough replicas have next, as long as there is
        one. Enough are as many as any majority must hold of those that agreed. All others together
        are fewer, so no two commands can both be it; and who has had another command before does
        not count any more."""
        n = len(self.configuration.members)
        enough = quorum_size(n) + self.params.agreeing(n) - n
        found: tuple[Guess, ...] = ()
        while True:
            at = len(found)
            guesses = tuple([one for one in guesses if len(one) > at])
            ids = [one[at].command.id for one in guesses]
            next_id = next((id for id in ids if ids.count(id) >= enough), None)
            if next_id is None:
                return found
            guesses = tuple([one for one in guesses if one[at].command.id == next_id])
            found = (*found, guesses[0][at])

    def choose_quorum(self, others: tuple[str, ...]) -> None:
        """Any that are enough will do, in every view."""

    @invariant
    def what_is_held_back_stays_under_its_limit(self) -> bool:
        return len(self.held) <= self.params.guesses_max


class NezhaClient(JITClient):
    """Writes deadlines on its commands."""

    if TYPE_CHECKING:
        params: "Nezha"

    def hold_ns(self) -> int:
        return seconds(self.params.hold_s)

    def retry(self, op: int) -> None:
        """If nobody has spoken, all may still hold it back: what was learned of other clients'
        clocks is not true any more, and no refusal will say so."""
        attempt = self.fast_attempts.get(op)
        if attempt is not None and not attempt.acks and not attempt.fell_back:
            self.clock_offset_ns = min(self.clock_offset_ns, 0)
        super().retry(op)


class Nezha(JITPaxos):
    """Nezha: deadline-ordered multicast, and a fast quorum among all replicas."""

    name = "nezha"
    summary = "Clocks order commands, and replicas hold them back until the order is attempt."
    paper = "Geng et al., Nezha, PVLDB 16(4), 2022"
    tags = Tags(leader=True, needs=("synchronized_clock",))

    hold_s: float = parameter(
        default=0.0002,
        at_least=0,
        doc="how far ahead deadlines are: a little longer than the way from client to replica",
    )

    replica = NezhaReplica
    client = NezhaClient

    def problems(self, replicas: int) -> Iterable[str]:
        if self.hold_s > self.ahead_s:
            yield f"hold_s {self.hold_s}, expected at most ahead_s, {self.ahead_s}: all are refused"
        yield from super().problems(replicas)

    def quorum(self, view: int, members: tuple[str, ...]) -> tuple[str, ...]:
        first = view % len(members)
        return (*members[first:], *members[:first])

    def agreeing(self, members: int) -> int:
        """1 + f + ceil(f/2) of 2f + 1: so many that, of any majority, most have agreed."""
        return (2 * members - quorum_size(members)) // 2 + 1
