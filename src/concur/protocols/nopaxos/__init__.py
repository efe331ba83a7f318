"""NOPaxos: the network orders, so replicas need not talk to each other.

**Problem.** A leader that orders commands does 2N messages for each, and waits for a round trip.
But in one building, all messages to a group can be made to pass one switch, and a switch can count.

**Idea.** Clients send to a sequencer in the network, which numbers their commands and multicasts
them (concur.parts.ordered). Every replica that gets the next number logs the command in the next
slot and replies to the client at once; the leader executes it too. When the client has replies for
the same slot from a quorum, with the leader's result among them, the command is committed. Replicas
coordinate only when that order fails: when a message is dropped, when the leader is not heard, and
when another sequencer takes over.

**When to use it.** In a rack or a data centre with programmable switches, or with a server as the
sequencer, for commands that take microseconds. Not between regions: they have no switch in common.
Any message to the group may be lost, and none may take another way.

**What it costs.** A command: one round trip; at each replica one message received and one sent,
however many replicas there are, so the leader does no more than a server that is not replicated.
The client gets N replies. A read costs the same, and there is no other way to read. A dropped
message: a round trip between leader and followers, while its receiver waits; if nobody has it, a
second one, and the client asks again. A synchronization: 2(N-1) messages for `sync_every` commands.
A view change: N(N-1) small messages, N-1 with what is not synchronized to the new leader, N-1 from
it.

| protocol | file |
| --- | --- |
| normal operation, gap agreement, synchronization | normal.py |
| view changes, of the leader and of the session | view_change.py |
| recovery | recovery.py |

with the log and who executes what in state.py, the client in client.py, the arrows in messages.py.

**What each mechanism guards against.**

| mechanism | without it | file |
| --- | --- | --- |
| the leader's reply is one of the quorum | the result is from a log that nobody follows | client |
| a gap is agreed on before a leader goes on (N3) | a command appears where none was | normal |
| a no-op beats a message (N3) | the same, in a view change | view_change |
| followers execute what is synchronized (N3) | they execute what a view change undoes | normal |
| StartView is for those who wait for one (N1) | what was replied since is forgotten | view_change |
| a session is part of the view | two sequencers fill the same slot | view_change |
| crash vectors (V2) | what was forgotten is counted | recovery, client |

**Paper.** J. Li, E. Michael, N. Sharma, A. Szekeres, D. Ports, "Just Say NO to Paxos Overhead:
Replacing Consensus with Network Ordering" (OSDI 2016), cited by its headings, and the authors'
specification in TLA+. Recovery: E. Michael and others (DISC 2017), see recovery.py.

    paper                              here
    libOUM                             concur.parts.ordered
    view-id (leader-num, session-num)  view, View(leader, sessions)
    session-msg-num                    delivered
    sync-point                         synced
    REQUEST                            Request (concur.parts.client), then Stamped
    REPLY, VIEW-CHANGE-REQ             RequestReply, ViewChangeRequest

**Divergences.** A leader that misses a message asks the others for it once before it gives the slot
up. One gap agreement covers all messages that are missing in a row. SyncPrepare names the no-ops
instead of carrying the log, and says what the last synchronization came to, so there is no
SyncCommit. Nobody tells clients who leads, for they do not need to know. The controller that
chooses a sequencer is not modelled: the sequencer comes back as another one (concur.parts.ordered).

**Limits.** `log_entries_max` slots in a log, and UNSYNCED_BYTES_MAX bytes of commands behind the
sync-point: then messages wait, EARLY_MAX at the most, and the leader says Overloaded for others.
The group is fixed. Nothing is on disk: if more replicas lose their memory at a time than a quorum
can spare, what was committed is lost, and nobody answers any more.
"""

from collections.abc import Iterable
from typing import ClassVar

from concur.base import Circumstances, Role, Tags, parameter
from concur.node import Node
from concur.parts.ordered import Sequencer
from concur.parts.parameters import LogProtocol, log_size_problems, timeout_problems
from concur.protocols.nopaxos.client import NOPaxosClient
from concur.protocols.nopaxos.replica import Replica


class NOPaxos(LogProtocol):
    """Network-Ordered Paxos: a switch orders, replicas reply to the client at once."""

    name = "nopaxos"
    summary = "A switch orders commands and clients count replies; replicas talk when one is lost."
    paper = "Li and others, Just Say NO to Paxos Overhead, OSDI 2016"
    tags = Tags(leader=True, durable=False, recovers_wiped=True, needs=("sequencer",))

    retry_s = 0.1
    drop_after_s: float = parameter(
        default=0.001,
        above=0,
        doc="how late a message may be, others having come before it, until it counts as dropped",
    )
    sync_every: int = parameter(
        default=1000, at_least=1, doc="commands after which a leader synchronizes the logs"
    )
    heartbeat_s: float = parameter(
        default=0.05, above=0, doc="between two synchronizations when there are fewer commands"
    )
    election_timeout_s: tuple[float, float] = parameter(
        default=(0.25, 0.5), above=0, ascending=True, doc="silence after which a leader is replaced"
    )
    resend_s: float = parameter(
        default=0.1, above=0, doc="after which an unanswered message is repeated, at the latest"
    )
    lag_max: int = parameter(
        default=1000, at_least=0, doc="slots kept below a snapshot, for replicas that lag a little"
    )
    log_entries_max: int = parameter(
        default=100_000, at_least=1, doc="slots in a log; at the limit it takes no more commands"
    )

    # Mutants replace these and nothing else.
    replica: ClassVar[type[Node["NOPaxos"]]] = Replica
    client: ClassVar[type[NOPaxosClient]] = NOPaxosClient

    def problems(self, replicas: int) -> Iterable[str]:
        yield from timeout_problems(self.heartbeat_s, self.election_timeout_s)
        yield from log_size_problems(self, "snapshot_every", "lag_max", "sync_every")

    def interchangeable(self, world: Circumstances) -> tuple[tuple[str, ...], ...]:
        """Clients only: who leads goes by the order of ids."""
        return (world.config.role("client"),)

    def roles(self) -> tuple[Role, ...]:
        return (
            Role("replica", self.replica, "r"),
            Role("sequencer", Sequencer, "s", 1, place="network", cost="switch"),
            Role("client", self.client, "c", "clients", place="client", cost="client"),
        )
