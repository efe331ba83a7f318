"""Learners: executing what is chosen, in order, and catching up with it (PMS 2.3)."""

from concur.effects import Snapshot, Timer
from concur.logs import Mark
from concur.node import invariant, on, seconds
from concur.protocols.multi_paxos.acceptor import (
    FOLLOWING,
    MESSAGE_BYTES_MAX,
    MESSAGE_COMMANDS_MAX,
    Acceptor,
)
from concur.protocols.multi_paxos.messages import (
    NO_BALLOT,
    Ballot,
    Heartbeat,
    HeartbeatAck,
    Learn,
    LearnRequest,
    Nack,
    Vote,
)


class Learner(Acceptor):
    """Executes slots as it hears that they are chosen, and asks for those that it missed."""

    known: int = 0  # slots up to it are chosen, though maybe not executed here yet
    failures: int = 0  # elections lost since a leader was last heard
    catching_up: bool = False

    @on(Heartbeat)
    def hear_heartbeat(self, source: str, m: Heartbeat) -> None:
        if source not in self.config.members:
            return
        if not self.recovering:
            if m.ballot < self.promised or m.ballot < self.following:
                self.send(source, Nack(max(self.promised, self.following)))
                return
            self.send(source, HeartbeatAck(m.ballot, m.round))
        self.follow(m.ballot)
        self.wait_for_leader()
        if m.committed > self.committed:
            self.hear(m.ballot, m.committed)

    def follow(self, ballot: Ballot) -> None:
        """The proposer of `ballot` leads, as far as anybody here knows."""
        if ballot > self.following:
            self.following = ballot
            self.leader = ballot[1]
            self.failures = 0
            self.step_aside(ballot)

    def hear(self, ballot: Ballot, committed: int) -> None:
        """The leader of `ballot` says that slots up to `committed` are chosen.

        A vote of this replica is executed only if it was cast in that same `ballot`. Such a vote
        is for what was chosen: a leader proposes one value for a slot, in slots above those that
        it knows to be chosen when it begins, and while it leads it learns from nobody, it only
        counts votes for its own proposals. So if it proposed for a slot up to `committed`, its
        proposal is what was chosen there. A vote of an older ballot may be for a value that lost:
        the slot is asked for instead. Votes up to `reached` may come to be of later ballots, which
        can only be for the same value.
        """
        last = self.commit_index
        while last < committed:
            vote = self.votes.get(last + 1)
            if vote is None or not (vote.ballot == ballot or vote.chosen):
                break
            last += 1
        if committed > self.known:
            self.known = committed
        self.execute_to(last)
        if last < committed and not self.catching_up:
            # Perhaps it is only late, on a network that reorders: wait a moment.
            self.catching_up = True
            self.set_timer("catch-up", seconds(self.params.heartbeat_s))
        if self.recovering:
            self.progressed()

    def execute_next(self) -> int:
        slot = self.committed + 1
        value = self.votes[slot].value
        self.in_flight_bytes -= self.execute_batch(value, self.who_asked(slot))
        return self.end_batch(value)

    def on_slice_executed(self) -> None:
        if self.catching_up and not self.execute_target:
            self.catch_up()
        self.progressed()

    # --- catching up -----------------------------------------------------------------------------

    @on(Timer("catch-up"))
    def catch_up(self) -> None:
        """Ask the leader for what is missing, again and again while something is."""
        if self.commit_index >= self.known or self.phase != FOLLOWING:
            self.catching_up = False
            return
        source = self.leader if self.leader in self.others else self.choose(self.others)
        self.send(source, LearnRequest(self.commit_index + 1))
        self.set_timer("catch-up", seconds(self.params.resend_s))

    @on(LearnRequest)
    def teach(self, source: str, m: LearnRequest) -> None:
        """Whoever has executed a slot may say what was chosen there."""
        slot, size, length = m.slot, 0, 0
        if slot <= self.compacted:
            self.offer_snapshot(source)
            return
        values = []
        while slot <= self.committed and size < MESSAGE_COMMANDS_MAX and length < MESSAGE_BYTES_MAX:
            # A vote in a slot that was executed here is for the value that was executed: learned
            # values overwrite votes (below), and no vote overwrites what is executed (acceptor.py).
            value = self.votes[slot].value
            values.append(value)
            size += 1 + len(value)
            length += sum([command.weight for command in value])
            slot += 1
        if values:
            self.send(source, Learn(m.slot, tuple(values), self.committed))

    @on(Learn, paper="PMS 2.3")
    def learn(self, source: str, m: Learn) -> None:
        first = self.commit_index + 1
        skip = first - m.slot
        if self.phase != FOLLOWING or source not in self.config.members:
            return  # a leader learns from nobody: `hear` relies on it
        if not 0 <= skip < len(m.values) or len(self.votes) >= self.params.log_entries_max:
            return
        # The chosen value may take the place of an older vote of ours: no ballot can ever choose
        # another one, so a proposer that is shown it, marked, must propose it, and is right to.
        values = m.values[skip:]
        self.votes = self.votes.update(
            (first + at, Vote(NO_BALLOT, value, True)) for at, value in enumerate(values)
        )
        last = first + len(values) - 1
        self.top_vote = max(self.top_vote, last)
        self.known = max(self.known, last, m.committed)
        self.execute_to(last)
        self.observe("caught_up", len(values))
        if last < self.known:
            self.catching_up = True
            if not self.execute_target:  # else more is asked for when this is executed
                self.send(source, LearnRequest(last + 1))
            self.set_timer("catch-up", seconds(self.params.resend_s))
        self.progressed()

    # --- snapshots (PML 5.4) ---------------------------------------------------------------------

    def executed_mark(self) -> Mark | None:
        return self.committed, ""

    def round_trip_max_s(self) -> float:
        return self.params.election_timeout_s[0]

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return self.phase == FOLLOWING and mark[0] > self.committed

    def take_over(self, snapshot: Snapshot) -> None:
        self.committed = self.compacted = snapshot.mark[0]
        self.known = max(self.known, self.committed)
        if self.committed < self.known:
            self.catching_up = True
            self.set_timer("catch-up", 0)

    def cut_log(self, snapshot: Snapshot) -> None:
        """Forget votes that the saved snapshot covers, but for some that laggards may ask for."""
        last = snapshot.mark[0]
        covered = (self.votes[slot].value for slot in range(last, self.compacted, -1))
        upto = last - self.entries_to_keep(self.params.lag_max, covered)
        self.votes = self.votes.without([slot for slot in self.votes if slot <= upto])
        self.compacted = max(self.compacted, upto)
        self.observe("log_cut", upto)
        self.progressed()

    # Overridden further up.

    def who_asked(self, slot: int) -> tuple[str, ...]:
        raise NotImplementedError

    def progressed(self) -> None:
        raise NotImplementedError

    def wait_for_leader(self) -> None:
        raise NotImplementedError

    @invariant
    def nothing_is_executed_beyond_the_commit_point(self) -> bool:
        return self.compacted <= self.committed <= self.known

    @invariant
    def logs_stay_under_their_limit(self) -> bool:
        return len(self.votes) < self.params.log_entries_max + MESSAGE_COMMANDS_MAX
