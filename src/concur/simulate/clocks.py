"""What a synchronised clock is wrong by, while nothing is wrong with it.

A protocol such as NTP or PTP leaves two errors. One stays: the ways there and back take different
times, and it cannot tell. The other is a sawtooth: between two corrections the clock runs a little
fast or slow. `Network.clock_skew_ns` bounds by how much two clocks differ then. Faults come on top:
a clock that is wrong, drifts or jumps.
"""

from concur._internal.rng import Stream

CORRECTED_EVERY_NS = 1_000_000_000
"""Between two corrections, as PTP does by default; each host has its own moment."""


class Synchronised:
    """The error of one host's wall clock, a function of the true time."""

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
