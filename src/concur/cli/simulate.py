"""`concur simulate`: simulate and check one run, or a campaign of many seeds."""

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import typer

from concur._internal.output import check_target
from concur.cli import options
from concur.cli.options import OUTPUT, RUN, WORLD
from concur.cli.terminal import err, out, print_json, progress
from concur.errors import BadInput, between, whole

if TYPE_CHECKING:
    from concur.base import Protocol
    from concur.simulate.campaign import Campaign
    from concur.simulate.case import Case

EXAMPLES = """Examples:

concur simulate multi-paxos --seed 7 --faults all --trace run.trace

concur simulate raft --seed 7 --faults all --machine queue --history run.jsonl

concur simulate raft --seed 7 --faults steered:deposed-leader

concur simulate multi-paxos --seeds 0:1000 --jobs 2 --faults all --shrink"""


def simulate(
    protocol: Annotated[
        str,
        typer.Argument(
            metavar="PROTOCOL", help="A name from concur list, or package.module:Class."
        ),
    ],
    network: Annotated[
        str | None,
        WORLD.option(
            "rack, lan, datacenter, wan-3, wan-5, aws-15, or a .toml or .csv file of your "
            "own. Default: lan.",
            "NAME|FILE",
        ),
    ] = None,
    one_way: options.OneWay = False,
    transport: options.Transport = None,
    workload: options.Workload = None,
    faults: options.Faults = "none",
    replicas: Annotated[int | None, WORLD.option("Number of replicas. Default: 3.")] = None,
    clients: Annotated[
        int | None, WORLD.option("Number of clients in all regions. Default: 10.")
    ] = None,
    spares: options.Spares = None,
    costs: options.CostsFile = None,
    seconds: Annotated[float | None, RUN.option("Simulated seconds of load. Default: 10.")] = None,
    machine: options.Machine = None,
    settings: options.Settings = None,
    seed: options.Seed = None,
    seeds: options.Seeds = None,
    jobs: Annotated[
        int | None,
        RUN.option(
            "Parallel runs; -1 uses every core. Default: 1, or all that Dask or Ray can run."
        ),
    ] = None,
    backend: options.Backend = "local",
    address: options.Address = None,
    check_s_max: options.CheckSMax = 60.0,
    commands_min: Annotated[
        int,
        RUN.option(
            "Commands that each run must complete. A seed with fewer is run again, for twice "
            "and then four times as long."
        ),
    ] = 0,
    require_situations: Annotated[
        bool,
        RUN.option(
            "Fail unless every situation that the protocol declares arose in some run.",
            flag="--require-situations",
        ),
    ] = False,
    trace: Annotated[
        Path | None, OUTPUT.option("Write every step of the run, for concur replay.", "FILE")
    ] = None,
    history: Annotated[
        Path | None,
        OUTPUT.option("Write the clients' history as .jsonl or .edn, for concur check.", "FILE"),
    ] = None,
    shrink: Annotated[
        bool,
        OUTPUT.option(
            "Minimise the first failing run, and write its fault schedule to PROTOCOL-SEED.json.",
            flag="--shrink",
        ),
    ] = False,
    json: options.Json = False,
) -> int:
    """Simulate a protocol, and check its properties and its clients' history.

    The history is checked against the consistency model that the protocol declares. A violation
    prints the command that reproduces it, and gives exit status 1.

    With --faults all and --seeds the campaign is a swarm: each seed also draws the replicas,
    clients, network, load, length and protocol parameters of its run, and most runs steer their
    faults toward rare conditions, as --faults steered does. Options that you give stay fixed,
    and a duration other than retry_s also fixes the other timeouts and the network. A run that
    fails only with guessed values of your own parameters gives a warning.

    The result lists the handlers, commands, faults, parameters and situations that no run
    exercised.
    """
    from concur.protocols import as_protocol
    from concur.simulate.campaign import case_of, swarm_fixed
    from concur.simulate.case import Case
    from concur.simulate.networks import with_one_way, with_transport

    numbers = options.seeds_of(seed, seeds)
    for what, target in (("trace", trace), ("history", history)):
        if target is None:
            continue
        check_target(what, target)
        if numbers[1:]:
            raise BadInput(
                f"--{what} {target}: a {what} records one run, expected --seed, not --seeds"
            )
    one = as_protocol(protocol)
    options.with_settings([one], settings)
    if one_way or transport is not None:
        network = with_transport(with_one_way(network or "lan", one_way), transport)
    arguments: dict[str, Any] = {
        "replicas": replicas,
        "clients": clients,
        "spares": spares,
        "network": network,
        "costs": costs,
        "workload": workload,
        "machine": _machine(workload, machine),
        "faults": faults.strip(),
        "seconds": seconds,
        "check_s_max": check_s_max,
    }
    given = {name: value for name, value in arguments.items() if value is not None}
    case = Case(protocol=one, seed=numbers[0], **given)
    one.validate(case.replicas)
    _check(case)
    fixed = None
    if seeds is not None and case.faults == "all":
        named = (text.partition("=")[0].rpartition(".")[2] for text in settings or ())
        fixed = swarm_fixed(given, named, commands_min)
    if shrink:
        check_target("schedule", _schedule_file(protocol, numbers[0]))
    if trace is not None or history is not None:
        _record(case_of(case, fixed, numbers[0]), trace, history)
    pool = {"jobs": jobs, "backend": backend, "address": address}
    demands = {"commands_min": commands_min, "require_situations": require_situations}
    found = _campaign(one, numbers, given, fixed, **pool, **demands)
    if found.interrupted:
        print(f"concur: {_stopped(found, len(numbers))}", file=sys.stderr)
    if json:
        nothing: dict[str, Any] = {} if found.runs else {"coverage": {}, "missing": []}
        print_json(found.to_json() | nothing | {"trace": None if trace is None else str(trace)})
    elif found.runs:
        _print(case, found, trace)
    if shrink and found.violations and not found.interrupted:
        _shrink(case_of(case, fixed, found.violations[0].seed), found, protocol, json=json)
    return found.exit_status


def _stopped(found: "Campaign", planned: int) -> str:
    if planned == 1:
        return "stopped before the end of the run, nothing was checked"
    return f"stopped after {found.runs:,} of {planned:,} runs"


def _machine(workload: str | None, machine: str | None) -> str | None:
    """Return the name of the machine, or None for the protocol's default.

    Raises BadInput if the workload is for another one.
    """
    from concur.comparison.setting import load_and_machine

    if workload is None:
        return machine
    _, state = load_and_machine(workload, machine)
    return machine or state.name


def _check(case: "Case") -> None:
    """Reject invalid options before anything runs or is written.

    The hosts named in a schedule file are checked later, by the run, which also knows the switches
    and the operator.
    """
    from concur.base import REPLICAS_MAX
    from concur.comparison.faults import impossible
    from concur.simulate.cost_file import read_costs
    from concur.simulate.networks import network, note_unplaced

    where = network(case.network)
    if isinstance(case.costs, str):
        read_costs(case.costs, where)
    whole("clients", case.clients, 1, 100_000)
    note_unplaced("replica", where.replica_regions, case.replicas + (case.spares or 0))
    note_unplaced("client", where.client_regions, case.clients)
    if case.spares is not None:
        whole("spares", case.spares, 0, REPLICAS_MAX)
    case.protocol.check_spares(case.replicas, case.spares or len(case.protocol.read_replica_ids))
    between("seconds", case.seconds, 0.001, 1_000_000)
    wrong = impossible(
        case.faults,
        case.protocol,
        replicas=case.replicas,
        clients=case.clients,
        spares=case.spares,
    )
    for kind, why in wrong.items():
        raise BadInput(f"faults {case.faults!r}: {case.protocol.label} cannot have {kind}: {why}")


def _record(case: "Case", trace: Path | None, history: Path | None) -> None:
    """Write the trace and the history of a run. A failure leaves no partial file."""
    from contextlib import ExitStack

    from concur.histories.formats import writer
    from concur.simulate.trace import FileRecorder

    with ExitStack() as stack:
        out = None if history is None else stack.enter_context(writer(str(history)))
        recorder = None if trace is None else FileRecorder(trace)
        try:
            run = case.run(recorder=recorder, check=False)
        finally:
            if recorder is not None:
                recorder.discard()
        if out is not None:
            out.write(run.history_.events())


def _campaign(
    protocol: "Protocol",
    seeds: range,
    given: dict[str, Any],
    fixed: frozenset[str] | None,
    **arguments: Any,
) -> "Campaign":
    """Run the campaign with a progress bar; it is a swarm unless `fixed` is None."""
    from concur.simulate.campaign import campaign

    if fixed is not None:
        arguments |= {"swarm": True, "fixed": fixed}
    done = violated = 0
    with progress("simulating") as advance:
        advance(0, len(seeds), "")

        def note(run: Any) -> None:
            nonlocal done, violated
            done += 1
            violated += bool(run.failures)
            seen = f"{violated:,} violation{'s'[: violated != 1]}"
            advance(done, len(seeds), f"seed {run.seed}, {seen}")

        return campaign(protocol, seeds, progress=note, **arguments, **given)


# --- output ---------------------------------------------------------------------------------------


COVERAGE_NOTES = {
    "operations: fail": "had no effect, such as a rejected command or a failed compare-and-set",
    "operations: info": "outcome unknown, because the client crashed or timed out",
    "runs made longer": "rerun to reach --commands-min; only the longer run is counted",
}
"""Notes printed below the coverage table, for rows whose names are not self-explanatory."""
OUTCOMES = {
    "ok": "succeeded",
    "fail": "failed",
    "info": "had an unknown outcome",
    "rejected by the client's queue": "could not be sent",
}


def _print(case: "Case", found: "Campaign", trace: Path | None) -> None:
    from rich import box
    from rich.table import Table

    from concur.comparison.formatting import counted, satisfies, undecided_advice
    from concur.simulate.coverage import GROUPS

    console, model = out(), case.protocol.tags.consistency
    console.print(
        f"{case.protocol.label}: {counted(found.runs, 'run')}, {found.commands:,} commands, "
        f"{found.deliveries:,} messages delivered in {found.seconds:.1f} s "
        f"({found.deliveries_per_second:,.0f} per second)"
    )
    if found.coverage:
        table = Table(box=box.SIMPLE_HEAD, show_edge=False, pad_edge=False)
        table.add_column("event")
        table.add_column("count", justify="right")
        for key, count in found.coverage.items():
            if count or key != "leader changes" or case.protocol.tags.leader:
                table.add_row(key, f"{count:,}")
        console.print()
        console.print(table)
        for key, meaning in COVERAGE_NOTES.items():
            if found.coverage.get(key):
                console.print(f"{key}: {meaning}", style="dim")
    console.print()
    for group, names in found.never.items():
        if names:
            shown = ", ".join(names) if found.runs > 1 else f"{len(names)} (--json lists them)"
            console.print(f"{GROUPS[group]}: {shown}", style="dim", markup=False)
    for warning in found.warnings:
        console.print(f"WARNING, {warning}", style="yellow", soft_wrap=True, markup=False)
    for violation in found.violations:
        what = "VIOLATION IN ANARCHY" if violation.anarchy else "VIOLATION"
        console.print(f"{what}, seed {violation.seed}: {violation.property}", style="bold red")
        console.print(f"  {violation.reason}", soft_wrap=True)
        console.print(f"  {violation.replay}", soft_wrap=True)
    if found.violations:
        from concur._internal.text import shell_command
        from concur.base import import_name

        name = import_name(case.protocol)
        own = ["--protocol", name] if ":" in name else []
        explore = shell_command(
            "concur", "explore", trace or "failure.trace", *own, "--at", "violation"
        )
        first = "" if trace else "add --trace failure.trace to its command, then run "
        console.print(f"To watch a failure, {first or 'run '}{explore}", soft_wrap=True)
    for needed in found.missing if found.runs >= found.required_from else ():
        console.print(f"NOT COVERED: {needed.key} ({needed.why})", style="bold red")
    for name in found.unreached:
        console.print(f"NOT COVERED: {name} (the protocol declares it)", style="bold red")
    if found.unknown:
        console.print(f"UNKNOWN, seeds {_listed(found.unknown)}: {found.unknown_reason}")
        console.print(undecided_advice(model))
    if found.too_short:
        console.print(f"too few commands: seeds {_listed(found.too_short)}")
    if found.warnings:
        failed = counted(len({each.seed for each in found.warnings}), "run")
        console.print(
            f"WARNING: {failed} failed with guessed values, and passed with the defaults.",
            style="bold yellow",
        )
    elif found.exit_status == 0 and found.runs:
        ended = sum(found.coverage.get(f"operations: {key}", 0) for key in OUTCOMES)
        console.print(
            f"No violation: every history {satisfies(model)}, and every property held. "
            f"{_outcomes(found.coverage)}",
            style="green" if 2 * found.commands > ended else "yellow",
        )
    if trace is not None:
        err().print(f"wrote {trace}")


def _outcomes(coverage: dict[str, int]) -> str:
    """Return a sentence on how the operations ended."""
    counts = {words: coverage.get(f"operations: {key}", 0) for key, words in OUTCOMES.items()}
    parts = ", ".join(f"{count:,} {words}" for words, count in counts.items() if count)
    return f"Of {sum(counts.values()):,} operations, {parts}."


def _listed(seeds: tuple[int, ...]) -> str:
    return ", ".join(map(str, seeds[:10])) + (" ..." if len(seeds) > 10 else "")


def _shrink(case: "Case", found: "Campaign", name: str, *, json: bool) -> None:
    from concur.simulate.shrink import RUNS_MAX, shrink

    first = found.violations[0]
    with progress(f"shrinking seed {first.seed}") as advance:
        small = shrink(
            msgspec.structs.replace(case, seconds=first.seconds),
            progress=lambda runs, best: advance(runs, RUNS_MAX, f"{best.seconds:g} s"),
        )
    line = small.write(_schedule_file(name, first.seed))
    console = err() if json else out()
    console.print()
    console.print(str(small), soft_wrap=True)
    console.print(line, soft_wrap=True)


def _schedule_file(name: str, seed: int) -> Path:
    """Return the file to which a shrunk schedule is written."""
    plain = "".join(c if c.isalnum() or c in "-_" else "-" for c in name)
    return Path(f"{plain}-{seed}.json")
