"""Find the admin endpoints of running nodes and send requests to them."""

import codecs
import http.client
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from concur._internal.inputs import ANSWER_BYTES_MAX, parse_json, read_secret
from concur._internal.paths import exists, is_file
from concur._platform.net.addresses import join_address, split_address
from concur._platform.net.http_client import HttpClient, basic
from concur._platform.system.paths import expand
from concur.cli.declarations import Options, argument
from concur.cli.options import (
    NODE,
    NODES,
)
from concur.errors import BadInput, ConcurError

if TYPE_CHECKING:
    from concur.serve.config import NodeConfig

ANSWER_S_MAX = 5.0
ACTION_S_MAX = 120.0
"""Timeout of admin actions. A leadership transfer may take the operator's whole deadline, and a
snapshot may wait for a slow disk.
"""
TOKEN_BYTES_MAX = 4096


class Nodes(Options):
    """The running nodes that a command addresses."""

    addresses: list[str] | None = argument(
        "Admin endpoints, such as 127.0.0.1:8001 or https://db1:8001.", "ADDRESS", default=None
    )
    directory: Path | None = NODES.option(
        "Read addresses and tokens from the directory of concur up or of one node, "
        "or from a node's configuration file.",
        "DIR",
        flag="--dir",
    )
    token_file: Path | None = NODES.option(
        "The nodes' admin token: their token_file, or admin-token in their directory."
    )
    authority: Path | None = NODES.option(
        "For https, the authority that signed the nodes' certificates; host names are then "
        "not checked. Default: the system's authorities."
    )
    node: str | None = NODE
    user: str | None = NODES.option("A user of the node file, in place of the token.", "NAME")
    password_file: Path | None = NODES.option("The password of --user.")
    certificate: Path | None = NODES.option("A user's certificate, in place of the token.")
    key: Path | None = NODES.option("The key of --certificate.")

    def find(self) -> "list[Endpoint]":
        """Return their endpoints. Raises BadInput."""
        user = self._user()
        if user and self.token_file:
            raise BadInput("--token-file: expected either a token or a user")
        found = find_endpoints(
            self.addresses, self.directory, self.token_file, self.authority, self.node, bool(user)
        )
        if self.certificate and not all(each.https and each.authority for each in found):
            raise BadInput("--certificate: expected an https:// address, and --authority")
        return [replace(endpoint, **user) for endpoint in found]

    def _user(self) -> dict[str, Any]:
        """Return the fields of an `Endpoint` that identify a user, if the options name one."""

        if bool(self.user) != bool(self.password_file):
            raise BadInput("expected --user and --password-file together")
        if bool(self.certificate) != bool(self.key):
            raise BadInput("expected --certificate and --key together")
        fields: dict[str, Any] = {}
        if self.user and self.password_file:
            fields["login"] = basic(self.user, read_secret(expand(self.password_file)))
        if self.certificate:
            fields["certificate"] = self.certificate, self.key
        return fields


class Unreachable(ConcurError):
    """The endpoint did not reply, or is not a Concur node. The message has the address and
    cause.
    """


class Unanswered(Unreachable):
    """The request was sent but got no reply, so it may have taken effect."""


class Unverified(Unreachable):
    """The endpoint answers, but its certificate has expired or is not trusted."""


class Endpoint(msgspec.Struct, frozen=True):
    """The admin endpoint of one node. `node` is "" if the node's name is not known yet."""

    host: str
    port: int
    node: str = ""
    token: str = ""
    https: bool = False
    authority: Path | None = None
    login: str = ""
    """A user's `Authorization` header."""
    certificate: tuple[Path, Path] | None = None
    """A user's certificate and key."""

    def require_credential(self) -> None:
        """Raise BadInput if a request would have neither a token nor a user."""
        if not (self.token or self.login or self.certificate):
            raise BadInput(
                f"{self.address}: no token, expected --token-file FILE or --dir DIR, or --user"
            )

    def unauthorized(self) -> BadInput:
        """Return the error for the status 401, which names the credential that was sent."""
        why = "wrong or missing token, expected --token-file, or --user and its password"
        if self.login:
            why = "wrong --user or --password-file, expected those of a user in [users]"
        elif self.certificate:
            why = "--certificate is not accepted, expected one that names one user in [users]"
        return BadInput(f"{self.address}: {why}")

    @property
    def address(self) -> str:

        return join_address(self.host, self.port)

    def request(
        self, method: str, target: str, timeout_s: float = ANSWER_S_MAX
    ) -> tuple[int, dict[str, Any]]:
        """Send a request, and return the HTTP status and the JSON body.

        Raises Unreachable, or BadInput if the authority file is invalid.
        """
        with self.open(method, target, timeout_s) as response:
            return response.status, self.read_json(response)

    @contextmanager
    def open(
        self, method: str, target: str, timeout_s: float
    ) -> Iterator[http.client.HTTPResponse]:
        """Send a request, and yield the response with its body unread. Raises as `request` does."""
        from concur._platform.net.tls import client_context, verifying_context

        context = None
        if self.https:
            context = verifying_context(self.authority, "--authority")
            if self.certificate and self.authority:
                context = client_context(*self.certificate, self.authority)
        credential = f"Bearer {self.token}" if self.token else self.login
        client = HttpClient(self.host, self.port, timeout_s, context, credential)
        failure = Unreachable
        try:
            with client.send(method, target) as connection:
                failure = Unanswered
                yield connection.getresponse()
        except http.client.RemoteDisconnected:
            # A Redis port does this, and so does a TLS port that receives plain HTTP.
            problem = "closed the connection without a reply, expected an admin endpoint"
            if not self.https:
                problem += "; if it uses TLS, begin the address with https://"
            raise failure(f"{self.address}: {problem}") from None
        except (OSError, http.client.HTTPException) as error:
            if problem := getattr(error, "verify_message", ""):
                raise Unverified(
                    f"{self.address}: it answers, but certificate verify failed: {problem}; check "
                    "--authority, or renew the node's certificate, which needs no restart"
                ) from None
            reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
            raise failure(f"{self.address}: {reason}") from None

    def read_json(self, response: http.client.HTTPResponse) -> dict[str, Any]:
        """Return the body of `response`. Raises Unreachable if it is not a JSON object."""
        body = response.read(ANSWER_BYTES_MAX)
        try:
            value: dict[str, Any] = parse_json(body, self.address, dict[str, Any])
            return value
        except BadInput:
            if response.length and len(body) < ANSWER_BYTES_MAX:
                raise Unanswered(f"{self.address}: its reply was cut short") from None
            raise Unreachable(f"{self.address}: not a Concur admin endpoint") from None


def find_endpoints(
    addresses: list[str] | None,
    directory: Path | None,
    token_file: Path | None,
    authority: Path | None,
    node: str | None = None,
    has_user: bool = False,
) -> list[Endpoint]:
    """Return the endpoints that the command-line arguments select. Raises BadInput."""

    if bool(addresses) == (directory is not None):
        raise BadInput("expected either the ADDRESS of an admin endpoint or --dir DIR")
    token = "" if token_file is None else read_token(expand(token_file))
    if directory is not None:
        from concur.serve.config import read_chosen

        configs = read_chosen(_configurations(expand(directory)), node)
        return [
            _from_config(
                config, directory, "" if has_user else token or _token_of(config), authority
            )
            for config in configs
        ]
    if node is not None:
        raise BadInput(f"--node {node}: expected --dir, not an ADDRESS")
    return [_from_address(address, token, authority) for address in addresses or ()]


def read_token(path: Path) -> str:
    try:
        with path.open("rb") as file:
            lines = file.read(TOKEN_BYTES_MAX).split(b"\n", 1)
        token = lines[0].removeprefix(codecs.BOM_UTF8).strip().decode("ascii")
    except (OSError, UnicodeDecodeError) as error:
        reason = getattr(error, "strerror", None) or "not ASCII"
        raise BadInput(f"token file {path}: {reason}, expected a token on line 1") from None
    if not token:
        raise BadInput(f"token file {path}: empty, expected a token on line 1")
    return token


def _from_address(text: str, token: str, authority: Path | None) -> Endpoint:

    if ":" not in text and os.path.isdir(text):
        raise BadInput(f"address {text!r}: a directory, expected host:port; put --dir before it")
    scheme, mark, rest = text.partition("://")
    if not mark:
        scheme = "http"
        rest = text
    if scheme not in ("http", "https"):
        raise BadInput(f"address {text!r}, expected host:port, or http:// or https://host:port")
    host, port = split_address(rest.rstrip("/"))
    return Endpoint(host, port, "", token, scheme == "https", authority)


def _configurations(directory: Path) -> list[Path]:
    from concur.serve.members.book import removed_in

    if is_file(directory):
        return [directory]
    if is_file(directory / "node.toml"):
        return [directory / "node.toml"]
    found = sorted(directory.glob("*/node.toml"), key=lambda p: (len(p.parent.name), p.parent.name))
    if not found:
        problem = "no node.toml there" if exists(directory) else "no such file or directory"
        raise BadInput(f"--dir {directory}: {problem}, expected a folder of concur up")
    gone = removed_in(directory.glob("*/storage"))
    return [path for path in found if path.parent.name not in gone] or found


def _token_of(config: "NodeConfig") -> str:
    if config.security.token_file:
        return config.secret(config.security.token_file)
    path = config.path(config.directory) / "admin-token"
    return read_token(path) if is_file(path) else ""


def _from_config(config: "NodeConfig", path: Path, token: str, authority: Path | None) -> Endpoint:

    if not config.listen.admin:
        raise BadInput(f"{path}: listen.admin is not set, so {config.node} has no admin endpoint")
    host, port = split_address(config.listen.admin, f"{path}: listen.admin")
    if not port:
        raise BadInput(f"{path}: listen.admin has port 0; use the address in the node's log")
    security = config.security
    if authority is None and security.authority:
        authority = config.path(security.authority)
    return Endpoint(host, port, config.node, token, bool(security.certificate), authority)
