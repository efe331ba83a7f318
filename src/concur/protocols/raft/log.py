"""The log: what is remembered, which configuration it names, executing it, cutting it (5.3, 7)."""

from functools import cached_property
from typing import TYPE_CHECKING

from concur.effects import Snapshot
from concur.errors import BadInput
from concur.logs import Base, Log, Mark
from concur.messages import Count, decode, encode
from concur.node import durable, invariant
from concur.parts.client import NotLeader
from concur.parts.execution import SlicedExecution
from concur.parts.leader_liveness import LeaderLiveness
from concur.parts.rejoin import UNBORN, Rejoining
from concur.protocols.raft.messages import Configuration, Entry, Name
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.raft import Raft  # noqa: F401 - named in quotes

FOLLOWER, PRE_CANDIDATE, CANDIDATE, LEADER = "follower", "pre-candidate", "candidate", "leader"

EMPTY_MAX = 1024
"""Entries without commands that a full log takes all the same: without a leader's first entry
nothing is committed any more, and what is not committed cannot be cut."""


class Logged(SlicedExecution["Raft"], LeaderLiveness["Raft"], Rejoining["Raft"]):
    """A log, and the machine that executes it."""

    # Figure 2, persistent state. A step's changes are one record, so `term` and `voted_for`, or a
    # cut and what takes its place, are never on disk one without the other.
    term: int = durable(0)
    voted_for: Name = durable("")
    log: Log[Entry] = durable(Log())
    born: int = durable(UNBORN)
    recovering: bool = durable(False)  # lost its disk, and no configuration names it yet

    # May be forgotten. `committed` is the paper's commitIndex and its lastApplied: what is known to
    # be committed is executed in the same step, or counts as unknown (concur.parts.execution).
    role: str = FOLLOWER
    name: Name = ""
    matched: int = 0  # up to here the log is that of the leader of `term`
    installing: int = 0  # the last index of a snapshot that runs here and is not durable yet
    configurations: tuple[tuple[int, Configuration], ...] = ()  # from the last committed one on
    waiting: Map[int, tuple[str, ...]] = Map()  # who asked this leader for what is at an index

    # --- looking things up -----------------------------------------------------------------------

    @cached_property
    def servers(self) -> tuple[str, ...]:
        """Whose terms, votes and logs are believed: members and spares (CORE.md, 18)."""
        return self.config.universe

    def term_at(self, index: int) -> int:
        log = self.log
        base = log.base
        return base.mark[0] if index == base.index else log[index].term

    def last_not_above(self, index: int, term: int) -> int:
        """The last index up to `index` whose term is at most `term`; the log's base if none is.

        Terms never decrease along a log, so a binary search finds it.
        """
        low, high = self.log.base.index, min(index, self.log.last_index)
        while low < high:
            middle = (low + high + 1) // 2
            if self.log[middle].term <= term:
                low = middle
            else:
                high = middle - 1
        return low

    @property
    def configuration(self) -> Configuration:
        """Section 6: a server uses the latest configuration in its log, committed or not."""
        return self.configurations[-1][1]

    def adopt_configurations(self, first: int, entries: tuple[Entry, ...]) -> None:
        """Entries from `first` on were appended."""
        for index, entry in enumerate(entries, first):
            if entry.configuration is not None:
                self.configurations = (*self.configurations, (index, entry.configuration))

    def cut_suffix(self, last: int) -> None:
        """Forget entries after `last`, and the configurations that were among them."""
        assert last >= self.commit_index, f"truncating below commit index {self.commit_index}"
        self.log = self.log.truncate(last)
        if self.configurations[-1][0] > last:
            self.observe("configuration_overwritten", self.configurations[-1][0])
        self.configurations = tuple(c for c in self.configurations if c[0] <= last)

    # --- executing -------------------------------------------------------------------------------

    def execute_next(self) -> int:
        """Execute an entry, and answer those who wait for it."""
        index = self.committed + 1
        entry, waiting = self.log[index], self.waiting
        clients = waiting.get(index, ()) if waiting else ()
        self.in_flight_bytes -= self.execute_batch(entry.commands, clients)
        if clients:
            self.waiting = waiting.remove(index)
        if entry.configuration is not None:
            self.settle(index, entry.configuration)
        return self.end_batch(entry.commands)

    def settle(self, index: int, configuration: Configuration) -> None:
        """The configuration at `index` is committed: those before it are history."""
        self.configurations = tuple(c for c in self.configurations if c[0] >= index)
        if not configuration.old:
            self.observe("members", index, configuration.members)
        self.learn_of_itself(configuration)

    def turn_away(self) -> None:
        """Nobody here will answer those who wait; what they asked for may be committed or not."""
        for index, clients in self.waiting.items():
            for client, command in zip(clients, self.log[index].commands, strict=True):
                self.send(client, NotLeader(command.session, command.seq, self.leader))
        self.waiting = Map()
        self.redirect_queued()
        self.reject_reads()

    # --- snapshots (section 7) -------------------------------------------------------------------

    def membership(self) -> tuple[str, ...]:
        """The configuration as of `committed`, with its index, in words."""
        at, configuration = next(c for c in reversed(self.configurations) if c[0] <= self.committed)
        kinds = ("voter", configuration.voters), ("old", configuration.old)
        pairs = (*kinds, ("learner", configuration.learners))
        return (str(at), *(f"{kind} {name}" for kind, names in pairs for name in names))

    def check_snapshot(self, snapshot: Snapshot) -> None:
        index, term = place(snapshot.mark)
        said = at, configuration = configuration_in(snapshot)
        decode(encode((term, said)), tuple[Count, tuple[Count, Configuration]])
        if at > index or not configuration.voters:
            raise BadInput(f"snapshot at {index}: {configuration} from {at} on cannot be")

    def executed_mark(self) -> Mark | None:
        # While a fetched one is being saved, the log does not reach what is executed.
        return None if self.installing else (self.committed, str(self.term_at(self.committed)))

    def round_trip_max_s(self) -> float:
        return self.params.election_timeout_s[0]

    def is_ahead(self, index: int, mark: Mark) -> bool:
        return self.role != LEADER and mark[0] > self.committed

    def take_over(self, snapshot: Snapshot) -> None:
        """A fetched snapshot runs here. The log goes on from it only when it is durable: until then
        nothing is appended, so nothing is acknowledged that a crash would forget."""
        index, term = place(snapshot.mark)
        if term > self.term or self.role != FOLLOWER:
            # A candidate too: what it lacks is no longer in a log that it could lead with.
            self.step_down(max(term, self.term))
        self.committed = index
        if self.log.base.index < index <= self.log.last_index:
            same = self.term_at(index) == term
            self.observe("snapshot_of_prefix" if same else "snapshot_over_conflict", index)
        if self.holds(index, term):
            # Committed, so a later leader of this term or another has it: it is not to be cut.
            self.matched = max(self.matched, index)
        else:
            self.installing = index
        self.configurations = self.configurations_after(snapshot)
        configuration = self.configurations[0][1]
        if not configuration.old:
            self.observe("members", self.configurations[0][0], configuration.members)
        if not self.installing:
            self.learn_of_itself(configuration)

    def cut_log(self, snapshot: Snapshot) -> None:
        """The snapshot is durable: keep of what it covers only some for followers that lag."""
        index, term = place(snapshot.mark)
        log = self.log
        if self.holds(index, term):
            covered = (log[at].commands for at in range(index, log.base.index, -1))
            last = index - self.entries_to_keep(self.params.lag_max, covered)
            if last > log.base.index:
                self.log = log.compact(last, (self.term_at(last), ""))
                self.observe("log_cut", last)
        elif index > log.base.index:
            # Section 7: what conflicts with the snapshot, or ends before it, goes whole, though it
            # may be the leader's. One whose log has something else than what is committed has been
            # deposed, by a majority that answers it no more.
            self.log = Log((), Base(index, (term, "")))
            self.matched = index
            self.observe("log_cut", index)
        # Otherwise this server could later send a follower entries that were never committed.
        agrees = index < self.log.base.index or self.term_at(index) == term
        assert agrees, f"the log has another term at {index} than the snapshot, which has {term}"
        if index <= self.log.last_index:
            self.matched = max(self.matched, index)  # what is committed is in the leader's log
        if index >= self.installing > 0:
            self.installing = 0
            self.learn_of_itself(self.configurations[0][1])
            self.report_match()

    def holds(self, index: int, term: int) -> bool:
        """Whether the log has that entry, or was cut behind it."""
        log = self.log
        if index <= log.base.index:
            return True
        return index <= log.last_index and log[index].term == term

    def configurations_after(
        self, snapshot: Snapshot | None
    ) -> tuple[tuple[int, Configuration], ...]:
        """That of the snapshot, and those in the log that follow it."""
        start, first = 0, (0, Configuration(self.config.members))
        if snapshot is not None:
            start, term = place(snapshot.mark)
            first = configuration_in(snapshot)
            if not self.holds(start, term):
                return (first,)
        following = tuple(
            (index, entry.configuration)
            for index, entry in self.log.items()
            if index > start and entry.configuration is not None
        )
        return (first, *following)

    # Overridden further up.

    def step_down(self, term: int) -> None:
        raise NotImplementedError

    def learn_of_itself(self, configuration: Configuration) -> None:
        raise NotImplementedError

    def report_match(self) -> None:
        raise NotImplementedError

    # They run after every step, so they look at the ends of the log and never along it.

    @invariant
    def nothing_is_committed_beyond_the_log(self) -> bool:
        return self.committed <= max(self.log.last_index, self.installing)

    @invariant
    def terms_never_decrease_along_the_log(self) -> bool:
        log = self.log
        last = log.last_index
        if len(log) < 2:
            return self.term_at(last) <= self.term
        return log[last - 1].term <= log[last].term <= self.term

    @invariant
    def what_equals_the_log_of_the_leader_is_in_the_log(self) -> bool:
        return self.log.base.index <= self.matched <= self.log.last_index

    @invariant
    def logs_stay_under_their_limit(self) -> bool:
        return len(self.log) <= self.params.log_entries_max + EMPTY_MAX


def place(mark: Mark) -> tuple[int, int]:
    """Index and term of the last entry in a snapshot. (Its own `index` counts commands.)"""
    return mark[0], int(mark[1])


def configuration_in(snapshot: Snapshot) -> tuple[int, Configuration]:
    """What `Logged.membership` has put into it."""
    at, *words = snapshot.members
    names: dict[str, list[Name]] = {"voter": [], "old": [], "learner": []}
    for word in words:
        kind, _, name = word.partition(" ")
        names[kind].append(name)
    return int(at), Configuration(*(tuple(names[kind]) for kind in ("voter", "old", "learner")))
