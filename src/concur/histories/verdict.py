"""`Verdict`: the result of a consistency check."""

from typing import Literal

import msgspec

Valid = bool | Literal["unknown"]


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a consistency check.

    Attributes
    ----------
    valid : True, False or "unknown"
        Compare it explicitly (`valid is True`): the string "unknown" is truthy.
    reason : str
        A one-line summary.
    algorithm : str
        The algorithms that decided, joined by "+".
    operations : int
        The number of operations in the history.
    steps : int
        The number of search steps, which is the same on every computer.
    seconds : float
        The wall time of the check.
    anomaly : tuple of str
        Lines that describe the violation, if any.
    core : tuple of int
        The numbers of operations that contradict each other regardless of all other outcomes. Empty
        if the algorithm does not identify them.
    certificate : tuple of int or None
        A linearization as operation numbers, if one was requested or a witness was accepted.
    consistency : str
        The consistency model that was checked.
    """

    valid: Valid
    reason: str
    algorithm: str
    operations: int
    steps: int
    seconds: float
    anomaly: tuple[str, ...] = ()
    core: tuple[int, ...] = ()
    certificate: tuple[int, ...] | None = None
    consistency: str = "linearizable"

    @property
    def headline(self) -> str:
        """The validity and the reason, in one line."""
        names = {True: "valid", False: "INVALID", "unknown": "unknown"}
        return f"{names[self.valid]}: {self.reason}"

    def details(self) -> tuple[str, ...]:
        """Return the lines to print after the headline."""
        return self.anomaly

    def __str__(self) -> str:
        return "\n".join((self.headline, *self.details()))
