"""Liveness checks: bounded response of protocols (`responds`), and temporal claims (`live`)."""

from concur.verify.liveness.fair import (
    AlwaysEventually,
    Eventually,
    EventuallyStable,
    LeadsTo,
    Liveness,
    WeaklyFair,
    live,
    weakly_fair,
)
from concur.verify.liveness.response import Response, responds

__all__ = [
    "AlwaysEventually",
    "Eventually",
    "EventuallyStable",
    "LeadsTo",
    "Liveness",
    "Response",
    "WeaklyFair",
    "live",
    "responds",
    "weakly_fair",
]
