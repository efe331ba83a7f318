"""The client and the server of two-phase commit, and the Raft replica inside the server."""

from typing import TYPE_CHECKING, Any, ClassVar

from msgspec.structs import replace

from concur.effects import Decide, Observe, Start, Timer
from concur.messages import Command, Message
from concur.node import Config, on
from concur.parts import client as consensus
from concur.parts.transactions import server
from concur.parts.transactions.client import CommitClient
from concur.parts.transactions.commit import Coordinated, Recovery
from concur.parts.transactions.messages import (
    COMMITTED,
    PREPARED,
    Get,
    Inquire,
    Prepare,
    Request,
    Resolve,
    Status,
    TxnId,
    Values,
)
from concur.parts.transactions.rounds import Task
from concur.parts.transactions.store import latest, record_of, snapshot_at, writers
from concur.protocols.raft.replica import Replica
from concur.protocols.two_phase_commit.shard import Apply, Commit, Shard, ShardRequest, ShardState
from concur.status import LEADER, ReplicaStatus
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.raft import Raft
    from concur.protocols.two_phase_commit import TwoPhaseCommit  # noqa: F401 - in base classes

GROUP = "raft"


class Router(Coordinated["TwoPhaseCommit"]):
    """Sends each request to its shard's last known leader, and repeats it to the whole group.

    A task knows a group by the name of its first server.
    """

    leaders: Map[str, str] = Map()

    def participants(self, shard: int) -> tuple[str, ...]:
        return self.groups[shard][:1]

    def group_of(self, server: str) -> tuple[str, ...]:
        return next((group for group in self.groups if server in group), ())

    def send_request(self, server: str, request: Request, *, again: bool) -> None:
        to = self.group_of(server) if again else (self.leaders.get(server, server),)
        self.broadcast(to, request)

    def handle_response(self, source: str, m: Any) -> None:
        if group := self.group_of(source):
            if source != self.leaders.get(group[0], group[0]):
                self.leaders = self.leaders.put(group[0], source)
            super().handle_response(group[0], m)

    def request_commit(self, task: Task) -> None:
        commit = Commit(task.next_round, self.part(task, task.shards[0]), task.time)
        self.ask(task, {task.shards[0]: commit}, "on_votes")


class Client(CommitClient["TwoPhaseCommit"], Router):
    """Reads at the current time, and drives two-phase commit."""

    def read(self, task: Task) -> None:
        """Read at a time that no completed commit exceeds, unless a prepare will validate it."""
        at = None if task.writes else self.interval()[1]
        self.get(task, task.keys, "finish_reading", at)


class Group(Replica):
    """A Raft replica whose peers are the servers of one shard, and whose parent is its client."""

    covered_elsewhere_: ClassVar[bool] = True  # by Raft's own tests

    def __init__(self, id: str, params: "Raft", config: Config, *rest: Any, **named: Any) -> None:
        members = next(ids for _, ids in config.roles if id in ids)
        super().__init__(id, params, Config(members, (("replica", members),)), *rest, **named)

    def submit(self, command: Apply) -> None:
        self.admit(self.id, consensus.Request(Command("", 0, self.machine.encode(command))))

    def execute(self, command: Command) -> bytes:
        """Apply a command without a session, since a shard recognises repeated requests itself."""
        self.machine_state, result = self.machine.run(self.machine_state, command.body)
        self.executed += 1
        return bytes(result)

    @on(consensus.Reply, consensus.NotLeader, consensus.Overloaded)
    def ignore_response(self, source: str, m: Message) -> None:
        """The parent reads results from the state, and clients repeat lost requests."""


class Server(server.Server["TwoPhaseCommit"], Recovery["TwoPhaseCommit"], Router):
    """A member of a shard's group. It keeps each request until the shard's state answers it.

    That state is always a committed prefix of the log, so a deposed leader's answers are right too.
    """

    children_: ClassVar[dict[str, type[Group]]] = {GROUP: Group}

    served: int = 0  # the commands that had been executed when the requests were last looked at

    @property
    def group(self) -> Group:
        group = self.child(GROUP)
        assert isinstance(group, Group)
        return group

    @on(Start)
    def start(self, event: Start) -> None:
        self.child(GROUP, Group, self.params.raft, Shard(self.params.versions_max))

    def replica_status(self) -> ReplicaStatus:
        status = ReplicaStatus(members=self.groups[self.shard], leader="")
        if not self.began:
            return status
        leader = self.group.leader.partition("/")[0]
        return replace(self.group.replica_status(), members=status.members, leader=leader)

    def unresolved(self) -> Map[TxnId, Prepare]:
        state: ShardState = self.group.machine_state
        return state.prepared if self.group.leads() else Map()

    @on(Get, Prepare, Commit, Inquire, Resolve, paper="4.2")
    def handle_request(self, source: str, m: ShardRequest) -> None:
        if source not in self.known or self.serve(source, m):
            return
        if self.group.leads():
            self.submit(m)
        elif isinstance(m, Inquire | Resolve) and self.group_of(source):
            self.relay(source, m)

    def relay(self, source: str, m: Inquire | Resolve) -> None:
        """Serve another shard's recovery as a follower, since its link to the leader may be cut.

        A follower's state may lag, but it reports only final states. The sender's next retry gets
        the answer. The leader's `Status` carries the sender's round, which may equal one of this
        server's. At worst that ends a `Resolve` to this shard early, and its leader repeats it.
        """
        status, leader = self.status(m), self.group.leader.partition("/")[0]
        if status is None:
            if leader and source not in self.groups[self.shard]:
                self.send(leader, m)
        elif self.has_passed(status.time if status.state == COMMITTED else 0):
            self.send(source, status)

    def submit(self, m: Any) -> None:
        """Log a request, unless it only waits for a lock or for the clock."""
        state: ShardState = self.group.machine_state
        if (m.at or 0) > state.time if isinstance(m, Get) else self.status(m) is None:
            self.group.submit(Apply(m, self.interval()[1] if isinstance(m, Commit) else 0))

    @on(Observe)
    def on_group_event(self, child: str, event: Observe) -> None:
        if event.name != LEADER:
            self.observe(event.name, *event.values)
            return
        self.observe(LEADER, (self.shard, *event.values))
        self.serve_waiting()
        for request in self.waiting.values():
            self.submit(request)
        self.watch_prepared()

    @on(Decide)
    def on_group_decision(self, child: str, event: Decide) -> None:
        if self.group.leads() and self.served != self.group.executed:
            self.served = self.group.executed
            self.serve_waiting()
            self.watch_prepared()

    def answer(self, request: Any) -> Message | None:
        if not self.group.leads():
            return None  # a client treats any replica that answers as the leader
        if isinstance(request, Get):
            values = self.values(request)
            versions = (values and values.versions) or ()
            time = max([version.stamp[0] for version in versions], default=0)
            return values if self.has_passed(time) else None
        status = self.status(request)
        is_commit = status is not None and status.state == COMMITTED
        return status if self.has_passed(status.time if status and is_commit else 0) else None

    def status(self, m: Prepare | Commit | Inquire | Resolve) -> Status | None:
        """Return the response to `m` if it has been applied, or would have no effect."""
        record = record_of(self.group.machine_state.records, m.txn)
        if record is None or (isinstance(m, Resolve) and record.state == PREPARED):
            return None
        return Status(m.round, record.state, record.time)

    def values(self, m: Get) -> Values | None:
        """Return the response to `m` if no commit can change it any more (section 4.1.3)."""
        state: ShardState = self.group.machine_state
        prepared = [state.records[p.txn[:3]].time for p in writers(state.prepared, m.keys)]
        if m.at is None:
            versions = tuple([latest(state.versions, key) for key in m.keys])
            return None if prepared else Values(m.round, versions)
        if m.at > state.time or any(time <= m.at for time in prepared):
            return None
        return Values(m.round, snapshot_at(state.versions, m.keys, m.at))

    def has_passed(self, time: int) -> bool:
        """Return whether a commit at `time` may be revealed, and otherwise look again by then.

        This is the commit wait (section 4.1.2). A client that learns of the commit afterwards reads
        a clock whose latest time is at least `time`, and so reads or commits no earlier.
        """
        left_ns = time and time - self.interval()[0]
        if left_ns > 0:
            self.set_timer(("commit-wait", time), left_ns)
        return left_ns <= 0

    @on(Timer("commit-wait"), paper="4.1.2")
    def on_commit_wait_timeout(self, time: int) -> None:
        self.serve_waiting()
