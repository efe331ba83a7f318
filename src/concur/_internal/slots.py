"""Numbered `__slots__` that store the fields of all node classes.

Python reads a slot faster than an entry of the instance dictionary, and method lookups can skip
that dictionary while it is small. However, classes that declare their own `__slots__` cannot be
combined by multiple inheritance, as protocol parts are. All nodes therefore share one set of
numbered slots, and each class binds its field names to them.
"""

from typing import Any


class Slotted:
    __slots__ = tuple(f"_{number}" for number in range(80))


SLOTS: tuple[Any, ...] = tuple(getattr(Slotted, name) for name in Slotted.__slots__)
"""The slot descriptors. A class can bind them under any attribute name."""
