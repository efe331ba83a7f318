"""Room for the fields of nodes.

Python reads a slot quicker than an entry of an object's dictionary, and while that dictionary is
small it need not look there for every method either. But classes that have `__slots__` of their own
cannot be combined, as the parts of a protocol are. So all nodes have the same slots, numbered, and
each class gives them the names of its fields.
"""

from typing import Any


class Slotted:
    __slots__ = tuple(f"_{number}" for number in range(80))


SLOTS: tuple[Any, ...] = tuple(getattr(Slotted, name) for name in Slotted.__slots__)
"""Their descriptors, which work under any name."""
