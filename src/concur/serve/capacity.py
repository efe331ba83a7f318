"""Tell peers and clients how much more this node can store."""

from concur.serve.service import Service


class Capacity(Service):
    """One group's room on this node."""

    route = "/room"
    lacks_memory = False

    def report(self, resource: str, size: int) -> None:
        """Note that `resource` has room for `size` more bytes of commands."""
