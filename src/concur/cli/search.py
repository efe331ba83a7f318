"""`concur search`: find the best protocol, settings and placement."""

import re
import sys
import textwrap
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from concur._internal.output import write_whole
from concur._internal.text import shell_command
from concur.cli import options
from concur.cli.options import OUTPUT, PLACEMENT, RUN, WORLD, Panel
from concur.cli.terminal import err, out, print_json, printable, progress, ticking
from concur.errors import BadInput, InputWarning, between

if TYPE_CHECKING:
    from concur.search import ProtocolSearch, SearchResult, Trial

GOAL = Panel("Goal")
SPACE = Panel("Search")

EXAMPLES = """Examples:

concur search --network aws-15 --workload ycsb-b --survive region --minimize latency_ms_p99

concur search --network rtt.csv --workload ops.csv --survive region --require 'unavailable_s<2' --emit-config nodes --rehearse

concur search raft epaxos --maximize throughput --vary batch_max=1,16,256 --html report.html

concur search etcd --network wan-5 --workload ycsb-b:rate_total=100 --survive region --emit-config etcd --rehearse

Exit status: 0 with a recommendation, 1 if nothing meets the requirements, a candidate violated its guarantee or the rehearsed cluster did not recover, 2 for bad input, 3 if a budget ran out before there was a recommendation, or a bound of --require is not confirmed."""  # noqa: E501


def search(
    protocols: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="PROTOCOL",
            help="As for concur compare; parameters given with a name are fixed. Default: every "
            "durable protocol that concur serve can run.",
        ),
    ] = None,
    minimize: Annotated[
        list[str] | None,
        GOAL.option(
            "A metric of concur compare --json, or machines. Default: latency_ms_p99.", "METRIC"
        ),
    ] = None,
    maximize: Annotated[
        list[str] | None, GOAL.option("throughput or commands_per_cpu_s.", "METRIC")
    ] = None,
    require: Annotated[
        list[str] | None,
        GOAL.option(
            "A bound on a metric, such as 'unavailable_s<2' or 'latency_ms_p99@tokyo<200'; "
            "repeatable. Downtime and latency must also hold after each loss of --survive.",
            "BOUND",
        ),
    ] = None,
    survive: Annotated[
        list[str] | None,
        GOAL.option(
            "Stay available after the loss of any region or zone, or N machines. These losses are "
            "simulated for the winner. Default: 1.",
            "region|zone|N",
        ),
    ] = None,
    consistency: Annotated[
        str | None,
        GOAL.option(
            "The weakest acceptable model. Default: linearizable, or any for named protocols.",
            "MODEL",
        ),
    ] = None,
    tradeoff: Annotated[
        str | None,
        GOAL.option(
            "The second metric of the Pareto front. Default: cpu_us_per_command, or latency_ms_p99 "
            "if the objective is a cost or unavailable_s, or else cost_per_month with --prices.",
            "METRIC",
        ),
    ] = None,
    network: options.Network = "lan",
    one_way: options.OneWay = False,
    workload: options.Workload = None,
    faults: options.Faults = "none",
    replicas: Annotated[
        str | None,
        WORLD.option("Replica counts to try. Default: 3,5, or more to --survive.", "N,N,..."),
    ] = None,
    clients: options.Clients = None,
    spares: options.Spares = None,
    costs: options.CostsFile = None,
    disk_sync_ms: options.DiskSyncMs = None,
    cpu_budget: options.CpuBudget = None,
    gateway: options.Gateway = False,
    machine: options.Machine = None,
    settings: options.Settings = None,
    leader: options.Leader = None,
    replica_regions: Annotated[
        str | None, PLACEMENT.option("The regions that may hold replicas. Default: all.", "A,B,...")
    ] = None,
    client_regions: options.ClientRegions = None,
    witness: options.Witness = None,
    read_replicas: options.ReadReplicas = None,
    prices: options.Prices = None,
    placements: Annotated[
        int | None,
        PLACEMENT.option(
            "Placements to simulate for each setting. Default: 3, or one for each minute of "
            "--budget-s."
        ),
    ] = None,
    vary: Annotated[
        list[str] | None,
        SPACE.option(
            "Values to try for a parameter, as in batch_max=1,16 or raft.reads=lease,quorum; "
            "repeatable.",
            "NAME=A,B,...",
        ),
    ] = None,
    strategy: Annotated[
        str, SPACE.option("auto, halving, grid, random or optuna.", "NAME")
    ] = "auto",
    trials: Annotated[
        int | None, SPACE.option("Candidates that random and optuna try. Default: 30.")
    ] = None,
    budget_s: Annotated[
        float | None, SPACE.option("Stop after this many seconds, with the best so far.")
    ] = None,
    store: Annotated[
        str | None,
        SPACE.option(
            "Where finished runs are kept, so that the same command resumes; none keeps nothing. "
            "Default: ~/.cache/concur/search.db.",
            "FILE|none",
        ),
    ] = None,
    seconds: Annotated[
        float | None,
        RUN.option(
            "Simulated seconds of a full run. Default: enough for 10,000 commands; with faults or "
            "a trace, as in concur compare."
        ),
    ] = None,
    warmup: options.Warmup = None,
    seed: Annotated[
        int | None, RUN.option("The first of four seeds for screening. Default: 0.")
    ] = None,
    seeds: Annotated[
        str | None,
        RUN.option("Seeds for screening; the finalists get the next ones. Default: 0:4.", "A:B"),
    ] = None,
    sweep: Annotated[
        bool, RUN.option("Also find the load at which the winner saturates.", flag="--sweep")
    ] = False,
    sweep_max: options.SweepMax = None,
    jobs: options.Jobs = None,
    backend: options.Backend = "local",
    address: options.Address = None,
    check_s_max: options.CheckSMax = 60.0,
    emit_config: Annotated[
        Path | None,
        OUTPUT.option(
            "Write the winner's files for concur serve, etcd or ZooKeeper to a new folder.", "DIR"
        ),
    ] = None,
    rehearse: Annotated[
        bool,
        RUN.option(
            "Also run the winner's node files on this machine with the network's delays, kill "
            "the worst region, and print the measured figures beside the predicted ones.",
            flag="--rehearse",
        ),
    ] = False,
    html: options.Html = None,
    json: options.Json = False,
    details: options.Details = False,
) -> int:
    """Find the best protocol, settings and placement for your network, load and faults.

    Candidates run in the simulator on the same seeds and faults, and every history is checked. The
    finalists are measured again on fresh seeds. After an interruption, the same command resumes.
    """
    from concur.search import ProtocolSearch, SearchStopped
    from concur.simulate.networks import with_one_way

    network = with_one_way(network, one_way)
    if html is not None:
        options.check_report(
            html, network, workload, faults, costs, prices, store, *protocols or ()
        )
    _check_outputs(protocols, emit_config, rehearse)
    if sweep_max is not None:
        between("--sweep-max", sweep_max, 1.0, 1e9)
    first = options.seeds_of(seed, seeds)
    searcher = ProtocolSearch(
        protocols or None, _grid(settings, vary), minimize=_last("--minimize", minimize),
        maximize=_last("--maximize", maximize), require=require or (),
        survive=_number(_last("--survive", survive or ["1"]) or ""), consistency=consistency,
        replicas=None if replicas is None else [_number(n) for n in replicas.split(",")],
        placements=placements, strategy=strategy, trials=trials, tradeoff=tradeoff,
        seeds=first if seeds else range(first.start, first.start + 4), budget_s=budget_s,
        store=_store(store), n_jobs=jobs, backend=backend, address=address,
    )  # fmt: skip
    conditions: dict[str, Any] = {
        "network": network, "workload": workload, "clients": clients, "machine": machine,
        "disk_sync_ms": disk_sync_ms, "cpu_budget": cpu_budget, "client_regions": client_regions,
        "check_s_max": check_s_max, "seconds": seconds, "warmup_s": warmup, "costs": costs,
        "gateway": gateway, "witness": options.joined(witness), "prices": prices,
        "read_replicas": options.joined(read_replicas),
    }  # fmt: skip
    if rehearse or (costs is not None and emit_config is not None):
        placed = conditions | {"replica_regions": replica_regions, "leader": leader}
        _check_client_path(placed, protocols if rehearse else None)
    stopped = False
    try:
        with ticking("searching") as show:
            searcher.fit(
                faults=faults, spares=spares, leader=leader, replica_regions=replica_regions,
                progress=lambda *now: show(_progress(searcher, *now)), **conditions,
            )  # fmt: skip
    except SearchStopped:
        stopped = True
    found = searcher.result_
    knee = None
    if (sweep or sweep_max is not None) and found.best is not None and not stopped:
        try:
            knee = _sweep(found.best, conditions | {"witness": found.setting.witnesses}, sweep_max)
        except BadInput as error:  # the recommendation is still worth printing
            warnings.warn(str(error), InputWarning, stacklevel=1)
    output = found.as_json() | ({"sweep": knee} if knee else {})
    if not json:
        _print(found, knee, details)
    if not found.complete:
        why = "stopped" if stopped else f"--budget-s {budget_s:g} ran out"
        resume = "; the same command resumes" if searcher.store else ""
        err().print(
            f"concur: {why} before the search was complete{resume}", style="yellow", soft_wrap=True
        )
    try:
        if stopped:
            return 130
        _write_outputs(searcher, emit_config, html)
        if rehearse and found.best is None:
            err().print("concur: no recommendation, so nothing was rehearsed", soft_wrap=True)
        elif rehearse:
            output["rehearsal"] = _rehearse(searcher, quiet=json)
            if not output["rehearsal"]["measured"]["recovered"]:
                return 1
    finally:  # the recommendation is worth printing even if a later step fails
        if json:
            print_json(output)
    if found.best is not None or found.violations:
        met = all(found.verdicts.get(str(one)) == "met" for one in found.objective.requirements)
        return 1 if found.violations else 0 if met else 3
    return 1 if found.complete and any(trial.misses for trial in found.trials) else 3


def _last(option: str, values: list[str] | None) -> str | None:
    """Return the last value of an option, with a warning if it overrides others."""
    if values and len(set(values)) > 1:
        note = f"{option} takes one value, so only the last counts: {values[-1]}"
        warnings.warn(note, InputWarning, stacklevel=1)
    return values[-1] if values else None


def _number(text: str) -> Any:
    """Return `text` as an integer if it is one. The search rejects what it cannot use."""
    return int(text) if re.fullmatch(r"\s*[0-9]{1,9}\s*", text) else text


def _grid(settings: list[str] | None, vary: list[str] | None) -> dict[str, list[Any]]:
    """Return the values that `--param` and `--vary` give to each parameter. Raises BadInput."""
    from concur.base import parse_value

    grid = {}
    for text, several in [*((s, False) for s in settings or ()), *((v, True) for v in vary or ())]:
        name, equals, values = text.partition("=")
        if not equals or name in grid:
            raise BadInput(f"parameter {text!r}: expected NAME=VALUE, and each name only once")
        parts = re.split(r",(?![^\[]*\])", values) if several else [values]  # not within [0.1,0.2]
        grid[name] = [parse_value(part, f"parameter {name}") for part in parts]
    return grid


def _store(given: str | None) -> Path | None:
    """Return the store's path. If the default one is unusable, warn and keep nothing."""
    from concur.search.store import RunStore, default_path

    if given is not None:
        return None if given == "none" else Path(given)
    try:
        RunStore(default_path()).close()
    except BadInput as error:
        warnings.warn(f"{error}; this search cannot be resumed", InputWarning, stacklevel=1)
        return None
    return default_path()


def _progress(
    searcher: "ProtocolSearch", stage: str, done: int, total: int, best: "Trial | None"
) -> str:
    from concur.search.objective import shown

    text = f"{stage}: {done:,} of {total:,} runs"
    if best is None:
        return text
    metric = searcher.minimize or searcher.maximize or "latency_ms_p99"
    where = ", ".join(dict.fromkeys(best.deployment.regions))
    return f"{text}; best so far {best.row.protocol} in {where}: {shown(metric, abs(best.loss))}"


def _sweep(best: "Trial", conditions: dict[str, Any], most: float | None) -> Any:
    """Return the load sweep of the recommendation, as JSON. Its steps run one after another."""
    from concur.comparison.compare import compare

    regions = best.deployment.regions
    with progress("sweeping") as advance, warnings.catch_warnings():
        warnings.simplefilter("ignore", InputWarning)  # the search has reported those that apply
        found = compare(
            best.deployment.protocol, replicas=len(regions), replica_regions=regions,
            leader=regions[0], sweep=True, sweep_max=most, jobs=1, progress=advance,
            **conditions,
        )  # fmt: skip
    return found.rows[0].as_json()["sweep"]


def _rehearse(searcher: "ProtocolSearch", quiet: bool) -> dict[str, Any]:
    """Rehearse the recommendation, print its table unless `quiet`, and return it as JSON."""
    from concur.rehearsal.recommendation import rehearse_search

    found = rehearse_search(
        searcher, progress=lambda line: err().print(f"concur: rehearsing, {line}", soft_wrap=True)
    )
    if not quiet:
        for line in ("", *str(found).splitlines()):
            out().print(printable(line, out().encoding), soft_wrap=True)
    return found.as_json()


def _print(found: "SearchResult", sweep: Any, details: bool) -> None:
    from concur.comparison.formatting import figure
    from concur.search.recommendation import recommendation

    console, lines = out(), recommendation(found, details)
    if sweep and sweep["beyond_knee"]:
        low, high = figure(sweep["knee"] or 0), figure(sweep["beyond_knee"])
        lines.append(f"The winner's knee is between {low} and {high} commands/s.")
    elif sweep:
        lines.append(f"The winner has no knee up to {figure(sweep['knee'])} commands/s.")
    for line in (printable(line, console.encoding) for line in lines):
        if not line.startswith(" "):
            line = textwrap.fill(
                line,
                min(console.width, 100),
                subsequent_indent="  ",
                break_on_hyphens=False,
                break_long_words=False,
            )
        console.print(line, soft_wrap=True)


def _check_outputs(protocols: list[str] | None, folder: Path | None, rehearse: bool) -> None:
    """Raise BadInput now if a result could not be written or run after the search."""
    if folder is not None or rehearse:
        from concur.comparison.candidates import candidate
        from concur.parts.profile import Profile
        from concur.search.node_files import check_directory
        from concur.serve.config import runs_on_tcp

        if folder is not None:
            check_directory(folder)
        for name in protocols or ():
            if not isinstance(protocol := candidate(name).protocol, Profile):
                runs_on_tcp(protocol)


def _check_client_path(conditions: dict[str, Any], rehearsed: list[str] | None) -> None:
    """Raise BadInput now if a gateway, or a `rehearsed` product, cannot serve the workload."""
    from concur.comparison.candidates import candidate
    from concur.comparison.setting import setting
    from concur.parts.profile import Profile
    from concur.search.gateway import check_gateway

    with warnings.catch_warnings():
        warnings.simplefilter("ignore", InputWarning)  # the search reports them
        check_gateway(given := setting(**conditions))
    for name in rehearsed or ():
        if isinstance(profile := candidate(name).protocol, Profile):
            from concur.rehearsal.products import product_of

            product_of(profile, given.workload)


def _write_outputs(searcher: "ProtocolSearch", folder: Path | None, html: Path | None) -> None:
    if html is not None:
        from concur.search import report

        command = shell_command("concur", *sys.argv[1:])
        write_whole("report", html, report.html(searcher.result_, command=command))
        err().print(f"wrote {html}", soft_wrap=True)
    if folder is not None and searcher.best_ is None:
        err().print(
            f"concur: no recommendation, so nothing was written to {folder}", soft_wrap=True
        )
    elif folder is not None:
        files = ", ".join(path.name for path in searcher.write_config(folder))
        err().print(f"wrote {files} in {folder}; fill in the addresses", soft_wrap=True)
