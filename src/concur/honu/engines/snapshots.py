"""The snapshots of the built-in engines, which any thread may read and the engine may end."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from concur.errors import ConcurError
from concur.honu.engines.base import Snapshot
from concur.honu.errors import Closed, StorageError


class SnapshotLost(StorageError):
    """The engine had to end a snapshot in order to commit. A new snapshot will work."""


class _Shared:
    """A `Snapshot` that runs one read at a time, and raises `reason` once it has ended."""

    def __init__(self, reader: Snapshot, release: Callable[[], object]) -> None:
        self._reader, self._release = reader, release
        self._lock = threading.RLock()
        self._reason: ConcurError | None = None

    def get(self, key: bytes) -> bytes | None:
        with self._lock:
            if self._reason:
                raise self._reason
            return self._reader.get(key)

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        with self._lock:
            if self._reason:
                raise self._reason
            return self._reader.scan(start, stop, limit)

    def end(self, reason: ConcurError) -> None:
        with self._lock:
            if not self._reason:
                self._reason = reason
                self._release()


class Snapshots:
    """An engine's open snapshots. `start` returns a new reader and the call that releases it."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        """No snapshot opens while it is held."""
        self._open: set[_Shared] = set()
        self._closed = False

    @contextmanager
    def open(
        self, start: Callable[[], tuple[Snapshot, Callable[[], object]]]
    ) -> Iterator[Snapshot]:
        with self.lock:
            if self._closed:
                raise Closed("the database is closed")
            snapshot = _Shared(*start())
            self._open.add(snapshot)
        try:
            yield snapshot
        finally:
            with self.lock:
                self._open.discard(snapshot)
                snapshot.end(Closed("the snapshot is closed"))

    def end_all(self, reason: ConcurError) -> None:
        """Wait for the reads in progress, and make later ones raise `reason`."""
        with self.lock:
            while self._open:
                self._open.pop().end(reason)

    def close(self) -> None:
        self._closed = True
        self.end_all(Closed("the database is closed"))
