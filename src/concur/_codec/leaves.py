"""The types that are stored whole, and the error for a value that cannot be stored or read."""

from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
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
    "frozenset, an enum or a dataclass, or a class of msgspec, attrs or pydantic"
)


def is_textual(cls: Any) -> bool:
    """Return whether instances of `cls` are stored as a `str`, which their annotation parses."""
    package = getattr(cls, "__module__", "").partition(".")[0]
    is_url = package.startswith("pydantic") and hasattr(cls, "unicode_string")
    return is_url or package in ("pathlib", "ipaddress") or cls in (time, timedelta)


def with_standard_zone(value: datetime) -> datetime:
    """Replace the fixed offset of a time that pydantic has parsed with a `datetime.timezone`."""
    if type(value.tzinfo).__module__.startswith("pydantic_core"):
        return value.replace(tzinfo=timezone(value.utcoffset() or timedelta()))
    return value


class Unfit(TypeError):
    """A value cannot be stored, or does not fit its annotation. `path` leads to the value."""

    path = ""

    def inside(self, step: str) -> "Unfit":
        """Prepend `step`, such as ".balances" or "['ann']", to the path, and return this error."""
        self.path = (step + self.path)[:200]
        return self

    def __str__(self) -> str:
        return f"{self.path}: {self.args[0]}" if self.path else str(self.args[0])
