"""Just-In-Time Paxos: clients' clocks order the commands, and nobody has to trust them.

**Problem.** A leader that orders commands has to tell the others, and wait. That is a second round
trip after the client's, and 2N messages for each batch, all at one replica. If all replicas got all
commands in the same order by themselves, they would only have to notice that they did.

**Idea.** In a data centre clocks agree to within microseconds. So each client writes the time on
its command and sends it to all replicas of a quorum at once. A replica takes what comes in the
order of the times, and tells the client the checksum of its log. If all of the quorum say the same,
their logs are the same, the command is committed, and no replica has spoken to another: one round
trip, and two messages for each member of the quorum. Networks that order messages (NOPaxos) have a
switch do what clocks do here.

Clocks are wrong now and then, and messages overtake each other. Then a replica is sent a command
that is older than its last one, and refuses it. So what a replica holds is **a guess** of what the
others hold, and clocks only decide how often it is right. What is right whatever the clocks say:

* One replica, the primary of a view, cannot guess wrong. Its log is the order.
* The quorum is named by the view, beforehand. So if a client has heard the same from all of it, any
  single one of them can tell the next view what was committed. A majority that happened to agree
  would not do: the next primary could not tell which majority that was.
* When guesses fail, there is a protocol that needs none. Here it is Viewstamped Replication, whose
  views, primary and recovery this one shares.

**How a command goes.**

    client    -> quorum   ClientRequest(view 0, time 17:03:21.000042, put x 1)
    primary   -> client   ClientReply(index 8, checksum 5f2e, result ok)
    backup    -> client   ClientReply(index 8, checksum 5f2e)       the same: committed

and if the backup had already taken a command of :21.000043, which the primary gets later:

    backup    -> client   ClientReply(refused)
    backup    -> primary  GetState                                  what is your log, then?
    primary   -> backup   NewState(put x 1, ...)
    backup    -> client   ClientReply(index 8, checksum 5f2e)       after a second round trip

**When to use it.** Within a data centre, with clocks that are kept by more than NTP over the
internet, and not too many commands at once. What counts is how many commands are sent within the
time by which clocks and ways differ: with a tenth of one it takes less than half of the
time of Multi-Paxos, from about three on it takes more (docs/jit-paxos.md has the figure). Nezha
holds commands back for a moment and so bears more. Across regions the ways differ by more than
commands are apart; use Multi-Paxos.

**What it costs.** A command: one round trip to the farthest of f + 1 replicas, one sync on each, at
the same time; 2 messages at each of them. For all commands of `sync_s` together: a Sync to each
replica and its answer, and the commands to those outside the quorum. A guess that fails: one round
trip more, or two. A read: a round of the primary, in which it also learns what is committed.

**Files.** `backup.py`: guessing, and what becomes of guesses. `primary.py`: the order, and telling
it. `replica.py`: the next view; why nothing that was committed is lost, nor forgotten. `views.py`:
who must agree. `client.py`: seeing for oneself that a command is committed. `messages.py`: arrows.

**What there was.** In 2020 kuujo published the idea and a specification in TLA+; nobody is known to
have built it. It runs here as it stands, as `jit-paxos-2020`, and breaks. What was wrong with it,
by the numbers that the mutants of this protocol bear, and what is here instead:

    J1  a command with the time of the last one was taken for its double, so that a write which was
        lost was acknowledged: times are told apart by session and number
    J2  a repair kept the old tail by its place, and commands were in a log, and executed, twice:
        what the primary's log has, or is too new for, goes (`to_guess_anew`)
    J3  what had not been compared counted as compared, and statements were wrong for ever:
        `log` and `guesses` are two things
    J4  a client never replaced a wrong statement by a right one: they do not age (client.py)
    J5  a view began again with each vote that came late, with another log: one choice, for good
    J6  only N quorums, of neighbours: with N = 5, half of the pairs that may crash are in the way
        of all of them. Here any f + 1 replicas have their view (views.py)
    J7  all of a quorum must answer, and nothing is sent twice, so that one slow replica stops
        everything: on the other way a majority will do
    J8  what a client asked for again was done again: sessions; what was executed ahead is undone
    J9  replicas never learned what is committed, logs grew, nobody could read: `Sync`, snapshots
    J10 a slow clock was always refused, and a fast one had all others refused: a refusal tells the
        time, and `ahead_s` bounds how far a clock is believed
    J11 a replica that forgets was not provided for: a disk, and for those that lose it replica.py

    specification                     here
    viewID; primary, quorum           view; quorum_of (views.py)
    log, up to syncIndex              log
    log, from there on                guesses
    ReconcileRequest, ReconcileReply  none: who was wrong corrects itself, by another ClientReply
    RepairRequest, RepairReply        GetState, NewState
    ViewChangeRequest                 StartViewChange
    ViewChangeReply, StartViewRequest ViewChangeReply, StartView

**Divergences** beyond those: a client does not send a refused command with another time, but asks
the primary, which orders it by itself. Commands are not batched by time; those that go to the
primary are. A machine that cannot undo (an adapted object) has no guesses: all its commands take
the other way, for the primary executes before it is sure.

**Limits.** `guesses_max` commands at a replica that are not confirmed; the primary then answers
Overloaded, and the others keep silent. `ahead_s`: how far a clock may be ahead. At most
`MEMBERS_MAX` replicas. Members do not change. The rest is as in Viewstamped Replication.
"""

from collections.abc import Iterable, Mapping
from typing import ClassVar

from concur.base import Circumstances, Role, Tags, parameter
from concur.node import Node
from concur.protocols.jit_paxos.client import JITClient
from concur.protocols.jit_paxos.replica import Replica
from concur.protocols.jit_paxos.views import MEMBERS_MAX, quorum_of, quorum_size
from concur.protocols.viewstamped_replication import ViewstampedReplication


class JITPaxos(ViewstampedReplication):
    """Just-In-Time Paxos, with what the published specification lacks."""

    name = "jit-paxos"
    summary = "Clients' clocks order commands; if a quorum agrees, one round trip and no messages."
    paper = "kuujo, Just-In-Time Paxos (a TLA+ specification), 2020"
    tags = Tags(leader=True, needs=("synchronized_clock",))

    sync_s: float = parameter(
        default=0.001, above=0, doc="after which a primary says how far its log reaches"
    )
    ahead_s: float = parameter(
        default=0.05, at_least=0, doc="how far ahead of a replica's clock a command's time may be"
    )
    patience_s: float = parameter(
        default=0.05,
        above=0,
        doc="how long a client waits for a first quorum to agree; later 4 times what is usual",
    )
    guesses_max: int = parameter(
        default=4096, at_least=1, doc="commands that a replica takes before they are confirmed"
    )
    # Mutants replace the replica or the client, and nothing else.
    replica: ClassVar[type[Node[ViewstampedReplication]]] = Replica
    client: ClassVar[type[JITClient]] = JITClient

    def problems(self, replicas: int) -> Iterable[str]:
        if replicas > MEMBERS_MAX:
            yield f"{replicas} replicas, expected at most {MEMBERS_MAX}"
        yield from super().problems(replicas)

    def quorum(self, view: int, members: tuple[str, ...]) -> tuple[str, ...]:
        """To whom clients send commands in a view, the primary first."""
        return quorum_of(view, members)

    def agreeing(self, members: int) -> int:
        """How many of them have to state the same, the primary among them."""
        return quorum_size(members)

    def slow_paths(self, observed: Mapping[str, int], writes: int) -> dict[str, int]:
        repaired = "arrived out of timestamp order and needed a repair"
        fell_back = "fell back to the primary (late, or the quorum was slower than patience_s)"
        return {
            repaired: observed.get("agreed_after_repair", 0),
            fell_back: max(writes - observed.get("agreed", 0), 0),
        }

    def interchangeable(self, world: Circumstances) -> tuple[tuple[str, ...], ...]:
        """Nobody: who sent a command at the same time as another goes by their sessions' names."""
        return ()

    def roles(self) -> tuple[Role, ...]:
        return (
            Role("replica", self.replica, "r"),
            Role("client", self.client, "c", "clients", place="client", cost="client"),
        )
