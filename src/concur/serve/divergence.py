"""Compare the replicas' states, and act on a difference."""

from concur.serve.service import Service


class Divergence(Service):
    """One group's comparison of digests."""

    route = "/digest"

    def observe(self, id: str, effect: object) -> None:
        """Handle a decision or an observation of the node `id`, once it is visible."""
