"""List the candidates of a search: protocols, parameters, replica counts and placements."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from typing import Any, NamedTuple

import msgspec

from concur._internal.gc_pause import gc_paused
from concur.base import Protocol
from concur.comparison.candidates import Candidate, Named, candidate, skip_reason, too_weak
from concur.comparison.roles import with_roles
from concur.comparison.setting import Setting
from concur.errors import BadInput, whole
from concur.histories.weaker.catalogue import implies, parse
from concur.node import Config
from concur.parts.profile import Profile
from concur.parts.roles import RoleProtocol
from concur.parts.signatures import SIGNATURES
from concur.parts.transactions.protocol import ShardedProtocol
from concur.protocols import all_protocols, profiles
from concur.runtime.tolerance import Tier, tiers_of
from concur.search.objective import Requirement
from concur.search.placements import Arithmetic, Paths, Regions, ReplicaRead
from concur.search.survival import all_tiers, excess, survived
from concur.search_hints import SearchContext
from concur.simulate.networks import Network

CANDIDATES_MAX = 100_000


class Deployment(msgspec.Struct, frozen=True):
    """A candidate: a protocol with its parameters, and the site of each voter.

    `name` selects the protocol on a command line. `choices` are the decisions that led here, each
    as a name and a value, and `estimate_ms` is the objective's latency by round-trip arithmetic.
    `tuned` names the parameters that the protocol proposed and the user did not.
    """

    name: str
    protocol: Protocol
    regions: Regions
    choices: tuple[tuple[str, str], ...]
    estimate_ms: float
    commands_per_s: float
    tuned: tuple[str, ...] = ()
    rejected_timeout_s: float | None = None
    """A shorter election timeout that was tried first, and that mere noise triggered."""
    estimated_miss: float = 0.0
    """The largest share by which the estimate misses a bound, also after a loss; 0 if none."""

    @property
    def family(self) -> str:
        """The protocol as the user named it, which candidates with other settings share."""
        return self.choices[0][1]

    @property
    def parameters(self) -> dict[str, Any]:
        """The parameters that differ from their defaults."""
        defaults = type(self.protocol)().get_params()
        values = self.protocol.get_params().items()
        return {
            name: value
            for name, value in values
            if not isinstance(value, Protocol) and (name not in defaults or value != defaults[name])
        }


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """What the user has decided about the space. `ProtocolSearch` documents the fields."""

    param_grid: Mapping[str, Sequence[Any]]
    replicas: tuple[int, ...]
    survive: int | str
    consistency: str | None
    placements: int
    metrics: tuple[str, ...]
    faults: bool
    bounds: tuple[Requirement, ...] = ()


class _Wanted(NamedTuple):
    """A protocol to search. An instance is not `tunable`: only the user's grid changes it."""

    name: str
    candidate: Candidate
    tunable: bool


def replica_counts(given: int | Iterable[int] | None, survive: int | str) -> tuple[int, ...]:
    """Return the counts to try; by default the two smallest odd ones that can `survive`."""
    if survive not in ("region", "zone") and (type(survive) is not int or not 0 <= survive < 500):
        raise BadInput(f"survive: {survive!r}, expected region, or a number of machines, or zone")
    if given is None:
        least = 2 * survive + 1 if isinstance(survive, int) else 3
        return least, least + 2
    counts = tuple(given) if isinstance(given, Iterable) else (given,)
    for count in counts:
        whole("replicas", count, 1, 1000)
    return tuple(dict.fromkeys(counts))


def overloaded_servers(
    protocol: Protocol, regions: Regions, survive: int | str, network: Network | None = None
) -> int:
    """Return by how many servers a placement of voters fails to `survive`; 0 if it survives.

    Without the `network`, each site counts as a region.
    """
    return excess(all_tiers(protocol, len(regions)), survive, network, regions)


def failures_survived(protocol: Protocol, regions: Regions, network: Network) -> tuple[int, ...]:
    """Return how many regions, zones and machines may fail at once. Higher is better."""
    return survived(all_tiers(protocol, len(regions)), network, regions)


@gc_paused()
def deployments(
    protocols: "Named | Sequence[Named] | None", given: Setting, limits: Limits
) -> tuple[list[Deployment], dict[str, str]]:
    """Return the candidates, the most promising first, and why other protocols are left out.

    Raises BadInput if there is no candidate.
    """
    wanted, skipped = _protocols(protocols, given, limits.consistency)
    _check_grid(limits.param_grid, [each.candidate for each in wanted])
    if protocols is None and limits.consistency is None:
        limits = msgspec.structs.replace(limits, consistency="linearizable")
    space = _Space(given, limits)
    found: dict[tuple[Protocol, Regions], Deployment] = {}
    for want in wanted:
        one = want.candidate
        before, space.problem = len(found), "no value is given for a parameter or the replicas"
        for replicas in (one.replicas,) if one.replicas else limits.replicas:
            for each in space.of(want, replicas):
                found.setdefault((each.protocol, each.regions), each)
                if len(found) > CANDIDATES_MAX:
                    raise BadInput(f"over {CANDIDATES_MAX:,} candidates, expected fewer values")
        if len(found) == before:
            skipped[one.label or one.protocol.label] = space.problem
    if not found:
        tried = [one.label or one.protocol.label for _, one, _ in wanted] or list(skipped)
        why = f"{tried[0]}: {skipped[tried[0]]}" if tried else "no protocol is named"
        raise BadInput(f"the search space is empty; {why}")
    return sorted(found.values(), key=lambda one: one.estimate_ms), skipped | space.invalid


def _protocols(
    protocols: "Named | Sequence[Named] | None", given: Setting, consistency: str | None
) -> tuple[list[_Wanted], dict[str, str]]:
    """Return the protocols to search, and why the others are left out."""
    model = None if consistency is None and protocols else parse(consistency or "linearizable")
    if isinstance(protocols, str | Protocol | type | Candidate):
        protocols = [protocols]
    wanted, skipped = [], {}
    for named in all_protocols() if protocols is None else protocols:
        one = candidate(named)
        protocol = one.protocol
        why = skip_reason(protocol, given) or (protocols is None and undeployable(protocol))
        if not why and model and not implies(parse(protocol.tags.consistency), model):
            why = f"guarantees only {protocol.tags.consistency} consistency"
        if why:
            skipped[protocol.label] = why
        else:
            wanted.append(
                _Wanted(_command_line_name(protocol), one, not isinstance(named, Protocol))
            )
    return wanted, skipped


def _command_line_name(protocol: Protocol) -> str:
    kind = type(protocol)
    known = *all_protocols(), *profiles()
    return kind.name if kind in known else f"{kind.__module__}:{kind.__qualname__}"


def undeployable(protocol: Protocol) -> str:
    """Return why a protocol is not recommended unless it is named, or ""."""
    if isinstance(protocol, Profile):
        return f"is a profile of {protocol.product}, with the CPU costs of the model"
    if protocol.tags.exhibit:
        return "is known to be incorrect"
    if isinstance(protocol, ShardedProtocol):
        return "serves only transactions"
    if SIGNATURES in protocol.tags.needs:
        return "runs only in the simulator"
    if protocol.tags.needs or any(role.place == "network" for role in protocol.roles()):
        return "relies on special clocks or network hardware"
    return "" if protocol.tags.durable else "is not durable"


def _check_grid(grid: Mapping[str, Sequence[Any]], protocols: list[Candidate]) -> None:
    if not isinstance(grid, Mapping):
        raise BadInput(f"param_grid: {grid!r}, expected a dict of lists")
    for key, values in grid.items():
        if not isinstance(values, list | tuple | range) or not values:
            raise BadInput(f"parameter {key}: {values!r}, expected a list of at least one value")
        having = [(c, name) for c in protocols for name in _own({key: values}, c.protocol)]
        takers = [(c.protocol, name) for c, name in having if name not in c.fixed]
        if protocols and not having:
            raise BadInput(f"parameter {key!r}: no protocol of this search has it; see concur list")
        if having and not takers:
            raise BadInput(f"parameter {key!r}: {having[0][0].label} fixes it, expected only one")
        for value in values if takers else ():
            declared = [p.parameters[name] for p, name in takers if name in p.parameters]
            if declared and not any(one.accepts(_frozen(value)) for one in declared):
                raise BadInput(f"parameter {key}: {value!r}, expected {declared[0].describe()}")


def _own(grid: Mapping[str, Sequence[Any]], protocol: Protocol) -> dict[str, list[Any]]:
    """Return the part of `grid` that applies to a protocol; `label.name` overrides `name`."""
    own = {}
    for key in sorted(grid, key=len):
        label, _, name = str(key).rpartition(".")
        if label in ("", protocol.label) and name in protocol.get_params():
            own[name] = [_frozen(value) for value in grid[key]]
    return own


def _frozen(value: Any) -> Any:
    return tuple(value) if isinstance(value, list) else value


class _Space:
    """Generates the candidates of one protocol at a time. `problem` says why one was dropped."""

    def __init__(self, given: Setting, limits: Limits) -> None:
        self.given, self.limits, self.problem = given, limits, ""
        self.invalid: dict[str, str] = {}
        self._arithmetic = {given.leader: Arithmetic(given)}
        self._shortlists: dict[Any, list[Regions]] = {}

    def of(self, want: _Wanted, replicas: int) -> Iterator[Deployment]:
        """Yield the candidates with `replicas` replicas.

        Parameters decide which placements are good, and timeouts depend on the placement. So the
        parameters are listed twice: for all regions, and then for each shortlisted placement.
        """
        name, one, _ = want
        leader = self.given.leader if one.leader is None else self.given.network.region(one.leader)
        if leader not in self._arithmetic:
            self._arithmetic[leader] = Arithmetic(
                msgspec.structs.replace(self.given, leader=leader)
            )
        arithmetic, survive = self._arithmetic[leader], self.limits.survive
        if not arithmetic.homes:
            raise BadInput(
                f"leader region {leader}: expected one of {', '.join(arithmetic.regions)}"
            )
        asked = _own(self.limits.param_grid, one.protocol)
        shapes = {
            _shape(protocol, replicas): protocol
            for protocol, _ in self._settings(want, replicas, arithmetic.regions, arithmetic)
        }
        for shape, example in shapes.items():
            count, paths = shape[:2]
            if (leader, shape) not in self._shortlists:
                over = partial(excess, all_tiers(example, count), survive, self.given.network)
                self._shortlists[leader, shape] = arithmetic.shortlist(
                    paths, count, self.limits.metrics, self.limits.placements, over,
                    self.limits.bounds, survive,
                )  # fmt: skip
            if not self._shortlists[leader, shape]:
                lost = f"a {survive}" if isinstance(survive, str) else f"{survive} of its machines"
                places = {*arithmetic.regions, *self.given.witnesses}
                if survive == "region":
                    places = set(map(self.given.network.region_of, places))
                self.problem = f"no placement of {count} replicas survives the loss of {lost}"
                if not shape[2]:
                    self.problem += ", since it tolerates no crash; see --survive 0"
                elif isinstance(survive, str) and len(places) < 3:
                    self.problem += (
                        f", since a majority needs replicas in three {survive}s, and they may only "
                        f"be in {' and '.join(sorted(places))}"
                    )
            for rank, regions in enumerate(self._shortlists[leader, shape]):
                estimate_ms, _ = arithmetic.estimate_ms(paths, regions, self.limits.metrics[0])
                rate = arithmetic.commands_per_s(paths, regions)
                for protocol, varied in self._settings(want, replicas, regions, arithmetic):
                    if _shape(protocol, replicas) == shape:
                        label = one.label or name
                        own = {"replicas": count, "placement": rank, **varied}
                        choices = [(f"{label}.{key}", str(value)) for key, value in own.items()]
                        chosen = (("protocol", label), *choices)
                        tuned = tuple(key for key in varied if key not in asked)
                        yield Deployment(name, protocol, regions, chosen, estimate_ms, rate, tuned)

    def _settings(
        self, want: _Wanted, replicas: int, regions: Regions, arithmetic: Arithmetic
    ) -> Iterator[tuple[Protocol, dict[str, int]]]:
        """Yield each valid setting of a protocol, with the index of each parameter's value."""
        trip, one, base = arithmetic.round_trip_ms, want.candidate, want.candidate.protocol
        readers = self.given.read_replicas
        regions += self.given.witnesses
        if not isinstance(base, RoleProtocol):  # ZooKeeper's timeouts also apply to its observers
            regions += readers
        # A read replica takes no part in elections. It is a client of the leader.
        callers = *arithmetic.clients, *readers
        context = SearchContext(
            replicas=replicas,
            round_trip_s=max(trip[a][b] for a in regions for b in regions) / 1e3
            + self.given.costs.disk.sync_ns / 1e9,
            client_round_trip_s=max(trip[c][r] for c in callers for r in regions) / 1e3,
            faults=self.limits.faults,
        )
        grid = base.search_space(context) if want.tunable else {}
        model = self.limits.consistency
        may_lag = want.tunable and readers and isinstance(base, RoleProtocol)
        if may_lag and model and (allowed := parse(model)).consistency.name == "bounded-staleness":
            grid["staleness_s"] = 0.0, allowed.parameter / 1e9
        grid |= _own(self.limits.param_grid, base)
        grid = {name: values for name, values in grid.items() if name not in one.fixed}
        for indices in product(*(range(len(values)) for values in grid.values())):
            chosen = dict(zip(grid, indices, strict=True))
            protocol = base.clone().set_params(
                **{name: grid[name][i] for name, i in chosen.items()}
            )
            try:
                protocol = with_roles(protocol, self.given, replicas).validate(replicas)
                if isinstance(protocol, Profile):
                    protocol.require_whole_ticks()
                if model and (why := too_weak(protocol, model)):
                    raise BadInput(f"{why}; see --consistency")
            except BadInput as error:
                self.problem = str(error).removeprefix(f"{protocol.label}: ")
                if _own(self.limits.param_grid, base):
                    self.invalid.setdefault(f"some settings of {protocol.label}", self.problem)
            else:
                yield protocol, chosen


def _shape(protocol: Protocol, replicas: int) -> tuple[int, Paths, int, tuple[Tier, ...]]:
    """Return what decides a protocol's placements: its size, request paths and fault tolerance."""
    config = Config.of(protocol.roles(), replicas, 0)
    count = len(config.members)  # some protocols have a fixed number of replicas
    tiers = tiers_of(protocol, config)
    read, write = protocol.request_paths(count)
    if protocol.read_replica_ids:
        local = protocol.tags.consistency != "linearizable"
        read = ReplicaRead(read.via, read.quorum, read.rounds, local)
    return count, (read, write), protocol.crash_tolerance(count), tiers
