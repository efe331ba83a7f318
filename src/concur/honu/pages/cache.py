"""A cache of pages by their hash, so that none is ever stale. Threads share it without a lock."""

from collections import OrderedDict
from collections.abc import Callable
from typing import TypeVar

from concur.honu.pages.layout import PAGE_BYTES

T = TypeVar("T")

CACHE_BYTES = 16 << 20
ENTRY_BYTES = 200
"""The memory of an entry, without its page."""
ADMISSION_INTERVAL = 13


class Cache(OrderedDict[bytes, T]):
    """Holds pages up to `CACHE_BYTES`, as `weigh` counts them. The oldest leave first."""

    __slots__ = "_misses", "_size_bytes", "_weigh"

    def __init__(self, weigh: Callable[[T], int]) -> None:
        self._weigh = weigh
        self._size_bytes = 0
        self._misses = 0

    def admits(self) -> bool:
        """Return whether to add a leaf. A full cache takes few, as most would leave unread."""
        self._misses += 1
        has_room = self._size_bytes + 2 * PAGE_BYTES < CACHE_BYTES
        return has_room or not self._misses % ADMISSION_INTERVAL

    def add(self, hash: bytes, page: T) -> None:
        size = self._weigh(page) + ENTRY_BYTES  # first, since a call may switch threads
        if self.setdefault(hash, page) is page:
            self._size_bytes += size
        while self._size_bytes > CACHE_BYTES and self:
            self._subtract(self.popitem(last=False)[1])

    def discard(self, hash: bytes) -> None:
        if page := self.pop(hash, None):
            self._subtract(page)

    def _subtract(self, page: T) -> None:
        size = self._weigh(page) + ENTRY_BYTES
        self._size_bytes -= size
