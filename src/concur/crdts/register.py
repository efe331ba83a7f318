"""A register in which the last writer wins."""

from typing import Self

from msgspec.structs import replace

from concur.crdts.base import Crdt, check_replica
from concur.errors import BadInput, whole


class LWWRegister(Crdt, frozen=True):
    """A register of bytes. Of concurrent writes, the one with the later time wins.

    A write always supersedes those that its replica has seen, even if its clock is behind.

    Examples
    --------
    >>> first = LWWRegister().set("paris", b"a", time=100)
    >>> first.merge(first.set("tokyo", b"b", time=7)).value
    b'b'
    """

    time: int = 0
    replica: str = ""
    data: bytes = b""

    @property
    def value(self) -> bytes | None:
        """The winning write, or None if there has been none."""
        return self.data if self.time else None

    def set(self, replica: str, value: bytes, time: int = 0) -> Self:
        """Return the register after `replica` has written `value`.

        `time` is the writer's clock, such as `time.time_ns()`; without it, time is logical.
        """
        check_replica(replica)
        whole("time", time, 0, 2**63 - 1)
        if not isinstance(value, bytes):
            raise BadInput(f"value of type {type(value).__name__}: expected bytes")
        return replace(self, time=max(time, self.time + 1), replica=replica, data=value)

    def merge(self, other: Self) -> Self:
        self.require_same_type(other)
        return max(self, other, key=lambda one: (one.time, one.replica, one.data))
