"""Mu: a leader writes its log into the memories of the others, and their permission is the promise.

**Problem.** Applications that answer in microseconds cannot wait for the CPUs of other machines, as
every protocol must that sends messages and counts answers.

**Idea.** Network cards can write into the memory of another machine while its CPU does something
else. So the leader appends a command to the others' logs itself, and a majority of the cards says
that it is done: one one-sided round trip, and followers are silent. What keeps two leaders apart is
not a promise that an acceptor remembers, but who may write: a memory has one permitted writer, and
to take over is to be permitted by a majority. A leader that was replaced learns it by a write that
fails.

**When to use it.** Under one roof, with network cards that do RDMA; nowhere else. It keeps nothing
on disk, so a power failure takes everything. A leader pays for N writes a batch and their answers,
so it saturates first, as others do; followers pay next to nothing.

**What it costs.** A write: one round trip from card to card. A read (`reads="quorum"`): the same,
for all reads that came meanwhile; with `reads="log"` what a write costs. A new leader: what it
takes to notice that the old one is gone, two changes of a permission, which cards are slow at, and
four round trips. A CPU that stands still costs nothing while its memory is served, up to
`log_slots` slots; but a permission needs the CPU.

**What it tolerates.** The memory is volatile, as the paper's: a crash is the loss of a memory, and
a majority must keep theirs at any time. A replica that lost its own recovers from the others. On a
memory that lasts (`concur.parts.memory.LastingMemory`) all could crash at once and go on; it would
take snapshots on disk, for cells are used again, and a leader that waits for its own memory too.
That is not built.

**Two planes**, as the paper has them, and a third thing that it leaves open:

| plane | what | file |
| --- | --- | --- |
| replication | permissions and the prepare phase (4.1, 4.2) | prepare.py |
| | the accept phase, followers that lag, log recycling (4.2, 5.3) | leader.py |
| | followers that look into their own memory | log.py |
| background | who is alive, and so leads (5.1) | election.py |
| | who may write (5.2) | permissions.py |
| | coming back without a memory | recovery.py |

with the cells of a memory, and what it does by itself, in cells.py. `concur.parts.memory` is the
one-sided memory.

**What each mechanism guards against.**

| mechanism | without it |
| --- | --- |
| one writer at a time | two leaders choose two values in a slot |
| proposal numbers | a leader that regains a permission writes over what was chosen meanwhile |
| a score, and two thresholds for it | a slow moment deposes a leader, and the next one another |
| who cannot replicate does not count | nobody takes the place of a leader that is cut off |
| entries that name their slot | what a cell held before is taken for what it holds |
| no say without a memory | a majority is asked that has forgotten |

**Paper.** M. Aguilera, N. Ben-David, R. Guerraoui, V. Marathe, A. Xygkis, I. Zablotchi,
"Microsecond Consensus for Microsecond Applications" (OSDI 2020), cited by its sections.

    paper                             here
    replica's log, in its memory      the cells `slot/N` (cells.py)
    minProposal                       the cell `proposal`
    FUO, first undecided offset       committed + 1
    log head                          the cell `head`
    confirmed followers               claimed; followers are those of them that lack nothing
    pull-score                        scores (election.py)
    permission request array          the cells `ask/R`

**Divergences.** Several slots may be under way (`pipeline_max`), so an entry says up to where all
is chosen; in the paper a slot is known to be chosen when the next one is written. Leaders count a
majority of the memories, not all confirmed followers. Entries name their slot, where the paper
zeroes cells and marks the end of an entry with a canary: a simulated write is never half done.
Threads that spin are woken instead (cells.py). Who is alive is read often while somebody's fate is
open, else seldom. A leader leads until its permission is taken, though a lower id may be alive by
then. Replicas that lost their memory come back. `heartbeats="push"` is not the paper's: leaders
write their counters into the others' memories. The members are fixed.

**Limits.** `queue_max` commands and as many reads wait at a leader, then Overloaded; `pipeline_max`
slots under way, and `log_slots` that not all followers have executed, then the queue grows. A
follower that holds up the others for `silence_s` is left behind, if a majority can do without it.
Clients get an indefinite answer at their deadline.
"""

from collections.abc import Iterable
from typing import ClassVar

from concur.base import Circumstances, Role, Tags, parameter
from concur.node import Node
from concur.parts import parameters as shared
from concur.parts.client import Client
from concur.parts.memory import Memory
from concur.protocols.mu.cells import LogMemory
from concur.protocols.mu.replica import Replica


class MuClient(Client["Mu"]):
    """The shared client; reads go to the leader directly unless they are to use the log."""

    def reads_bypass_log(self) -> bool:
        return self.params.reads == "quorum"


class Mu(shared.BatchedProtocol):
    """Mu, with recovery of replicas that lost their memory."""

    name = "mu"
    summary = "The leader writes into the memories of the others, whose permission is the promise."
    paper = "Aguilera et al., Microsecond Consensus for Microsecond Applications, 2020"
    tags = Tags(leader=True, durable=False, recovers_wiped=True, needs=("one_sided_memory",))

    retry_s = 0.05
    pipeline_max = 32

    reads: str = parameter(
        default="quorum",
        one_of=("quorum", "log"),
        doc="linearizable reads: a write that shows the permission of a majority, or a slot",
    )
    heartbeats: str = parameter(
        default="pull",
        one_of=("pull", "push"),
        doc="replicas read the leader's counter, or the leader writes it into their memories",
    )
    look_s: tuple[float, float, float] = parameter(
        default=(0.00004, 0.002, 0.02),
        above=0,
        ascending=True,
        doc="between two looks at a counter, and at the log: while somebody's fate is open, while "
        "there are commands, and else",
    )
    permission_s: float = parameter(
        default=0.00012,
        at_least=0,
        doc="how long a network card takes to revoke a permission, or to grant one",
    )
    silence_s: float = parameter(
        default=0.5, above=0, doc="after which what a memory does not answer counts as failed"
    )
    lag_max: int = shared.LAG_MAX
    log_slots: int = parameter(
        default=2048, at_least=1, doc="cells of the log in a memory, used in turn"
    )

    # Mutants replace the replica, or its memory, and nothing else.
    replica: ClassVar[type[Node["Mu"]]] = Replica
    memory: ClassVar[type[Memory]] = LogMemory

    def problems(self, replicas: int) -> Iterable[str]:
        least = self.snapshot_every + self.lag_max + self.pipeline_max
        if self.log_slots < least:
            yield (
                f"log_slots {self.log_slots}, expected at least snapshot_every, lag_max and "
                f"pipeline_max together, {least}: a replica that lags would find its slots gone"
            )

    def interchangeable(self, world: Circumstances) -> tuple[tuple[str, ...], ...]:
        """Clients only: the lowest id leads."""
        return (world.config.role("client"),)

    def roles(self) -> tuple[Role, ...]:
        return (
            Role("replica", self.replica, "r", links="stream"),
            Role("memory", self.memory, "m", beside="replica", cost="memory", links="stream"),
            Role("client", MuClient, "c", "clients", place="client", cost="client"),
        )
