"""`concur serve`: one node of a real cluster."""

from pathlib import Path

import typer

from concur._internal.extras import failed_extra
from concur._internal.loggers import log_as_json
from concur.cli.declarations import OUTPUT, option, switch
from concur.cli.options import NODE
from concur.errors import BadInput

COMMON = ("config", "name")
EXAMPLES = """Examples:

concur serve --config db1.toml --bootstrap      # the first start

concur serve --config node.toml --node db2 --log-format json      # one file for all nodes

concur serve --config db4.toml --join db1:7101      # a new node of a running cluster

concur serve --config db1.toml --accept-rollback      # after restoring volume snapshots

concur serve --config r1.toml --init      # only once; need not wait for all nodes

concur serve --config r1.toml --init --group audit      # once, when that group is added"""


def _set_log_format(name: str) -> None:
    if name == "json":
        log_as_json()
    elif name != "text":
        raise BadInput(f"--log-format {name}: expected text or json")


def serve(
    config: Path = option(
        "The node's configuration file, in TOML. concur up --dir writes examples.", default=...
    ),
    name: str | None = NODE,
    bootstrap: bool = switch(
        "With empty storage, wait for the listed nodes: found the cluster if all are "
        "empty, and otherwise recover from them. If it stays set, a cluster that loses all its "
        "storage starts again empty.",
        envvar="CONCUR_BOOTSTRAP",
    ),
    join: list[str] | None = option(
        "With empty storage, join the cluster that has a node at this peer address, and "
        "never found one. May be repeated. Safe on every start.",
        "ADDRESS",
    ),
    init: bool = switch(
        "Create this node's storage, for a new cluster. Without this option, missing "
        "storage counts as lost and the node recovers from its peers."
    ),
    group: str | None = option(
        "With --init: create only this group's storage, in an existing cluster."
    ),
    accept_rollback: bool = switch(
        "Accept storage that was rolled back, copied or deleted, once every node has answered: "
        "refill it from an intact majority, or else continue from the most advanced copy and lose "
        "later writes. It does nothing on healthy storage.",
        envvar="CONCUR_ACCEPT_ROLLBACK",
    ),
    insecure: bool = switch(
        "Accept other machines without certificates or passwords, on a network that is "
        "protected otherwise. The same as insecure = true in the file."
    ),
    while_stdin: bool = switch(
        "Also stop when standard input closes, as when the parent process dies."
    ),
    listen_peers: str | None = option("Overrides listen.peers, for concur up.", hidden=True),
    verbose: bool = OUTPUT.switch("Log in more detail.", flag="--verbose -v"),
    log_format: str = OUTPUT.option(
        "text, or json for one object per line.",
        "FORMAT",
        default="text",
        envvar="CONCUR_LOG_FORMAT",
        callback=_set_log_format,
        is_eager=True,
    ),
) -> None:
    """Run one node of a real cluster, until Ctrl-C or SIGTERM."""
    try:
        from msgspec.structs import replace

        from concur.serve.config import read_own
        from concur.serve.system.process import run

        if group is not None and not init:
            raise BadInput(f"--group {group}: expected --init as well, to create its storage")
        node = read_own(config, name, join=tuple(join or ()))
        node = replace(node, bootstrap=bootstrap or node.bootstrap)
        if init and group is None and (node.bootstrap or node.join):
            raise BadInput("--init: bootstrap and join create the storage themselves; omit --init")
        if listen_peers:
            node = replace(node, listen=replace(node.listen, peers=listen_peers))
        if insecure:
            node = replace(node, security=replace(node.security, insecure=True))
        status = run(
            node, initialise=init, group=group, verbose=verbose, while_stdin=while_stdin,
            accept_rollback=accept_rollback,
        )  # fmt: skip
    except ImportError as error:
        raise BadInput(failed_extra(error, "serve")) from None
    raise typer.Exit(status)
