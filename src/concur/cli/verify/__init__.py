"""`concur verify`: model-check a protocol from the command line."""

import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from concur._internal.output import check_target, write_whole
from concur._internal.text import shell_command
from concur.cli.options import RUN, WORLD, Json, Panel, Seed, Settings, seeds_of, with_settings
from concur.cli.terminal import err, ticking
from concur.cli.verify.progress import Search, search_many
from concur.cli.verify.report import Report, print_report, readable
from concur.errors import BadInput

if TYPE_CHECKING:
    from concur.verify.counterexamples.counterexample import Counterexample

EXAMPLES = """Examples:

concur verify raft

concur verify multi-paxos --grow --faults crash=1 --budget-s 300

concur verify paxos --timeouts 0 --faults crash=1

concur verify raft --faults crash=1 --timeouts election=2 --budget-s 600 --max-memory 4GB

concur verify paxos --clients 1 --commands 1 --timeouts 0 --faults crash=1 --liveness

concur verify multi-paxos -p batch_max=1 --clients 1 --commands 1 --timeouts election=1 --json

concur verify unreplicated --commands "put x a, get x; get x" --timeouts retry=1

concur verify raft --strategy breadth-first --save why.json --diagram why.svg"""

INTERRUPTED = 130
ON_VIOLATION = Panel("On a violation")
WALKS_FIRST = "walks-first"
WALKS = ("walks", "priorities")
EXHAUSTIVE = ("breadth-first", "depth-first", "deepening")

BOUNDS = (
    "replicas", "clients", "commands", "machine", "spares", "order", "prologue", "faults",
    "timeouts", "ticks", "clock", "skew", "turns", "copies",
)  # fmt: skip
"""Options that define the runs to explore."""
SINGLE_SEARCH = ("liveness", "strategy", "reductions", "processes", "fingerprints")
"""Options that configure one search, and so exclude growing bounds."""

STATUS = {"holds": 0, "violated": 1, "unknown": 3}


def verify(
    context: typer.Context,
    protocol: Annotated[
        str,
        typer.Argument(
            metavar="PROTOCOL",
            help="A name from concur list, package.module:Class or file.py:Class. Parameters may "
            "follow, as in raft:pre_vote=false.",
        ),
    ],
    replicas: Annotated[int, WORLD.option("Number of replicas.")] = 3,
    clients: Annotated[
        int | None,
        WORLD.option("Number of clients. Default: 2, or one for each script in --commands."),
    ] = None,
    commands: Annotated[
        str,
        WORLD.option(
            "Total number of commands (puts and gets on one key, assigned round-robin), or one "
            "script for each client, as in 'put x a, get x; get x'.",
            "COUNT|SCRIPT",
        ),
    ] = "2",
    machine: Annotated[
        str,
        WORLD.option(
            "The state machine: kv, register, counter, lock, queue, transactions or "
            "package.module:Class. Default: kv, or the one that the protocol serves.",
            "NAME",
        ),
    ] = "",
    settings: Settings = None,
    spares: Annotated[int, WORLD.option("Extra replicas that a membership change may add.")] = 0,
    order: Annotated[
        list[str] | None,
        WORLD.option(
            "An admin command that an operator issues at any time: members=r1,r2,r4 or leader=r2. "
            "Repeat it for a sequence.",
            "ORDER",
        ),
    ] = None,
    prologue: Annotated[
        list[str] | None,
        WORLD.option(
            "An event that precedes the search and does not count against the bounds: a label from "
            "a trace, such as 'r1 timer election', or quiet to deliver all messages. Repeat it "
            "for a sequence.",
            "EVENT",
        ),
    ] = None,
    faults: Annotated[
        str,
        WORLD.option(
            "How often each fault may occur in a run: crash=1 (a replica stops, and may restart at "
            "any time), wipe=1 (it also loses its disk), duplicate=1 (one message), duplicate=any "
            "(unlimited), duplicate=servers (unlimited between servers), jump=1 (a wall clock is "
            "set back), stall=1 (a node that writes behind goes on before its sync). "
            "Loss and partitions are always covered, because any message may be delayed "
            "forever; loss=2 makes up to two losses explicit events, which is slower and finds "
            "nothing more.",
            "FAULTS",
        ),
    ] = "none",
    timeouts: Annotated[
        str,
        WORLD.option(
            "How many timers may fire in a run. Limits by name (election=2,retry=1) or by name and "
            "node (election@r1=1) disable all other timers.",
            "COUNT|TIMERS",
        ),
    ] = "2",
    ticks: Annotated[int, WORLD.option("How often time may pass without a timer firing.")] = 0,
    clock: Annotated[int, WORLD.option("Largest wall-clock reading, in one-second ticks.")] = 0,
    skew: Annotated[
        int | None,
        WORLD.option("Largest wall-clock error, in ticks. Default: clocks are independent."),
    ] = None,
    turns: Annotated[
        bool,
        WORLD.option(
            "Make the end of a turn a separate event, so that batches form.", flag="--turns"
        ),
    ] = False,
    copies: Annotated[
        int,
        WORLD.option("Copies of a message that may be in flight (1, 3, 7, ...). Others are lost."),
    ] = 3,
    grow: Annotated[
        bool | None,
        RUN.option(
            "Increase replicas, commands, timeouts and crashes step by step, except those given, "
            "and report the largest bounds exhausted. --no-grow makes one search, even if no "
            "bound is given.",
            flag="--grow/--no-grow",
        ),
    ] = None,
    liveness: Annotated[
        bool,
        RUN.option(
            "Also check that, from every state, all commands are answered once faults stop and "
            "messages are fast. The result lists its assumptions.",
            flag="--liveness",
        ),
    ] = False,
    strategy: Annotated[
        str | None,
        RUN.option(
            "walks-first (random walks for a tenth of the time, then breadth-first), walks, "
            "priorities (PCTCP: walks with a known probability of finding a bug of a given depth), "
            "breadth-first (shortest trace), depth-first or deepening. Default: walks-first, or "
            "breadth-first with --liveness.",
            "NAME",
        ),
    ] = None,
    reductions: Annotated[
        str | None,
        RUN.option(
            "State-space reductions for a breadth-first search: all (the default), none, or some "
            "of dead-messages, dominated-states, sleep-sets, symmetry and saturation.",
            "all|none|NAME,...",
        ),
    ] = None,
    processes: Annotated[
        int,
        RUN.option(
            "Number of search processes, or -1 for one per core. Several processes use no "
            "reductions, so they suit state spaces that reductions do not shrink."
        ),
    ] = 1,
    fingerprints: Annotated[
        bool,
        RUN.option(
            "At the memory limit, continue with 16 bytes for each state.", flag="--fingerprints"
        ),
    ] = False,
    budget_s: Annotated[float, RUN.option("Time limit of the search, in seconds.")] = 60.0,
    max_states: Annotated[
        int | None, RUN.option("Limit on distinct states. Default: none.")
    ] = None,
    max_memory: Annotated[
        str | None,
        RUN.option(
            "Memory limit for all processes together, as in 500MB or 2GB. Default: three quarters "
            "of this machine's memory.",
            "SIZE",
        ),
    ] = None,
    seed: Seed = None,
    minimise: Annotated[
        bool,
        ON_VIOLATION.option(
            "Remove unnecessary events, then try fewer replicas, clients and commands."
        ),
    ] = True,
    transcript: Annotated[
        bool, ON_VIOLATION.option("Print each node's effects at each event.", flag="--transcript")
    ] = False,
    diagram: Annotated[
        Path | None,
        ON_VIOLATION.option("Draw the trace as a space-time diagram, .svg or .html.", "FILE"),
    ] = None,
    save: Annotated[
        Path | None, ON_VIOLATION.option("Save the counterexample for concur replay.", "FILE")
    ] = None,
    regression_test: Annotated[
        Path | None,
        ON_VIOLATION.option("Write a pytest file that replays the counterexample.", "FILE"),
    ] = None,
    json: Json = False,
) -> int:
    """Explore every order of messages, timeouts and faults, within bounds.

    Without bounds, it spends the budget on the small scenarios that the
    protocol declares, and says which it exhausted and which it only sampled.
    With any bound, it makes one search, and the other bounds have the
    defaults shown below.

    Checks every state against the consistency model and the properties
    that the protocol declares, the invariants of its nodes, validity, and
    that each operation is executed at most once and completes at most once.

    Exit status 0: HOLDS if every search was exhausted, or NO VIOLATION FOUND
    if only some were.
    1: a violation, with its trace. 2: bad input. 3: unknown, because a limit
    on time, states or memory was reached. 130: stopped by Ctrl-C.
    """
    from msgspec.structs import replace

    from concur.cli.verify.options import budget_of, reductions_of, scenario_of, strategy_of
    from concur.protocols import as_protocol
    from concur.verify.exercising import run_exercises
    from concur.verify.growth import grow as grow_bounds

    given = [name for name in (*BOUNDS, *SINGLE_SEARCH) if _was_typed(context, name)]
    if grow and (conflicting := [name for name in given if name in SINGLE_SEARCH]):
        raise BadInput(f"--{conflicting[0]}: cannot be combined with --grow")
    number = seeds_of(seed, None)[0]
    method = strategy_of(strategy or (EXHAUSTIVE[0] if liveness else WALKS_FIRST))
    budget = budget_of(budget_s, max_states, max_memory, processes)
    files = _targets(diagram, save, regression_test)
    reducing = reductions_of(reductions)
    if reductions == "all" and (processes != 1 or fingerprints or method in WALKS):
        raise BadInput("--reductions all: conflicts with walks, --processes and --fingerprints")
    if liveness:
        conflicts = {
            "--transcript": transcript,
            "--reductions": reductions not in (None, "none"),
            "--processes": processes != 1,
            "--fingerprints": fingerprints,
        }
        _check_liveness(method, [*(what for what, given in conflicts.items() if given), *files])
    one = as_protocol(protocol)
    if regression_test is not None and type(one).__module__.endswith(".py"):
        raise BadInput(
            f"--regression-test: a test cannot import {protocol}, expected package.module:Class"
        )
    with_settings([one], settings)
    scenario = scenario_of(
        one,
        replicas=replicas,
        clients=clients,
        commands=commands,
        machine=machine,
        faults=faults,
        timeouts=timeouts,
        ticks_max=ticks,
        clock_max=clock,
        skew_max=skew,
        turns=turns,
        copies_max=copies,
        spares=spares,
        orders=tuple(order or ()),
        prologue=tuple(prologue or ()),
    )
    search = Search(scenario)
    if liveness:
        query = partial(search.responds, method, budget)
    else:
        query = partial(
            search.holds,
            strategy=method,
            budget=budget,
            seed=number,
            reductions=reducing,
            processes=processes,
            fingerprints=fingerprints,
        )
    if grow:
        growth = search_many(partial(grow_bounds, scenario, budget, fixed=given), number)
        report = Report(growth.result.scenario, growth.result.found, number, growth)
    elif grow is None and not given:
        base = replace(scenario, protocol=one, timed=True)
        done = search_many(partial(run_exercises, base, budget), number)
        report = Report(done.result.scenario, done.result.found, number, exercised=done)
    else:
        report = Report(scenario, search.run(query), number)
        report.response = search.response
    if report.found.verdict == "violated" and not liveness:
        _explain(report, minimise=minimise, transcript=transcript or json)
    print_report(report, json=json)
    _write(report, files)
    return INTERRUPTED if report.interrupted else STATUS[report.found.verdict]


def _was_typed(context: typer.Context, option: str) -> bool:
    source = context.get_parameter_source(option)
    return source is not None and source.name != "DEFAULT"


def _targets(
    diagram: Path | None, save: Path | None, regression_test: Path | None
) -> dict[str, Path]:
    """Return the output files by kind, checking before the search that they can be written."""
    named = {"diagram": diagram, "counterexample": save, "regression test": regression_test}
    files = {what: path for what, path in named.items() if path is not None}
    for at, (what, path) in enumerate(files.items()):
        check_target(what, path)
        if path.resolve() in [other.resolve() for other in list(files.values())[:at]]:
            raise BadInput(f"{what} {path}: is given for two outputs, expected another file")
    if diagram is not None and diagram.suffix not in (".svg", ".html"):
        raise BadInput(f"diagram {diagram}: expected a name that ends in .svg or .html")
    return files


def _check_liveness(method: str, wanted: list[str]) -> None:
    """Reject options that conflict with --liveness.

    Every state is a starting point, so none may be skipped. A liveness trace continues after faults
    stop, which a `Counterexample` cannot represent.
    """
    if method not in EXHAUSTIVE:
        raise BadInput(f"--strategy {method}: --liveness needs one of {', '.join(EXHAUSTIVE)}")
    if wanted:
        raise BadInput(f"{wanted[0]}: cannot be combined with --liveness")


# --- counterexamples ------------------------------------------------------------------------------


def _explain(report: Report, *, minimise: bool, transcript: bool) -> None:
    """Add the counterexample to `report`. Ctrl-C leaves the unminimised trace."""
    from concur.verify.counterexamples.counterexample import Counterexample

    try:
        with ticking("explaining") as tell:
            report.example = Counterexample.of(report.scenario, report.found)
            if minimise:
                tell("minimising the counterexample")
                report.example = report.example.minimised()
                report.minimised = True
            report.events = readable(report.example)
            if transcript:
                report.transcript = report.example.transcript()
    except KeyboardInterrupt:
        report.interrupted = True
        print("concur: stopped before the trace was explained", file=sys.stderr)


def _write(report: Report, files: dict[str, Path]) -> None:
    example: Counterexample | None = report.example
    if example is not None and "counterexample" not in files:
        explore = _command("explore", example, Path("why.json"))
        err().print(f"to watch it: add --save why.json, then run {explore}", soft_wrap=True)
    for what, path in files.items():
        if example is None:
            print(f"concur: there is no counterexample, {path} is not written", file=sys.stderr)
            continue
        again = ""
        try:
            if what == "diagram":
                example.diagram(path)
            elif what == "counterexample":
                example.save(path)
                again = f": {_command('replay', example, path)}"
            else:
                write_whole(what, path, example.regression_test())
        except BadInput as error:  # the verdict still stands
            print(f"concur: {error}; {path} is not written", file=sys.stderr)
        else:
            if what == "counterexample":
                err().print(f"to watch it: {_command('explore', example, path)}", soft_wrap=True)
            err().print(f"wrote {path}{again}", soft_wrap=True)


def _command(verb: str, example: "Counterexample", path: Path) -> str:
    """Return the command that opens a saved counterexample."""
    from concur.base import import_name

    protocol = import_name(example.scenario.protocol)
    own = ["--protocol", protocol] if ":" in protocol else []
    return shell_command("concur", verb, path, *own)
