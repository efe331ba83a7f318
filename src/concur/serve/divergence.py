"""Compare the replicas' states, and act on a difference."""

from concur.serve.service import Service


class Divergence(Service):
    """One group's comparison of digests."""

    route = "/digest"
