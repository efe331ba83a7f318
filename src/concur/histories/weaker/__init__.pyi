from concur.histories.weaker.catalogue import (
    CONSISTENCIES as CONSISTENCIES, Consistency as Consistency, implies as implies, parse as parse,
)  # fmt: skip
from concur.histories.weaker.checker import check_consistency as check_consistency
from concur.histories.weaker.spectrum import (
    Placement as Placement, Spectrum as Spectrum, spectrum as spectrum,
)  # fmt: skip
