"""`concur compare`: run protocols side by side."""

import sys
from typing import TYPE_CHECKING, Annotated

import typer

from concur._internal.text import shell_command
from concur.cli import options
from concur.cli.options import OUTPUT, PLACEMENT, RUN, WORLD
from concur.cli.terminal import err, print_json, progress
from concur.errors import BadInput

if TYPE_CHECKING:
    from concur.comparison.candidates import Candidate

EXAMPLES = """Examples:

concur compare --network rtt.csv --workload ops.csv --seeds 0:4 --html report.html

concur compare raft raft:reads=lease raft:replicas=3 --network wan-5 --workload ycsb-b:rate_total=200

concur compare raft multi-paxos --network wan-3 --lose each-region

concur compare raft multi-paxos --disk-sync-ms 5 --sweep"""  # noqa: E501


def compare(
    protocols: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="PROTOCOL",
            help="A name from concur list, file.py:Class or package.module:Class. Parameters, "
            "replicas and leader may follow, as in raft:reads=lease,replicas=3. Default: all that "
            "can run on the network.",
        ),
    ] = None,
    network: options.Network = "lan",
    one_way: options.OneWay = False,
    transport: options.Transport = None,
    workload: options.Workload = None,
    faults: options.Faults = "none",
    lose: Annotated[
        list[str] | None,
        WORLD.option(
            "Also keep this region or zone down, or each-region or each-zone in turn, and show "
            "the outage and the settled latency. Several are lost one at a time.",
            "REGION",
        ),
    ] = None,
    replicas: Annotated[
        int | None, WORLD.option("Number of replicas. Default: 5, or more if more are listed.")
    ] = None,
    clients: options.Clients = None,
    spares: options.Spares = None,
    costs: options.CostsFile = None,
    disk_sync_ms: options.DiskSyncMs = None,
    cpu_budget: options.CpuBudget = None,
    gateway: options.Gateway = False,
    leader: options.Leader = None,
    replica_regions: Annotated[
        str | None,
        PLACEMENT.option(
            "Where replicas go, round robin. Default: the leader's region and the others, "
            "nearest first; spread out if that serves the protocol better.",
            "A,B,...",
        ),
    ] = None,
    client_regions: options.ClientRegions = None,
    witness: options.Witness = None,
    read_replicas: options.ReadReplicas = None,
    prices: options.Prices = None,
    seconds: Annotated[
        float | None,
        RUN.option(
            "Simulated seconds of load. Default: all of a trace; otherwise 30, or 5 if "
            "messages take under a millisecond."
        ),
    ] = None,
    warmup: options.Warmup = None,
    consistency: Annotated[
        str,
        RUN.option(
            "The weakest acceptable consistency model, such as eventual. Weaker protocols "
            "run only if named, and are ranked apart.",
            "MODEL",
        ),
    ] = "linearizable",
    sweep: Annotated[
        bool,
        RUN.option(
            "Also raise the load until each protocol saturates, and find its knee.", flag="--sweep"
        ),
    ] = False,
    sweep_max: options.SweepMax = None,
    machine: options.Machine = None,
    settings: options.Settings = None,
    seed: options.Seed = None,
    seeds: options.Seeds = None,
    jobs: options.Jobs = None,
    backend: options.Backend = "local",
    address: options.Address = None,
    check_s_max: options.CheckSMax = 60.0,
    html: options.Html = None,
    table: Annotated[
        bool, OUTPUT.option("Print only the tables of metrics, losses and costs.", flag="--table")
    ] = False,
    json: options.Json = False,
    details: options.Details = False,
) -> int:
    """Simulate protocols side by side, check every history, and rank the results.

    All protocols get the same load and the same faults. Each is checked against the consistency
    model that it declares. A metric is the median over the seeds; with four or more seeds,
    significant differences are ranked.
    """
    from concur.cli.comparison_table import print_comparison, print_table
    from concur.comparison.compare import Stopped, execute, prepare
    from concur.simulate.networks import with_one_way, with_transport

    if table and (json or details):
        raise BadInput(
            f"--table and --{'json' if json else 'details'}: both given, expected only one"
        )
    if html is not None:
        options.check_report(html, network, workload, faults, costs, prices, *protocols or ())
    plan = prepare(
        _candidates(protocols, settings),
        network=with_transport(with_one_way(network, one_way), transport),
        workload=workload,
        faults=faults,
        replicas=replicas,
        clients=clients,
        seconds=seconds,
        warmup_s=warmup,
        machine=machine,
        spares=spares,
        leader=leader,
        replica_regions=replica_regions,
        client_regions=client_regions,
        costs=costs,
        disk_sync_ms=disk_sync_ms,
        cpu_budget=cpu_budget,
        gateway=gateway,
        consistency=consistency,
        sweep=sweep,
        sweep_max=sweep_max,
        lose=options.joined(lose),
        witness=options.joined(witness),
        read_replicas=options.joined(read_replicas),
        prices=prices,
        seeds=options.seeds_of(seed, seeds),
        check_s_max=check_s_max,
    )
    try:
        with progress("comparing") as advance:
            advance(0, plan.runs, "")
            found = execute(plan, jobs=jobs, backend=backend, address=address, progress=advance)
    except Stopped as stopped:
        found = stopped.comparison
    if json:
        print_json(found.as_json())
    elif found.rows and table:
        print_table(found)
    elif found.rows:
        print_comparison(found, details)
    if not found.complete:
        done = sum(len(row.all_runs) for row in found.rows)
        when = f"after {done} of {plan.runs} runs" if done < plan.runs else "during the sweep"
        without = ", no report was written" if html is not None else ""
        err().print(f"concur: stopped {when}{without}", style="yellow")
        return 130
    if html is not None:
        from concur.comparison.report.page import write_report

        write_report(found, html, command=shell_command("concur", *sys.argv[1:]))
        err().print(f"wrote {html}", soft_wrap=True)
    return {True: 0, False: 1, "unknown": 3}[found.valid]


def _candidates(names: list[str] | None, settings: list[str] | None) -> "list[Candidate]":
    """Return the candidates with `--param` applied; a parameter given with the name wins."""
    from concur.comparison.candidates import candidate
    from concur.protocols import all_protocols

    found = [candidate(name) for name in names or all_protocols()]
    for one in found:
        if found.count(one) > 1:
            label = one.label or one.protocol.label
            raise BadInput(f"protocol {label!r}: named twice, expected each once")
    fixed = [{name: one.protocol.get_params()[name] for name in one.fixed} for one in found]
    options.with_settings([one.protocol for one in found], settings)
    for one, values in zip(found, fixed, strict=True):
        one.protocol.set_params(**values)
    return found
