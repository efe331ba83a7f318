"""Options that `concur compare` and `concur search` share."""

from pathlib import Path
from typing import Annotated

import typer

from concur.cli.options import OUTPUT, RUN, WORLD

PLACEMENT = "Placement"

Clients = Annotated[
    int | None,
    typer.Option(
        help="Number of clients. Default: 50, more if rate_total needs them, or as many as a "
        "trace names.",
        rich_help_panel=WORLD,
    ),
]
DiskSyncMs = Annotated[
    float | None,
    typer.Option(
        help="How long a disk sync takes. Default: as --costs says, or 0.1.",
        rich_help_panel=WORLD,
        metavar="MS",
    ),
]
CpuBudget = Annotated[
    int | None,
    typer.Option(
        help="Cores that all servers of a protocol share, so that every protocol has the same "
        "resources. Default: as --costs says, or one core for each server.",
        rich_help_panel=WORLD,
        metavar="CORES",
    ),
]
Gateway = Annotated[
    bool,
    typer.Option(
        "--gateway",
        help="Simulate Redis clients, which connect to the nearest replica's gateway. Default: "
        "clients that run the protocol, unless --costs has a gateway.",
        rich_help_panel=WORLD,
    ),
]
Leader = Annotated[
    str | None,
    typer.Option(
        help="The leader's region. Default: the best one for the clients.",
        rich_help_panel=PLACEMENT,
        metavar="REGION",
    ),
]
ClientRegions = Annotated[
    str | None,
    typer.Option(
        help="Where clients go, round robin. Default: a trace's region column, or all regions.",
        rich_help_panel=PLACEMENT,
        metavar="A,B,...",
    ),
]
Warmup = Annotated[
    float | None,
    typer.Option(
        help="Seconds at the start of the load that metrics leave out. Default: 0 for a trace, "
        "otherwise a tenth and at most 2.",
        rich_help_panel=RUN,
    ),
]
SweepMax = Annotated[
    float | None,
    typer.Option(
        help="Sweep up to this many commands per second.", rich_help_panel=RUN, metavar="RATE"
    ),
]
Jobs = Annotated[
    int | None,
    typer.Option(
        help="Parallel runs. Default: one for each core, or for each worker at --address.",
        rich_help_panel=RUN,
    ),
]
CheckSMax = Annotated[
    float,
    typer.Option(help="Seconds of real time for checking one history.", rich_help_panel=RUN),
]
Html = Annotated[
    Path | None,
    typer.Option(help="Write a report with charts.", rich_help_panel=OUTPUT, metavar="FILE"),
]
