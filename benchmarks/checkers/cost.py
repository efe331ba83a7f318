"""The result of timing a checker."""

from typing import NamedTuple


class Cost(NamedTuple):
    """A checker's answer, the seconds that it took, and the peak memory of its process."""

    answer: str
    seconds: float
    peak_bytes: int
