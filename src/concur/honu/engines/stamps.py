"""Refuse a directory in which one state of a store was copied over another.

Such a copy replaces the files that both states have, and leaves the others. SQLite and RocksDB
would replay a leftover log on top of data that it does not continue. Each therefore keeps a random
*stamp* in the name of an empty file, which a copy cannot overwrite and a full disk can hold.
"""

import os
import re
from contextlib import suppress
from pathlib import Path

from concur.honu.directory import mixed, sync
from concur.honu.engines.logs import rocksdb_logs

_SQLITE_MAGIC = b"SQLite format 3\0"
_USER_VERSION = 60
"""The offset of four bytes in SQLite's header that belong to the application."""
_UNSTAMPED, _CLOSED = bytes(4), b"\0\0\0\1"


class SQLiteStamp:
    """Ties a log to the main file `file`: its header has the stamp, and `log-STAMP` exists.

    A file gets a new stamp before it gets a log, and loses it once the log is gone. Use this only
    while no connection is open.
    """

    def __init__(self, file: Path) -> None:
        self._file, self._directory = file, file.parent
        self._log = file.with_name(f"{file.name}-wal")

    def has_log(self) -> bool:
        return self._log.exists() and self._log.stat().st_size > 0

    def check(self, shown: Path) -> None:
        """Raise StorageError, about the path `shown`, if the log belongs to another main file."""
        if self.has_log():
            stamp, markers = self._read(), self._markers()
            from_first_release = stamp == _UNSTAMPED and not markers
            if not from_first_release and self._marker(stamp) not in markers:
                raise mixed(shown, f"{self._log.name} does not continue {self._file.name}")

    def begin_log(self) -> None:
        self._write(b"\x40" + os.urandom(3))
        self._marker(self._read()).touch(0o600)
        sync(self._directory)

    def end_log(self) -> None:
        sync(self._directory)  # a power loss must not bring the log back
        self._write(_CLOSED)

    def _marker(self, stamp: bytes) -> Path:
        return self._directory / f"log-{stamp.hex()}"

    def _markers(self) -> list[Path]:
        return list(self._directory.glob("log-" + "[0-9a-f]" * 8))

    def _read(self) -> bytes:
        with self._file.open("rb") as stream:
            return stream.read(_USER_VERSION + 4)[_USER_VERSION:]

    def _write(self, stamp: bytes) -> None:
        # A full disk that copies on write keeps the old stamp, and can still be read.
        with suppress(OSError), self._file.open("r+b", buffering=0) as stream:
            if stream.read(len(_SQLITE_MAGIC)) == _SQLITE_MAGIC:
                os.pwrite(stream.fileno(), stamp, _USER_VERSION)
                os.fsync(stream.fileno())
        for marker in self._markers():
            marker.unlink()


class RocksDBStamp:
    """One file, `open-N-STAMP` or `closed-N-STAMP`, that each open and each close renames.

    N, the number of RocksDB's manifest, never falls. That exposes a copy which has no stamp.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def check(self, shown: Path) -> None:
        """Raise StorageError, about the path `shown`, if the files come from two states."""
        markers = self._markers()
        if len(markers) > 1:
            raise mixed(shown, f"it has both {markers[0]} and {markers[1]}")
        for state, number, _ in [marker.split("-") for marker in markers]:
            if 0 < self._manifest() < int(number):
                raise mixed(shown, f"CURRENT is older than {markers[0]}")
            if state == "closed" and (logs := rocksdb_logs(self._directory)):
                raise mixed(shown, f"{logs[0].name} does not belong to a closed database")

    def renew(self, closed: bool) -> None:
        state = "closed" if closed and not rocksdb_logs(self._directory) else "open"
        new = self._directory / f"{state}-{self._manifest()}-{os.urandom(8).hex()}"
        if markers := self._markers():
            (self._directory / markers[0]).rename(new)
        else:
            new.touch(0o600)
        sync(self._directory)

    def _markers(self) -> list[str]:
        pattern = re.compile(r"(open|closed)-[0-9]+-[0-9a-f]{16}")
        return sorted(filter(pattern.fullmatch, os.listdir(self._directory)))

    def _manifest(self) -> int:
        with suppress(FileNotFoundError, ValueError):  # RocksDB reports those itself
            return int((self._directory / "CURRENT").read_bytes().removeprefix(b"MANIFEST-"))
        return 0
