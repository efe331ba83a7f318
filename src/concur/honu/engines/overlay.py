"""Writes that are kept in memory, in front of the stored rows that they replace."""

import threading
from bisect import bisect_left, insort
from itertools import islice

from concur.honu.engines.base import Snapshot
from concur.parts.engine import PAGE_ROWS, Row

Writes = dict[bytes, bytes | None]
"""The new value of each key, or None if it was deleted."""


class Overlay:
    """A `Snapshot` of `base` after `writes`. Keys are only ever added to `writes`.

    Hold `lock` to change `writes` while another thread may scan.
    """

    def __init__(self, base: Snapshot, writes: Writes) -> None:
        self.base, self.writes = base, writes
        self.lock = threading.RLock()
        self._keys: list[bytes] = []

    def get(self, key: bytes) -> bytes | None:
        writes = self.writes
        return writes[key] if key in writes else self.base.get(key)

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[Row]:
        found: list[Row] = []
        page = limit
        with self.lock:
            keys = self._sorted_keys()
            while True:
                rows = self.base.scan(start, stop, page)
                end = rows[-1][0] + b"\0" if rows and len(rows) == page else stop
                first = bisect_left(keys, start)
                last = len(keys) if end is None else bisect_left(keys, end)
                if first + page < last:
                    last = first + page
                    end = keys[last]
                    rows = [row for row in rows if row[0] < end]
                if first < last:
                    merged = dict(rows) | {key: self.writes[key] for key in keys[first:last]}
                    rows = [(k, value) for k, value in sorted(merged.items()) if value is not None]
                found += rows
                if len(found) >= limit or end is None or end == stop:
                    return found[:limit]
                start, page = end, max(limit, PAGE_ROWS)  # deletes have shortened the page

    def copy(self, base: Snapshot) -> "Overlay":
        """Return the present writes in front of another `base`."""
        with self.lock:
            copied = Overlay(base, self.writes.copy())
            copied._keys = self._sorted_keys().copy()
        return copied

    def _sorted_keys(self) -> list[bytes]:
        """Return the keys in order. Only scans pay for sorting, and only for the new keys."""
        if len(self._keys) < len(self.writes):
            keys, self._keys = self._keys, []  # a signal may interrupt this, or scan meanwhile
            missing = len(self.writes) - len(keys)
            added = list(islice(reversed(self.writes), missing))
            if 16 * missing < len(keys):
                for key in added:
                    insort(keys, key)
            else:
                keys = sorted(keys + added)
            self._keys = keys
        return self._keys
