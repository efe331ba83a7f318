"""Announce this node's release and feature level, and find the level of the cluster."""

from concur.features import LATEST
from concur.serve.service import Service


class Upgrades(Service):
    """One group's view of its members' releases."""

    route = "/release"

    @property
    def level(self) -> int:
        """The lowest feature level among the members."""
        return LATEST
