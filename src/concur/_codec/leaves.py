"""The types that are stored whole, and the error for a value that cannot be stored or read."""

from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

SCALARS = frozenset({type(None), bool, int, float, str, bytes})

PARSERS: dict[type, Callable[[str], Any]] = {
    Decimal: Decimal,
    UUID: UUID,
    date: date.fromisoformat,
    datetime: datetime.fromisoformat,
}
"""Immutable types that are encoded as their `str`, and the functions that parse it."""

LEAVES = SCALARS.union(PARSERS)

STORABLE = (
    "None, bool, int, float, str, bytes, Decimal, UUID, date, datetime, tuple, list, dict, set, "
    "an enum or a dataclass, or a class of msgspec, attrs or pydantic"
)


class Unfit(TypeError):
    """A value cannot be stored, or does not fit its annotation. `path` leads to the value."""

    path = ""

    def inside(self, step: str) -> "Unfit":
        """Prepend `step`, such as ".balances" or "['ann']", to the path, and return this error."""
        self.path = (step + self.path)[:200]
        return self

    def __str__(self) -> str:
        return f"{self.path}: {self.args[0]}" if self.path else str(self.args[0])
