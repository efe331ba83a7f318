"""WPaxos: each key has its own log and leader, which moves to the region that uses the key.

**Problem.** In a worldwide service, each region mostly uses its own keys. One leader is far from
most clients, and a leaderless protocol needs a majority of the regions for every command.

**Idea.** Each key has its own Multi-Paxos, whose leader is the key's *owner*. Quorums are a grid of
regions: phase 2 needs only the owner's region and the nearest `region_failures` others, so phase 1
needs all regions but that many. A replica *steals* a key by running phase 1 for it. By default it
forwards commands to the owner, which hands the key over once another region sends most of them.

**When to use it.** For commands on single keys, if most come from the key's own region. The default
survives the loss of a region, so each commit takes a round trip to the next region. That gains
little on three regions, where the next one completes a majority anyway. With `region_failures=0` a
commit stays within a region, but the loss of a region stops its keys, and every key that is new or
being stolen. What it had committed is lost with it, if it never returns.

**Cost.** Reads cost as much as writes.

* On a key of the client's region: one round trip to a phase 2 quorum, 3(N-1) messages, and one sync
  on each replica.
* On another region's key: also a round trip to the owner.
* On a new or stolen key: also a round trip to a phase 1 quorum, and 2(N-1) messages.
* A failed owner delays each other replica once, by `election_timeout_s`.

**Files.** `replica.py` has the handlers and safety arguments, `grid.py` the quorums, `ownership.py`
an owner's state, and `messages.py` the messages. `concur.parts.key_execution` executes the logs.

**Papers.**

* A. Ailijiang, A. Charapko, M. Demirbas, T. Kosar, "WPaxos: Wide Area Network Flexible Consensus"
  (IEEE TPDS 2020; arXiv 1703.08905).
* DISC17: E. Michael, D. Ports, N. Sharma, A. Szekeres, "Recovering Shared Objects Without Stable
  Storage" (DISC 2017): crash vectors.

The paper's terms map to the code as follows:

    paper                here
    object, zone         key, region
    leader, own          owner, owned
    fz                   region_failures
    fn                   the largest minority of a region's replicas
    1a, 1b, 2a, 2b, 3    Prepare, Promise, Accept, Accepted, Commit

**Divergences.** Every replica can own keys, and all store every key. A promise carries the state of
its key if the thief is behind. Demand is counted in commands, not over an interval. Immediate
stealing waits for the owner's first commit instead of a random time. Sessions, compaction, the
detection of failed owners and rejoining are additions. There are no transactions, and membership is
fixed. A replica restarts from each key's snapshot, and catches up on a key only at that key's next
command. Until then, its "local" reads of the key are stale.

**Limits.**

| limit | on | when it is reached |
| --- | --- | --- |
| `log_bytes_max` | a key's commands that wait at its owner | clients get `Overloaded` |
| 10,000 | the number of those commands | the same |
| 10,000 each | the keys that a replica is stealing, and its own with waiting commands | the same |
| `chunk_bytes_max` | keys in one page for a rejoining replica | it asks for the next page |

A key keeps its ballot, its slot and a record of each client that has written it, even when deleted.
A read of an absent key also leaves a ballot and a slot. A real cluster cannot be backed up.
"""

from collections.abc import Iterable, Mapping
from typing import ClassVar, Self

from concur.core.base import Circumstances, Role, parameter
from concur.core.node import Node
from concur.core.status import Cell
from concur.core.tags import Tags
from concur.errors import BadInput
from concur.exercises import CONFLICT, Exercise, standard_exercises
from concur.parts import parameters as shared
from concur.parts.failure_domains import Domain, domain_of, entries_for, malformed
from concur.parts.key_execution import KeyClient
from concur.parts.parameters import LogProtocol, amount, choice, duration
from concur.protocols.wpaxos.grid import grid_of
from concur.protocols.wpaxos.promises import promises
from concur.protocols.wpaxos.replica import Replica
from concur.search_hints import RequestPath

__all__ = ["WPaxos"]


class Client(KeyClient["WPaxos"]):
    """Sends each command to the nearest replica."""


class WPaxos(LogProtocol):
    """Wide-area Paxos with a log for each key, grid quorums and object stealing.

    `concur list wpaxos` describes the parameters.

    Examples
    --------
    >>> from concur import Simulation
    >>> from concur.machines.kv import Get, Put, Scan
    >>> simulation = Simulation(WPaxos(), network="wan-3", clients=1)
    >>> simulation.propose(Put("x", 1))
    >>> simulation.propose(Get("x"))
    1
    >>> WPaxos().unserved("kv", [Scan])
    'cannot serve Scan on the kv machine, only Get, Put, Append, Cas and Delete'
    """

    name = "wpaxos"
    summary = "Each key has its own log and leader, which moves to the region that uses the key."
    paper = "Ailijiang, Charapko, Demirbas and Kosar, TPDS 2020"
    write_cost = ("2", "3N-1")
    situations = (
        "handed_over",
        "preempted",
        "slot_recovered",
        "hole_filled",
        "key_installed",
        "owner_suspected",
    )
    tags = Tags(
        ordering="per-key",
        key_leaders=True,
        test_losses=(("Commit", (0.5, 1.0)), ("Accept", (0.3, 0.5)), ("Accepted", (0.5, 1.0))),
    )
    promises = staticmethod(promises)
    # A scan has no single key. The other machines have no keys, and so one log.
    serves = {
        "kv": ("Get", "Put", "Append", "Cas", "Delete"),
        "counter": ("Read", "Add", "FetchAdd"),
        "register": ("Read", "Write", "Cas"),
    }

    region_failures: int = parameter(
        default=1,
        at_least=0,
        doc="regions that may be lost; 0 commits within a region, whose loss then stops its keys",
        test_values=(0, 1),
    )
    failure_domains: tuple[str, ...] = parameter(
        default=(),
        doc='each replica\'s region, as in ["r1=paris","r2=tokyo"]; by default from the network',
        untested="a simulation takes them from its network",
    )
    stealing: str = choice(
        ("adaptive", "immediate"), "when a key moves: by demand, or with each command from abroad"
    )
    steal_after: int = amount(
        3,
        "commands by which a region must lead all others to get a key, if stealing is adaptive",
        test_values=(1, 2),
    )
    election_timeout_s: tuple[float, float] = duration(
        (0.5, 1.0),
        "stall of a forwarded command after which its key is stolen",
        test_ratios=shared.ELECTION_TIMEOUT_S.test_ratios,
    )
    resend_s: float = shared.RESEND_S
    snapshot_every: int = amount(
        16, "commands on a key between its snapshots, which cut its log", test_values=(1, 2, 3, 5)
    )
    log_bytes_max: int = amount(
        1 << 22,
        "bytes of commands on one key that may wait at its owner",
        test_values=(200, *[1 << 22] * 7),
    )

    # Mutants replace one of these and nothing else.
    replica: ClassVar[type[Node["WPaxos"]]] = Replica
    client: ClassVar[type[Node["WPaxos"]]] = Client

    def problems(self, replicas: int) -> Iterable[str]:
        if why := malformed(self.failure_domains):
            yield f"failure_domains: {why}"
        elif any("*" in replica for replica in self._placed()):
            yield "failure_domains: a pattern, expected each replica by its name"
        elif self.failure_domains and len(self.failure_domains) != replicas:
            yield f"failure_domains: {len(self.failure_domains)} entries, expected {replicas}"
        elif why := self._too_few_regions(replicas):
            yield why

    def _placed(self) -> tuple[str, ...]:
        return tuple(entry.partition("=")[0] for entry in self.failure_domains)

    def _too_few_regions(self, replicas: int) -> str:
        found = len(grid_of(self._placed(), self.failure_domains, 0).regions) or replicas
        needed = 2 * self.region_failures + 1
        if found >= needed:
            return ""
        return (
            f"region_failures={self.region_failures} takes replicas in {needed} regions, not "
            f"{found}; add regions, or set region_failures={(found - 1) // 2}"
        )

    def for_domains(self, domains: Mapping[str, Domain]) -> Self:
        """Take the regions from the network, unless they are given or it has only one.

        Without regions, each replica counts as one.
        """
        regions = {replica: (region, "") for replica, (region, _) in domains.items()}
        if self.failure_domains or len({*regions.values()}) < 2:
            return self
        return self.clone().set_params(failure_domains=entries_for(regions, later_nodes=False))

    def located(self, regions: Mapping[str, str]) -> Self:
        """Return self, or raise BadInput if a replica is missing from `failure_domains`."""
        for replica in regions:
            if self.failure_domains and domain_of(replica, self.failure_domains) is None:
                raise BadInput(f"{self.label}: failure_domains has no entry for {replica}")
        return self

    def crash_tolerance(self, replicas: int) -> int:
        """Return what the grid tolerates. Without regions, that is the least for any placement."""
        if not self.failure_domains:
            return self.region_failures
        return grid_of(self._placed(), self.failure_domains, self.region_failures).crash_tolerance()

    def region_tolerance(self, domains: Mapping[str, Domain]) -> int:
        """Return `region_failures`, or 0 if `failure_domains` divides a region of the network."""
        rows: dict[str, str] = {}
        for replica, (region, _) in domains.items():
            row, _ = domain_of(replica, self.failure_domains) or (region, "")
            if rows.setdefault(region, row) != row:
                return 0
        return self.region_failures

    def exercises(self) -> tuple[Exercise, ...]:
        return standard_exercises(
            self.tags,
            Exercise("conflict", CONFLICT, "preempted", 0),
            Exercise("failed owner", CONFLICT, "owner_suspected", "stall=1"),
        )

    def stalled_by(self, replicas: int) -> tuple[str, ...] | None:
        return ()

    def tells_time(self, role: Role, world: Circumstances) -> bool:
        return role.place == "client"

    def describe_state(self, node: object, /) -> list[Cell] | None:
        if not isinstance(node, Replica):
            return None
        return [
            Cell(f"{key} {slot}", vote.command, slot <= node.committed(key), ballot=vote.ballot)
            for (key, slot), vote in node.votes.items()
        ]

    def request_paths(self, replicas: int) -> tuple[RequestPath, RequestPath]:
        """Return the path of a key that the nearest replica owns, with a replica in each region."""
        quorum = self.region_failures + 1
        return RequestPath("nearest", quorum, extra_syncs=1), RequestPath("nearest", quorum)

    def slow_paths(self, observed: Mapping[str, int], writes: int) -> dict[str, int]:
        """Apportion `writes` like the requests, which include reads."""
        forwarded = observed.get("forwarded", 0)
        stealing = observed.get("awaited_steal", 0)
        requests = max(1, forwarded + stealing + observed.get("local", 0))
        return {
            "went to a key's owner in another region": round(writes * forwarded / requests),
            "waited for their key to be stolen": round(writes * stealing / requests),
        }
