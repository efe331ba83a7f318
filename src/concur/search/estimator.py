"""`ProtocolSearch`: plan a search, screen the candidates, and confirm the finalists."""

import dataclasses
import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing, suppress
from html import escape
from inspect import signature
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

import msgspec

from concur._internal.notebook import Frame, plain, plain_arguments
from concur.backends import workers
from concur.base import Protocol
from concur.comparison.candidates import Named
from concur.comparison.comparison import data_frames
from concur.comparison.faults import withheld
from concur.comparison.setting import Setting, seeds_of, setting, setting_and_notes
from concur.errors import BadInput, between, whole
from concur.faults.schedule import Schedule
from concur.machines import Machine
from concur.search.evaluator import Evaluator
from concur.search.evidence import commands_max
from concur.search.finalists import confirm
from concur.search.gateway import check_gateway, through_gateway
from concur.search.headroom import on_server, with_server_costs
from concur.search.objective import DOWNTIMES, Objective, objective
from concur.search.recommendation import recommendation
from concur.search.reproduction import compare_command
from concur.search.results import Effort, SearchResult, SearchStopped, Trial, ranking
from concur.search.space import Deployment, Limits, deployments, replica_counts
from concur.search.store import RunStore
from concur.search.strategies import Screening, ordered, strategy_named
from concur.search_hints import two_digits
from concur.simulate.costs import Costs
from concur.simulate.network_files.sites import ZONE_RTT_MS_MAX
from concur.simulate.networks import Network
from concur.workloads import Recorded, Workload

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

PLACEMENTS = 3
BUDGET_S_PER_PLACEMENT = 60
PLACEMENTS_BY_BUDGET_MAX = 30
SCREENING_SHARE = 0.7
"""The part of a time budget after which screening ends, so that finalists can be confirmed."""
COMMANDS = 10_000
ROUND_TRIPS = 20
"""Without faults, a run lasts for this many commands of the fastest candidate, or round trips."""
SECONDS_MIN = 0.1
"""The shortest run that `compare` accepts, and can therefore reproduce."""
WARMUP_SHARE = 0.3
"""Such runs are short, and some protocols first adapt to the network."""
SHORTEST_COMMANDS = 150
SHORTEST_ROUND_TRIPS = 4
SHORTEST_WITH_FAULTS_S = 8.0
COMMANDS_PER_S_MAX = 200_000.0
"""About what a simulated server can do, if round trips do not limit a closed loop."""

Progress = Callable[[str, int, int, Trial | None], None]


@dataclasses.dataclass(eq=False, repr=False)
class ProtocolSearch:
    """Search protocols, parameters, replica counts and placements for the best deployment.

    The constructor says what to search for, and `fit` under which conditions. All candidates run on
    the same seeds and faults, and every history is checked. The finalists are measured again on
    fresh seeds, and only those figures are recommended. They also run with pauses, jitter and
    message loss, which must not cause an election. The winner is confirmed with its losses.

    Parameters
    ----------
    protocols : str, Protocol, class, or a list of these, optional
        As for `compare`. Parameters that are given with a name are fixed, and an instance keeps all
        those that are not in `param_grid`. Default: every durable protocol that `concur serve`
        can run.
    param_grid : dict, optional
        Lists of values by parameter, as in `{"batch_max": [1, 64], "raft.reads": ["lease"]}`. They
        replace the protocol's own values for that parameter (`Protocol.search_space`).
    minimize, maximize : str, optional
        The metric to optimise: one of `compare`, or "machines". Default: minimize "latency_ms_p99".
    require : str or list of str, optional
        Bounds on the median over the seeds, such as "unavailable_s<2", or for the clients of one
        region, "latency_ms_p99@tokyo<200". Those on latency must also hold after each loss of
        `survive`, whichever replica takes over. Downtime is judged on its 95th percentile.
    survive : int, "region" or "zone", default 1
        Stay available after the loss of any this many machines, or of any one region or zone.
        These losses are simulated for the winner; 0 simulates none.
    consistency : str, optional
        The weakest acceptable model. Default: "linearizable", or any if `protocols` are named.
    replicas : int or list of int, optional
        The replica counts to try. Default: the two smallest odd counts that can `survive`.
    placements : int, optional
        How many placements are simulated for each setting. Default: 3, or one for each minute of
        `budget_s`, up to 30. A search that weighs "cost_per_month" against a bound adds up to four.
    strategy : {"auto", "halving", "grid", "random", "optuna"}, default "auto"
        How candidates are screened. "auto" follows the arithmetic estimate for a latency without
        faults, and is otherwise "halving". "optuna" needs the extra of that name.
    trials : int, optional
        How many candidates "random" and "optuna" try. Default: 30.
    tradeoff : str, optional
        The second metric of the Pareto front. Default: "cpu_us_per_command", or "latency_ms_p99" if
        the objective is a cost or "unavailable_s", or else "cost_per_month" if there are prices.
    seeds : int or iterable of int, default range(4)
        The seeds for screening. The finalists get as many of the following ones, at least four.
    budget_s : float, optional
        Seconds of real time after which the search ends with the best so far.
    store : str or path, optional
        An SQLite file that keeps each finished run, so that a repeated search resumes.
    n_jobs : int, optional
        How many local processes run at once. Default: one for each core. It changes no result.
    backend : {"local", "dask", "ray"}, default "local"
        What runs the simulations. The last two need the extras of their names.
    address : str, optional
        The Dask scheduler or Ray cluster to use. Default: start one on this machine.

    Attributes
    ----------
    best_protocol_ : Protocol or None
        The recommended protocol with its parameters; None if nothing meets the requirements.
    best_params_ : dict or None
        Its parameters that differ from their defaults.
    best_ : Trial or None
        Its measurement, with the regions of its replicas in `deployment.regions`.
    best_score_ : float or None
        Its value of the objective's metric.
    pareto_ : tuple of Trial
        The candidates that no other beats in both the objective and `tradeoff`.
    results_ : dict of lists
        Flat columns with one entry for each evaluated candidate, best first. `pandas.DataFrame` and
        `polars.DataFrame` accept it.
    result_ : SearchResult
        All of the above, the `verdicts` on the requirements, and whether the search is `complete`.

    Examples
    --------
    >>> search = ProtocolSearch(["raft"], minimize="read_latency_ms_p50", replicas=3, n_jobs=1)
    >>> search = search.fit(network="wan-3", workload="ycsb-b:rate_total=50", seconds=3)
    >>> search.best_params_["reads"]
    'lease'
    """

    protocols: "Named | Sequence[Named] | None" = None
    param_grid: Mapping[str, Sequence[Any]] | None = None
    _: dataclasses.KW_ONLY
    minimize: str | None = None
    maximize: str | None = None
    require: str | Sequence[str] = ()
    survive: int | str = 1
    consistency: str | None = None
    replicas: int | Sequence[int] | None = None
    placements: int | None = None
    strategy: str = "auto"
    trials: int | None = None
    tradeoff: str | None = None
    seeds: int | Iterable[int] = range(4)
    budget_s: float | None = None
    store: "str | os.PathLike[str] | None" = None
    n_jobs: int | None = None
    backend: str = "local"
    address: str | None = None

    def get_params(self, deep: bool = True) -> dict[str, Any]:
        """Return the constructor's arguments. `deep` exists for `sklearn.base.clone`."""
        return {field.name: getattr(self, field.name) for field in dataclasses.fields(self)}

    def set_params(self, **params: Any) -> Self:
        """Change arguments of the constructor, and return self. Raises BadInput for other names."""
        for name, value in params.items():
            if name not in (known := self.get_params()):
                raise BadInput(f"parameter {name!r}: unknown, expected one of {', '.join(known)}")
            setattr(self, name, value)
        return self

    @plain_arguments
    def fit(
        self,
        *,
        network: "str | os.PathLike[str] | Network | Frame" = "lan",
        workload: "str | os.PathLike[str] | Workload | Frame | None" = None,
        faults: "str | os.PathLike[str] | Schedule" = "none",
        replicas: int | Sequence[int] | None = None,
        clients: int | None = None,
        seconds: float | None = None,
        warmup_s: float | None = None,
        machine: "str | Machine[Any, Any] | None" = None,
        spares: int | None = None,
        leader: str | None = None,
        replica_regions: str | Sequence[str] | None = None,
        client_regions: str | Sequence[str] | None = None,
        costs: "str | os.PathLike[str] | Costs | None" = None,
        disk_sync_ms: float | None = None,
        cpu_budget: int | None = None,
        gateway: bool = False,
        witness: str | Sequence[str] | None = None,
        read_replicas: str | Sequence[str] | None = None,
        prices: "str | os.PathLike[str] | Mapping[str, Any] | None" = None,
        check_s_max: float = 60.0,
        progress: Progress | None = None,
    ) -> Self:
        """Run the search, set the attributes that end in an underscore, and return self.

        Parameters
        ----------
        network, workload, faults, clients, warmup_s, machine, spares, client_regions
            As for `compare`.
        costs, disk_sync_ms, cpu_budget, gateway, witness, read_replicas, prices, check_s_max
            As for `compare`.
        replicas : int or list of int, optional
            The replica counts to try, if the constructor does not give them.
        seconds : float, optional
            The length of a run. Without faults or a trace, the default is what 10,000 commands or
            20 round trips take, and at most that of `compare`.
        leader : str, optional
            The region of the leader. Default: the search chooses.
        replica_regions : str or list of str, optional
            The regions that may hold replicas. Default: all.
        progress : callable, optional
            Called as `progress(stage, done, total, best)` after each run, with the best `Trial` so
            far or None.

        Raises
        ------
        BadInput
            For an invalid argument or an empty search space, before anything runs.
        SearchStopped
            On Ctrl-C. The attributes then hold the trials that were finished.
        """
        arguments, started_s = dict(locals()), time.monotonic()
        conditions = {k: arguments[k] for k in signature(setting).parameters if k != "replicas"}
        self.set_params(**plain(self.get_params()))
        goal = objective(self.minimize, self.maximize, self.require, self.tradeoff, bool(prices))
        spec = faults if isinstance(faults, str | Schedule) else f"@{os.fspath(faults)}"
        has_faults = spec not in ("none", Schedule())
        screen, seeds = strategy_named(self.strategy, goal, has_faults), seeds_of(self.seeds)
        given, notes = setting_and_notes(conditions)
        if gateway:
            check_gateway(given)
        given.check_prices()
        goal = goal.located(given)
        limits = self._limits(goal, replicas, faults=has_faults)
        candidates, skipped = deployments(self.protocols, given, limits)
        timed = seconds is not None or warmup_s is not None
        if not (timed or limits.faults or isinstance(given.workload, Recorded)):
            given = _long_enough(given, candidates)
        notes += [
            f"Left out {name}: {why}."
            for name, why in skipped.items()
            if self.protocols is not None or name.startswith("some settings")
        ]
        notes += _notes(goal, given, candidates, spec, limits.faults or self.survive != 0)
        nearest_ms = min(given.network.round_trips_ms(), default=ZONE_RTT_MS_MAX)
        if self.survive == "region" and nearest_ms < ZONE_RTT_MS_MAX:
            notes.append(
                f"Sites {nearest_ms:g} ms apart count as separate regions. If they are zones that "
                "can fail together, group them, as in rtt.csv:zones=us-east-1+us-west-2."
            )

        def report(stage: str, done: int, total: int) -> None:
            if progress is not None:
                best = min(evaluator.trials.values(), key=lambda trial: trial.order, default=None)
                progress(stage, done, total, best if best and best.acceptable else None)

        def collect(complete: bool, **further: Any) -> SearchResult:
            found = SearchResult(
                objective=goal,
                setting=given,
                faults=spec.removeprefix("@") if isinstance(spec, str) else "written by hand",
                survive=self.survive,
                strategy=self.strategy,
                trials=ranking(evaluator.trials.values()),
                candidates=len(candidates),
                complete=complete,
                skipped=skipped,
                notes=tuple(dict.fromkeys(notes)),
                runs=evaluator.runs,
                reused=evaluator.reused,
                simulated_s=evaluator.simulated_s,
                default_costs=costs is None,
                **further,
            )
            if found.best is not None and found.best.effort.final:
                command = compare_command(found.best, evaluator, conditions)
                found = msgspec.structs.replace(found, command=command)
            return self._set_results(found)

        with (
            closing(RunStore(self.store)) as store,
            workers(self.backend, self.n_jobs, self.address) as pool,
        ):
            store.prune()
            evaluator = Evaluator(candidates, given, spec, self.survive, goal, store, pool, report)
            evaluator.commands_max = commands_max(goal, self.budget_s)
            seconds_min = _shortest_s(given, candidates, spec, limits.faults)
            screening = Screening(
                evaluator, Effort(given.seconds, seeds), seconds_min, self.trials or 30
            )
            try:
                complete = self._run(screen, screening, started_s)
                if (best := collect(complete).best) is not None:
                    server = None
                    if costs is None:
                        real = with_server_costs(given, own_disk=disk_sync_ms is not None)
                        server = on_server(evaluator, best, real, max(4 * seconds_min, 1.0))
                    collect(complete, server=server, gateway=through_gateway(evaluator, best))
            except KeyboardInterrupt:
                raise SearchStopped(collect(False)) from None
        return self

    def _limits(
        self, goal: Objective, replicas: int | Sequence[int] | None, faults: bool
    ) -> Limits:
        counts = replica_counts(self.replicas if replicas is None else replicas, self.survive)
        if self.replicas is not None and counts != replica_counts(self.replicas, self.survive):
            raise BadInput(
                f"replicas: {replicas} in fit but {self.replicas} in ProtocolSearch, "
                f"expected only one of them"
            )
        if self.budget_s is not None:
            between("budget_s", self.budget_s, 0.1, 1e9)
        if self.trials is not None:
            whole("trials", self.trials, 1, 10**6)
            if self.strategy not in ("random", "optuna"):
                raise BadInput(
                    f"trials: {self.strategy} does not use it, expected random or optuna"
                )
        placements = self.placements
        if placements is None:
            by_budget = int((self.budget_s or 0) / BUDGET_S_PER_PLACEMENT)
            placements = min(max(PLACEMENTS, by_budget), PLACEMENTS_BY_BUDGET_MAX)
        whole("placements", placements, 1, 10**6)
        return Limits(
            param_grid={} if self.param_grid is None else self.param_grid,
            replicas=counts,
            survive=self.survive,
            consistency=self.consistency,
            placements=placements,
            metrics=tuple(dict.fromkeys((goal.metric, *(r.subject for r in goal.requirements)))),
            faults=faults,
            bounds=goal.requirements,
        )

    def _run(
        self, screen: Callable[[Screening], None], screening: Screening, started_s: float
    ) -> bool:
        """Screen and confirm within the budget, and return whether both steps finished."""
        evaluator, finished = screening.evaluator, 0

        def finish(screening: Screening) -> None:
            confirm(screening, screen if finished and screen is ordered else None)

        for step, share in ((screen, SCREENING_SHARE), (finish, 1.0)):
            if self.budget_s is not None:
                evaluator.deadline_s = started_s + share * self.budget_s
            with suppress(TimeoutError):
                step(screening)
                finished += 1
        return finished == 2

    def _set_results(self, result: SearchResult) -> SearchResult:
        self.result_, self.results_, self.pareto_ = result, result.columns(), result.pareto
        best = self.best_ = result.best
        self.best_protocol_: Protocol | None = best.deployment.protocol if best else None
        self.best_params_ = best.deployment.parameters if best else None
        self.best_score_ = abs(best.loss) if best else None
        return result

    def recommendation(self, details: bool = True) -> str:
        """Return what `fit` found as `concur search` prints it, with or without `details`."""
        return "\n".join(recommendation(self._fitted(), details))

    def to_pandas(self) -> Any:
        """Return `results_` as a `pandas.DataFrame`. Raises BadInput without pandas."""
        return data_frames("pandas").DataFrame(self._fitted().columns())

    def to_polars(self) -> Any:
        """Return `results_` as a `polars.DataFrame`. Raises BadInput without polars."""
        return data_frames("polars").DataFrame(self._fitted().columns())

    def write_config(self, directory: "str | os.PathLike[str]") -> list[Path]:
        """Write a file for `concur serve` for each node of the recommendation into `directory`.

        For a profile, such as "etcd", they are that product's own configuration. Otherwise
        they select the Redis machine, with a gateway, if that can serve the workload.
        Return the paths. Raises BadInput if there is no recommendation, its protocol can only be
        simulated, or the directory is not new or empty.
        """
        from concur.search.node_files import write_node_files

        return write_node_files(self._fitted(), Path(directory))

    def plot_pareto(self, ax: "Axes | None" = None) -> "Figure":
        """Draw the Pareto front as a new figure, or into the axes `ax`, and return the figure.

        Raises BadInput without matplotlib, or if no candidate meets the requirements.
        """
        from concur.search.report import pareto_figure

        return pareto_figure(self._fitted(), ax)

    def _fitted(self) -> SearchResult:
        if not hasattr(self, "result_"):
            raise BadInput("the search has not run: call fit() first")
        return self.result_

    def __repr__(self) -> str:
        changed = (
            f"{field.name}={value!r}"
            for field in dataclasses.fields(self)
            if (value := getattr(self, field.name)) != field.default
        )
        return f"ProtocolSearch({', '.join(changed)})"

    def _repr_html_(self) -> str:
        text = self.recommendation() if hasattr(self, "result_") else repr(self)
        return f'<pre style="white-space: pre-wrap">{escape(text)}</pre>'


def _long_enough(given: Setting, candidates: Sequence[Deployment]) -> Setting:
    """Return the setting with the default length of a run without faults."""
    fastest = min(max(one.commands_per_s for one in candidates), COMMANDS_PER_S_MAX)
    needed_s = max(COMMANDS / fastest, ROUND_TRIPS * given.round_trip_max_s())
    seconds = min(two_digits(max(needed_s, SECONDS_MIN)), given.seconds)
    return msgspec.structs.replace(
        given, seconds=seconds, warmup_s=two_digits(WARMUP_SHARE * seconds)
    )


def _shortest_s(
    given: Setting, candidates: Sequence[Deployment], spec: "str | Schedule", faults: bool
) -> float:
    """Return the length of the shortest useful run. A schedule with fixed times is not cut."""
    if faults and (not isinstance(spec, str) or spec.startswith("@") or spec.endswith(".json")):
        return given.seconds
    typical = min(candidates[len(candidates) // 2].commands_per_s, COMMANDS_PER_S_MAX)
    least_s = max(SHORTEST_COMMANDS / typical, SHORTEST_ROUND_TRIPS * given.round_trip_max_s())
    return min(max(least_s, SHORTEST_WITH_FAULTS_S * faults), given.seconds)


def _notes(
    goal: Objective,
    given: Setting,
    candidates: Sequence[Deployment],
    spec: "str | Schedule",
    faults: bool,
) -> list[str]:
    """Return warnings about conditions under which the objective says little."""
    notes = []
    if goal.metric in DOWNTIMES and not faults:
        notes.append("Without faults nothing is ever unavailable; add --survive 1 or --faults.")
    if given.spares:
        notes.append("Spares take part in the runs, but are not in the recommendation.")
    leaderless = {one.protocol.label for one in candidates if not one.protocol.tags.leader}
    if given.leader is not None and leaderless:
        names = ", ".join(sorted(leaderless))
        notes.append(f"Without a leader ({names}), --leader only puts a replica in {given.leader}.")
    if goal.metric == "throughput" and given.workload.open_loop:
        notes.append("In an open loop, every candidate that keeps up has the same throughput.")
    elif (
        "latency" in goal.metric and not given.workload.open_loop and len(given.network.regions) > 1
    ):
        notes.append(
            "In a closed loop, clients near the replicas send more requests and so count for more. "
            "For equal weights offer a fixed load, as in ycsb-b:rate_total=200."
        )
    for replicas in sorted({len(one.regions) for one in candidates}):
        rivals = dict.fromkeys(one.protocol for one in candidates if len(one.regions) == replicas)
        left_out = withheld(spec, list(rivals), **given.sizes(replicas))
        notes += [f"Not injected: {line}" for line in left_out]
    return notes
