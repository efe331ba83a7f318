"""Discover a cluster's protocol, state machine and node addresses on behalf of a client.

The source is the admin address of any node, a node's configuration file, or the directory of
`concur up --dir`.
"""

import re
import urllib.request
from pathlib import Path
from typing import Any

import msgspec

from concur._internal.inputs import parse_json
from concur.base import Protocol
from concur.errors import BadInput
from concur.protocols import as_protocol
from concur.serve.config import NodeConfig, read
from concur.serve.net.tls import client_context, verifying_context
from concur.serve.system.paths import expand

TlsFiles = tuple[str | Path, str | Path, str | Path]

STATUS_BYTES_MAX = 1 << 20
STATUS_S_MAX = 10.0
EXPECTED = (
    "expected the admin address of a node, such as http://127.0.0.1:8001, its configuration, or "
    "the directory of concur up --dir"
)


class Description(msgspec.Struct, frozen=True):
    """What a client needs in order to connect to a cluster. Every node serves it at /status."""

    cluster: str
    protocol: str
    machine: str
    nodes: dict[str, str]
    parameters: dict[str, Any] = {}
    group: str = ""

    def make_protocol(self, known: Protocol | type[Protocol] | str | None) -> Protocol:
        """Return `known` if given, or else the built-in protocol that the description names.

        A module name received from the network is never imported.
        """
        if known is not None:
            return as_protocol(known)
        if ":" in self.protocol:
            raise BadInput(
                f"the cluster runs {self.protocol}: pass that protocol, configured, as protocol="
            )
        config = NodeConfig(
            cluster=self.cluster, node="", protocol=self.protocol, nodes=self.nodes, directory="",
            machine=self.machine, parameters=self.parameters,
        )  # fmt: skip
        return config.make_protocol()


def describe(
    where: "str | Path", tls: TlsFiles | None = None, token: str | None = None
) -> Description:
    """Return the description of the cluster at `where`. Raises BadInput.

    `where` is a node's admin address (http://host:port or https://...), its configuration file, or
    the directory of `concur up --dir`. For a protected address, `token` is the content of the
    node's `token_file`, and the last item of `tls` is the authority that signed its certificate.
    """
    if not isinstance(where, str | Path):
        raise BadInput(f"{where!r}: {EXPECTED}")
    if not isinstance(token, str | None):
        raise BadInput(f"token of type {type(token).__name__}: expected str")
    if tls is not None and (not isinstance(tls, tuple | list) or len(tls) != 3):
        raise BadInput(f"tls={tls!r}, expected the paths (certificate, key, authority)")
    text = str(where)
    if isinstance(where, str) and re.fullmatch(r"[^/]+:[0-9]+", where) and not Path(where).exists():
        text = f"http://{where}"
    if text.startswith(("http://", "https://")):
        request = urllib.request.Request(f"{text.rstrip('/')}/status")
        if token:  # do not forward the token if the server redirects
            request.add_unredirected_header("Authorization", f"Bearer {token.strip()}")
        context = None
        if text.startswith("https://"):
            context = client_context(*tls) if tls else verifying_context(None)
        try:
            with urllib.request.urlopen(request, timeout=STATUS_S_MAX, context=context) as response:
                return decode_status(response.read(STATUS_BYTES_MAX), text)
        except (OSError, ValueError) as error:  # ValueError: the token is not a valid header
            reason = getattr(error, "reason", error)
            raise BadInput(f"{text}: {reason}, expected the admin address of a node") from None
    path = expand(where)
    files = (path, path / "node.toml", path / "r1" / "node.toml")
    found = next((file for file in files if text and file.is_file()), None)
    if found is None:
        raise BadInput(f"{text!r}: {EXPECTED}")
    config = read(found)
    return Description(
        config.cluster, config.protocol, config.machine, config.nodes, config.parameters
    )


def decode_status(data: bytes, where: str) -> Description:
    description: Description = parse_json(data, where, Description, expected="the status of a node")
    return description
