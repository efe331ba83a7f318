"""Saved snapshots, read by parts for replicas that fetch them.

To encode a large machine takes long: 0.8 s of CPU for 300,000 keys, in which a leader would
say nothing. But the child that saved it has done so already, and what the file holds is what
`concur.parts.transfer` sends. So a chunk costs one read, however large the machine is.

A transfer goes on with the snapshot that it began with, though newer ones replace it: its file
stays open, and so the disk keeps it, until another one is asked for or nobody asks any more.
"""

import os

import msgspec

from concur.serve.storage.disk import Disk
from concur.serve.storage.snapshots import head_of, name_of

UNREAD_MAX = 64
"""Snapshots saved since anybody read a part, after which a file is closed."""


class Open(msgspec.Struct, frozen=True):
    index: int
    file: int
    begin: int  # where in the file its bytes begin
    total: int
    digest: bytes


class Images:
    """The files that are being read, one for each replica and child."""

    def __init__(self, disk: Disk) -> None:
        self.disk = disk
        self._open: dict[tuple[str, str], Open] = {}
        self._unread = 0

    def part(
        self, place: str, path: str, index: int, offset: int, size: int
    ) -> tuple[int, bytes, bytes] | None:
        """How long snapshot `index` is, its digest, and `size` bytes from `offset` on. None if it
        is not to be had, or no longer. Offset 0 opens the file that has this name now."""
        if not self.disk.concurrent:
            return None  # in memory: nothing is saved beside the loop
        self._unread = 0
        found = self._open.get((place, path))
        try:
            if offset == 0 or found is None or found.index != index:
                self._forget(place, path)
                file = os.open(self.disk.directory / name_of(place, path, index), os.O_RDONLY)
                begin, total, digest = head_of(file)
                found = self._open[place, path] = Open(index, file, begin, total, digest)
            data = os.pread(found.file, min(size, found.total - offset), found.begin + offset)
        except (OSError, ValueError):
            return None
        return found.total, found.digest, data

    def saved(self) -> None:
        """Another snapshot was saved."""
        self._unread += 1
        if self._unread > UNREAD_MAX:
            self.close()

    def close(self) -> None:
        for place, path in tuple(self._open):
            self._forget(place, path)

    def _forget(self, place: str, path: str) -> None:
        found = self._open.pop((place, path), None)
        if found is not None:
            os.close(found.file)
