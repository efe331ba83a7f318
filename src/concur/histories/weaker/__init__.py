"""Check a history against consistency models that are weaker than linearizability.

`check_consistency` checks one model, and `spectrum` checks them all. docs/guides/consistency.md
defines the models, with examples.
"""

from concur.histories.weaker.catalogue import CONSISTENCIES, Consistency, implies, parse
from concur.histories.weaker.checker import check_consistency
from concur.histories.weaker.spectrum import Placement, Spectrum, spectrum

__all__ = [
    "CONSISTENCIES",
    "Consistency",
    "Placement",
    "Spectrum",
    "check_consistency",
    "implies",
    "parse",
    "spectrum",
]
