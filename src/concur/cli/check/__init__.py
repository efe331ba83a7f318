"""`concur check`: check a history file from Concur, Jepsen or any other tool for consistency."""

from pathlib import Path
from typing import Annotated

import typer

from concur.cli.options import OUTPUT, Json
from concur.errors import between

EXAMPLES = """Examples:

concur check history.jsonl --model kv

concur check history.jsonl --model kv --html why.html

concur check history.jsonl --model kv --consistency spectrum

concur check store/latest/history.edn --model register --json

concur check history.jsonl --model kv --certificate proof.json

concur check history.jsonl --model kv --verify-certificate proof.json

concur check history.edn --checker set-full

concur check history.txt --model register --no-keyed

zcat huge.jsonl.gz | concur check - --model kv --budget-s 60"""

INPUT = "The history"
BUDGET_S_MAX = 1e6


def check(
    file: Annotated[
        str,
        typer.Argument(metavar="FILE", help="The history, plain or gzip; - is standard input."),
    ],
    model: Annotated[
        str,
        typer.Option(
            help="The data type to check against: register, cas-register, kv, counter, "
            "fetch-add, lock, mutex, set, queue, stack, priority-queue, multi-register or "
            "package.module:Class (docs/check.md).",
            metavar="NAME",
            show_default=False,
            rich_help_panel=INPUT,
        ),
    ] = "",
    checker: Annotated[
        str,
        typer.Option(
            help="Instead of a model, run one of Jepsen's checkers, which count anomalies: "
            "set, set-full, set-full-linearizable, broadcast, queue, total-queue, "
            "total-queue-exactly-once, counter or unique-ids.",
            metavar="NAME",
            show_default=False,
            rich_help_panel=INPUT,
        ),
    ] = "",
    consistency: Annotated[
        str,
        typer.Option(
            help="The consistency model: linearizable, sequential, causal, pram, k-atomic=2, "
            "bounded-staleness=100ms ... (docs/consistency.md), or spectrum to check them all.",
            metavar="NAME",
            rich_help_panel=INPUT,
        ),
    ] = "linearizable",
    format: Annotated[
        str,
        typer.Option(
            help="jsonl (Concur), edn (Jepsen, Knossos), json (Jepsen's JSON array), txt "
            "(Jepsen's history.txt) or porcupine. Default: detected from the content.",
            metavar="NAME",
            show_default=False,
            rich_help_panel=INPUT,
        ),
    ] = "",
    keyed: Annotated[
        bool | None,
        typer.Option(
            "--keyed/--no-keyed",
            help="Whether each value is a pair of a key and a value, as jepsen.independent writes "
            "them. Default: guessed, with a note.",
            show_default=False,
            rich_help_panel=INPUT,
        ),
    ] = None,
    initial: Annotated[
        str | None,
        typer.Option(
            help="The initial value, as JSON: 0, null, '\"x\"', [1, 2]. An empty argument is "
            "the empty string. Default: the model's own.",
            metavar="VALUE",
            show_default=False,
            rich_help_panel=INPUT,
        ),
    ] = None,
    failed_cas: Annotated[
        str,
        typer.Option(
            help="How to treat a failed compare-and-set: dropped ignores it, as Jepsen does; "
            "evidence takes it to show that the value differed.",
            metavar="dropped|evidence",
            rich_help_panel=INPUT,
        ),
    ] = "dropped",
    budget_s: Annotated[
        float,
        typer.Option(
            help="Seconds for the search, after which the history is undecided. The step limit "
            "scales with it. Explaining a violation and suggesting an --initial each get as "
            "long again.",
            rich_help_panel=INPUT,
        ),
    ] = 10.0,
    verify_certificate: Annotated[
        Path | None,
        typer.Option(
            help="Verify the linearization in this file instead of searching for one.",
            metavar="FILE",
            rich_help_panel=INPUT,
        ),
    ] = None,
    html: Annotated[
        Path | None,
        typer.Option(
            help="Write the explanation of a violation, with a timeline, as one HTML file.",
            metavar="FILE",
            rich_help_panel=OUTPUT,
        ),
    ] = None,
    certificate: Annotated[
        Path | None,
        typer.Option(
            help="If the history is linearizable, write a linearization as proof.",
            metavar="FILE",
            rich_help_panel=OUTPUT,
        ),
    ] = None,
    write: Annotated[
        Path | None,
        typer.Option(
            help="Convert the history to this file, which ends in .jsonl or .edn.",
            metavar="FILE",
            rich_help_panel=OUTPUT,
        ),
    ] = None,
    json: Json = False,
) -> int:
    """Check that a history is linearizable, or meets a weaker model, and explain any violation.

    Exit status: 0 if it is valid, 1 if it is invalid, 2 if the file is malformed or empty, 3 if it
    is undecided within the budget. With --consistency spectrum, the status is that of
    linearizability.
    """
    from concur.cli.check.modes import Options, choose_mode
    from concur.cli.check.run import Case, run

    between("--budget-s", budget_s, 0.0, BUDGET_S_MAX)
    options = Options(
        model, checker, consistency, initial, failed_cas, certificate, verify_certificate, budget_s
    )
    return run(Case(file, format, keyed, choose_mode(options)), html, write, json)
