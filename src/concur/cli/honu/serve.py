"""`concur honu serve`: one replicating site."""

import logging
import time
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from concur._internal.loggers import log_to_stderr
from concur.cli.options import OUTPUT
from concur.errors import BadInput

EXAMPLES = """Examples:

concur honu serve paris --name paris --listen 127.0.0.1:7201

concur honu serve tokyo --name tokyo --listen 127.0.0.1:7202 --peer 127.0.0.1:7201

concur honu serve laptop --peer 127.0.0.1:7201

concur honu serve data --listen 0.0.0.0:7201 --advertise lima.example.com:7201 --peer \
paris.example.com:7201 --tls lima.pem lima.key ca.pem"""

STORE = "Database"
REPLICATION = "Replication"


def _option(text: str, metavar: str, *names: str, panel: str = REPLICATION) -> Any:
    return typer.Option(*names, help=text, metavar=metavar, rich_help_panel=panel)


def serve(
    directory: Annotated[
        Path, typer.Argument(help="The database's directory. A missing one is created.")
    ],
    listen: Annotated[
        str | None,
        _option("Where to accept peers. Port 0 picks one. Without it, only dial.", "HOST:PORT"),
    ] = None,
    peer: Annotated[
        list[str] | None,
        _option("Another site; repeatable. One is enough to learn all.", "HOST:PORT"),
    ] = None,
    advertise: Annotated[
        str | None, _option("Where peers reach this site. Default: --listen.", "HOST:PORT")
    ] = None,
    cluster: Annotated[
        str | None, _option("Only sites with the same cluster name connect.", "NAME")
    ] = None,
    tls: Annotated[
        tuple[Path, Path, Path] | None, _option("PEM files for mutual TLS.", "CERT KEY CA")
    ] = None,
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure",
            help="Allow addresses beyond loopback without --tls.",
            rich_help_panel=REPLICATION,
        ),
    ] = False,
    interval: Annotated[
        float | None, _option("The pause between exchanges. Default: 0.125.", "SECONDS")
    ] = None,
    strategy: Annotated[
        str | None,
        _option("thompson (the default), uniform, epsilon-greedy, annealing or ucb.", "NAME"),
    ] = None,
    reward: Annotated[str | None, _option("paper (the default) or priced.", "NAME")] = None,
    name: Annotated[
        str | None,
        _option("The site's name, or its region.", "NAME", "--name", panel=STORE),
    ] = None,
    engine: Annotated[
        str | None, _option("sqlite (the default), lmdb, rocksdb or leveldb.", "NAME", panel=STORE)
    ] = None,
    prefix: Annotated[
        list[str] | None,
        _option("Hold only the keys with this prefix; repeatable.", "TEXT", panel=STORE),
    ] = None,
    siblings: Annotated[
        list[str] | None,
        _option("Keep concurrent values under this prefix; repeatable.", "PREFIX", panel=STORE),
    ] = None,
    clock: Annotated[
        list[str] | None,
        _option(
            "Order concurrent writes under this prefix by time; repeatable.", "PREFIX", panel=STORE
        ),
    ] = None,
    shared: Annotated[
        bool,
        typer.Option(
            "--shared",
            help="Replicate for applications that open the database with shared=True.",
            rich_help_panel=STORE,
        ),
    ] = False,
    reconfigure: Annotated[
        bool,
        typer.Option(
            "--reconfigure",
            help="Replace the stored --name, --cluster or policies, or accept a moved directory.",
            rich_help_panel=STORE,
        ),
    ] = False,
    verbose: Annotated[
        bool,
        typer.Option("--verbose", "-v", help="Log links and members too.", rich_help_panel=OUTPUT),
    ] = False,
) -> None:
    """Replicate a database until Ctrl-C or SIGTERM."""
    from concur import honu
    from concur.honu.sharing.channel import request_folder

    if listen is None and not peer:
        raise BadInput("expected --listen, --peer or both")
    if both := {*(siblings or ())} & {*(clock or ())}:
        raise BadInput(f"prefix {min(both)!r}: expected either --siblings or --clock")
    conflicts = dict.fromkeys(siblings or (), "siblings") | dict.fromkeys(clock or (), "clock")
    log_to_stderr()
    logging.getLogger("concur.honu").setLevel(logging.INFO if verbose else logging.WARNING)
    try:
        db = honu.open(
            directory, name=name, engine=engine, reconfigure=reconfigure,
            prefixes=[*prefix] if prefix else None,
            conflicts=conflicts or None, shared=shared,
            listen=listen, peers=peer, advertise=advertise, cluster=cluster, tls=tls,
            insecure=insecure, interval_s=interval, strategy=strategy, reward=reward,
        )  # fmt: skip
    except (BadInput, honu.StorageError) as error:
        raise BadInput(str(error).replace("reconfigure=True", "--reconfigure")) from None
    with db, suppress(KeyboardInterrupt, SystemExit):
        request_folder(Path(db.status().path))  # for commands in other containers
        doing = f"listening at {db.address}" if listen else f"dialling {', '.join(peer or ())}"
        print(f"replica {db.replica} is {doing}", flush=True)
        while True:
            time.sleep(1)
