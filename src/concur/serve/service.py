"""The base class of the parts of a server that talk to its peers beside the protocol."""

from collections.abc import Iterable
from typing import Any, ClassVar

from concur.serve.interfaces import Core
from concur.serve.ops.findings import Finding


class Service:
    """One side channel of a replica group. The server calls its methods, in the order below."""

    route: ClassVar[str]
    """Appended to the group's name on this service's frames. It begins with a slash.

    A release that does not know the route drops those frames, and keeps the link.
    """

    def __init__(self, server: Core) -> None:
        self.server = server

    def load(self) -> None:
        """Read what the service has stored. The store is open, and no protocol node exists yet."""

    def start(self) -> None:
        """Start working. The protocol nodes exist, and have not handled `Start` yet."""

    def link_up(self, peer: str) -> None:
        """Handle a new link to `peer`, before the protocol uses it. It may be called repeatedly."""

    def receive(self, source: str, data: bytes) -> None:
        """Handle a frame on this service's route. Raises BadInput if it is malformed."""

    def status(self) -> dict[str, Any]:
        """Return this service's keys of `/status`."""
        return {}

    def findings(self) -> Iterable[Finding]:
        """Return what is wrong now. It is called every second and for each request, so is cheap."""
        return ()

    def gauges(self) -> Iterable[tuple[str, str, float]]:
        """Return the name (without `concur_`), help text and value of each of its metrics."""
        return ()

    def stop(self) -> None:
        """Stop working."""
