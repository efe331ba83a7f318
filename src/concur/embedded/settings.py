"""Turn the arguments of `concur.embed` into the configuration of a cluster node."""

import os
from collections.abc import Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import msgspec

from concur._internal.extras import install_extra
from concur._internal.loggers import get_logger
from concur._internal.text import toml_text
from concur.base import Protocol, import_name
from concur.embedded.machine import Embedded
from concur.errors import BadInput
from concur.protocols import as_protocol, split_settings
from concur.serve.config import DERIVED_FIELDS, NodeConfig, check, runs_on_tcp
from concur.serve.lifecycle.preflight import check_etcd
from concur.serve.local import explicit_parameters, free_ports
from concur.serve.members.description import TlsFiles
from concur.serve.storage.disk import Disk, replace

log = get_logger("concur.serve")

SINGLE_NODE = "local"
"""The name of a node that is started without `nodes`."""

DEFAULTS: dict[str, Any] = {"retry_s": 0.25, "snapshot_every": 20_000, "acknowledge_first": True}
"""Parameters for protocols that are given by name. Election timeouts keep the protocol's defaults,
which tolerate a host that the application keeps busy.
"""

CONFIG = "node.toml"
HEADER = "# Written by concur.embed at each start, for the command line. Edits have no effect.\n"


def node_config(
    name: str | None,
    nodes: Mapping[str, str] | None,
    *,
    directory: str | os.PathLike[str],
    protocol: Protocol | type[Protocol] | str,
    join: str | Sequence[str] | None,
    cluster: str,
    listen: str | None,
    admin: str,
    tls: TlsFiles | None,
    insecure: bool,
    etcd: str = "",
) -> NodeConfig:
    """Return the configuration for the arguments of `concur.embed`. Raises BadInput."""
    if not isinstance(directory, str | os.PathLike) or not os.fspath(directory):
        raise BadInput(f"directory={directory!r}, expected the path of this node's own directory")
    ephemeral = nodes is None
    if nodes is None:
        if join is not None:
            raise BadInput("join= needs this node's name and address: embed(name, {name: address})")
        name = SINGLE_NODE if name is None else name
        nodes = {name: f"127.0.0.1:{free_ports(1)[0]}"}
    if not isinstance(nodes, Mapping):
        raise BadInput(f"nodes={nodes!r}, expected a dict such as {{'a': '127.0.0.1:7101'}}")
    if name not in nodes:
        raise BadInput(f"name={name!r}, expected one of the nodes: {', '.join(map(str, nodes))}")
    if tls is not None and (not isinstance(tls, tuple | list) or len(tls) != 3):
        raise BadInput(f"tls={tls!r}, expected the paths (certificate, key, authority)")
    if admin and not (find_spec("h11") and find_spec("prometheus_client")):
        raise BadInput(f"admin= needs the serve extra; run: {install_extra('serve')}")
    files = [os.path.abspath(path) for path in tls] if tls else ["", "", ""]
    chosen = _with_defaults(protocol)
    fields = {
        "cluster": cluster, "node": name, "nodes": dict(nodes), "protocol": import_name(chosen),
        "parameters": explicit_parameters(chosen, ()), "machine": Embedded.name,
        "directory": "storage", "base": os.path.abspath(os.path.expanduser(directory)),
        "bootstrap": join is None, "join": [join] if isinstance(join, str) else join or [],
        "listen": {"peers": listen, "admin": admin, "etcd": etcd}, "ephemeral": ephemeral,
        "security": dict(zip(("certificate", "key", "authority"), files, strict=True))
        | {"insecure": insecure},
    }  # fmt: skip
    try:
        config = msgspec.convert(fields, NodeConfig)
    except msgspec.ValidationError as error:
        problem, _, where = str(error).partition(" - at ")
        raise BadInput(f"embed: {where.rpartition('$.')[2].strip('`')}: {problem}") from None
    check(config, "embed")
    check_protocol(config.make_protocol())
    if etcd:
        check_etcd(chosen, Embedded(), "etcd=")
    return config


def check_protocol(protocol: Protocol) -> None:
    """Raise BadInput unless `protocol` gives the guarantees that locks and transactions need."""
    protocol.require_served(Embedded.name)
    tags = protocol.tags
    if not tags.runs_machine or tags.ordering == "none" or tags.consistency != "linearizable":
        raise BadInput(
            f"protocol {protocol.label}: not a linearizable replicated log, expected one such as "
            "raft, multi-paxos or epaxos"
        )
    if protocol.moves_members:
        raise BadInput("survive: an embedded node reads its own replica, so it must stay a voter")


def _with_defaults(given: Protocol | type[Protocol] | str) -> Protocol:
    protocol = as_protocol(given)
    for role in protocol.for_cluster(()).roles():
        if role.is_end_host and not role.beside:
            raise BadInput(
                f"protocol {protocol.label}: its {role.name} needs a process of its own, but every "
                "embedded node is a replica; use concur serve, or a protocol such as raft"
            )
    runs_on_tcp(protocol.for_cluster(split_settings(given)[1] if isinstance(given, str) else ()))
    if isinstance(given, Protocol):
        return protocol
    known, explicit = type(protocol).parameters, explicit_parameters(protocol, ())
    return protocol.set_params(**{k: v for k, v in DEFAULTS.items() if k in known} | explicit)


def save_config(config: NodeConfig) -> None:
    """Write `config` into the node's directory, unless a file of the user's has that name."""
    path = Path(config.base) / CONFIG
    plain = {k: v for k, v in msgspec.to_builtins(config).items() if k not in DERIVED_FIELDS}
    plain["listen"] = {k: v for k, v in plain["listen"].items() if v}
    try:
        text = HEADER + toml_text({k: v for k, v in plain.items() if v not in (None, {})})
        before = path.read_text(errors="replace") if path.exists() else HEADER
        if before.startswith(HEADER) and before != text:
            replace(Disk(path.parent), CONFIG, text.encode())
    except (OSError, BadInput) as error:
        log.warning("cannot write %s: %s", path, getattr(error, "strerror", error))
