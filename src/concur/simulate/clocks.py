"""Model the residual error of a synchronised wall clock in the absence of faults.

A protocol such as NTP or PTP leaves two errors: a constant offset, because it cannot detect
asymmetric path delays, and a sawtooth, because the clock drifts between corrections.
`Network.clock_skew_ns` bounds the resulting difference between any two clocks. Injected skew, drift
and jumps are added on top.
"""

from concur._internal.rng import Stream

CORRECTED_EVERY_NS = 1_000_000_000
"""The interval between corrections, as in PTP by default. Each host has its own phase."""


class ClockError:
    """The error of one host's wall clock, as a function of the true time."""

    __slots__ = ("base_ns", "phase_ns", "swing_ns")

    def __init__(self, seed: int, host: str, skew_ns: int) -> None:
        draws = Stream(seed, "clock", host)
        quarter = skew_ns // 4
        self.base_ns = draws.between(-quarter, quarter)
        self.swing_ns = draws.between(-quarter, quarter)
        self.phase_ns = draws.below(CORRECTED_EVERY_NS)

    def error_ns(self, time_ns: int) -> int:
        since = (time_ns + self.phase_ns) % CORRECTED_EVERY_NS
        return self.base_ns + self.swing_ns * (2 * since - CORRECTED_EVERY_NS) // CORRECTED_EVERY_NS
