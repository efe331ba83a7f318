"""Tell the peers when this node's disk is full, so that every node refuses growth."""

from concur.serve.service import Service


class Fullness(Service):
    """The free space of one group's nodes."""

    route = "/space"

    def refusal(self) -> str:
        """Return why commands that add data must not be proposed now, or ""."""
        return ""
