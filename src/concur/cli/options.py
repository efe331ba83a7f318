"""Options that several commands share, and the parsing of their values."""

from typing import TYPE_CHECKING, Annotated, Any

import typer

from concur.errors import BadInput

if TYPE_CHECKING:
    from concur.base import Protocol

WORLD = "Cluster and load"
RUN = "Run"
OUTPUT = "Output"

Network = Annotated[
    str,
    typer.Option(
        help="rack, lan, datacenter, wan-3, wan-5, aws-15, or your own round-trip times: a "
        "table, JSON, a .toml file or a folder of ping output. To use only some regions: "
        "rtt.csv:regions=lima+quito+bogota.",
        rich_help_panel=WORLD,
        metavar="NAME|FILE",
    ),
]
OneWay = Annotated[
    bool,
    typer.Option(
        "--one-way",
        help="The network's table holds one-way delays, not round trips. Short for "
        "FILE:one_way=true.",
        rich_help_panel=WORLD,
    ),
]
Workload = Annotated[
    str | None,
    typer.Option(
        help="ycsb-a to ycsb-f, twitter-read-heavy, -mixed, -write-heavy, -counters or -hot, zipf, "
        "uniform, hot-key, mixed, counter, lock, queue, register, or a .toml file; parameters as "
        "in ycsb-b:rate_total=200. Or a YCSB property file, or a trace: a table with columns such "
        "as time_s,client,region,f,key,value_bytes, or JSON lines, as in ops.csv:speed=2. "
        "Default: ycsb-a to compare, mixed to simulate, or what fits "
        "--machine.",
        rich_help_panel=WORLD,
        metavar="NAME|FILE",
    ),
]
Faults = Annotated[
    str,
    typer.Option(
        help="none, all (a random schedule from the seed), steered, reactive, kind=count,... "
        "such as leader-crash,partition=2 or region-down:tokyo, or a .json schedule. "
        "A kind that a protocol does not support is rejected; a comparison omits "
        "it with a note.",
        rich_help_panel=WORLD,
        metavar="FAULTS",
    ),
]
Replicas = Annotated[int, typer.Option(help="Number of replicas.", rich_help_panel=WORLD)]
Spares = Annotated[
    int | None,
    typer.Option(
        help="Extra replicas that a membership change can add. Default: 2 if the faults include "
        "such a change.",
        rich_help_panel=WORLD,
    ),
]
Machine = Annotated[
    str | None,
    typer.Option(
        help="The state machine: kv, register, counter, lock, queue or package.module:Class. "
        "Default: the one that the workload is for.",
        rich_help_panel=WORLD,
        metavar="NAME",
    ),
]
CostsFile = Annotated[
    str | None,
    typer.Option(
        "--costs",
        help="CPU and disk costs that concur calibrate measured. Default: "
        "those of a fast native server.",
        rich_help_panel=WORLD,
        metavar="FILE",
    ),
]
Seed = Annotated[int | None, typer.Option(help="The random seed. Default: 0.", rich_help_panel=RUN)]
Seeds = Annotated[
    str | None,
    typer.Option(help="A range of seeds, from A to B-1.", rich_help_panel=RUN, metavar="A:B"),
]
Settings = Annotated[
    list[str] | None,
    typer.Option(
        "--param", "--set", "-p",
        help="A parameter of the protocol, as in batch_max=16; repeatable. In concur compare it "
        "applies to every protocol that has it; PROTOCOL.NAME=VALUE, as in raft.batch_max=16, "
        "applies to one.",
        rich_help_panel=WORLD,
        metavar="NAME=VALUE",
    ),
]  # fmt: skip
Backend = Annotated[
    str,
    typer.Option(
        help="What runs the simulations: local processes, or a Dask or Ray cluster.",
        rich_help_panel=RUN,
        metavar="local|dask|ray",
    ),
]
Address = Annotated[
    str | None,
    typer.Option(
        help="The Dask scheduler or Ray head to use; it must be one that you trust. Default: "
        "start a cluster of --jobs workers on this machine.",
        rich_help_panel=RUN,
        metavar="HOST:PORT",
    ),
]
Json = Annotated[
    bool,
    typer.Option("--json", help="Print one JSON object, and nothing else.", rich_help_panel=OUTPUT),
]


def seeds_of(seed: int | None, seeds: str | None) -> range:
    """Return the seeds that `--seed` or `--seeds` selects. Raises BadInput."""
    if seed is not None and not 0 <= seed < 2**63:
        raise BadInput(f"--seed {seed}: expected a whole number from 0 to {2**63 - 1}")
    if seeds is None:
        return range(seed or 0, (seed or 0) + 1)
    if seed is not None:
        raise BadInput(f"--seed {seed} and --seeds {seeds}: expected one of them")
    first, colon, last = seeds.partition(":")
    numbers = [text for text in (first, last) if text.isascii() and text.isdigit()]
    if not colon or len(numbers) < 2 or int(first) >= int(last) or len(last) > 18:
        raise BadInput(f"--seeds {seeds!r}: expected A:B with A below B, such as 0:10")
    return range(int(first), int(last))


def with_settings(protocols: "list[Protocol]", settings: list[str] | None) -> None:
    """Apply `--param` settings to `protocols`. Raises BadInput.

    `name=value` applies to every protocol that has the parameter, and `protocol.name=value` to one.
    """
    from concur.base import parse_parameter

    for text in settings or ():
        left = text.partition("=")[0]
        label, dot, rest = text.partition(".") if "." in left else ("", "", text)
        targets = [p for p in protocols if not dot or p.label == label]
        if not targets:
            names = ", ".join(p.label for p in protocols)
            raise BadInput(f"parameter {text!r}: no protocol {label!r} here, expected {names}")
        outer = rest.partition("=")[0].partition("__")[0]
        declaring = [p for p in targets if outer in type(p).parameters]
        for protocol in declaring or targets[:1]:
            name, value = parse_parameter(type(protocol), rest)
            protocol.set_params(**{name: value})


def plain_parameters(protocol: "Protocol") -> dict[str, Any]:
    """Return each parameter's default, accepted values and description, for JSON output."""
    return {
        name: {
            "default": getattr(declared.default, "label", declared.default),  # a nested protocol
            "expected": declared.describe(),
            "doc": declared.doc,
        }
        for name, declared in type(protocol).parameters.items()
    }
