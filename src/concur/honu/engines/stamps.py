"""Refuse a directory in which a copy of a store lies beside the log of another state.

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
        self._was_unstamped = self._read() in (b"", _UNSTAMPED)

    def has_log(self) -> bool:
        return self._log.exists() and self._log.stat().st_size > 0

    def check(self, shown: Path) -> None:
        """Raise StorageError, about the path `shown`, if the log belongs to another main file."""
        if self.has_log():
            stamp, markers = self._read(), self._markers()
            # Without markers, the log is from release 0.2, or a copy has left out empty files.
            if self._marker(stamp) not in markers and (markers or stamp == _CLOSED):
                problem = f"{self._log.name} does not continue {self._file.name}"
                raise mixed(shown, problem, self._log.name)

    def begin_log(self) -> None:
        self._write(b"\x40" + os.urandom(3))
        self._marker(self._read()).touch(0o600)
        sync(self._directory)

    def end_log(self, has_written: bool) -> None:
        sync(self._directory)  # a power loss must not bring the log back
        # Release 0.2 can still open a file of its own that is unchanged, and leave a log.
        self._write(_UNSTAMPED if self._was_unstamped and not has_written else _CLOSED)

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
    Only leftover logs matter: RocksDB deletes the other files that its manifest does not name.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def check(self, shown: Path) -> None:
        """Raise StorageError, about the path `shown`, if a log may come from another state."""
        if not (logs := rocksdb_logs(self._directory)):
            return
        manifest, states = self._manifest(), [marker.split("-") for marker in self._markers()]
        opened = [int(number) for state, number, _ in states if state == "open"]
        closed = [int(number) for state, number, _ in states if state == "closed"]
        if manifest in closed or len(opened) > 1 or 0 < manifest < max(opened, default=0):
            raise mixed(shown, f"{logs[0].name} may not continue MANIFEST-{manifest:06}", "*.log")

    def lacks_log(self) -> bool:
        """Return whether the database was open, and so had a log, which a flush has removed."""
        states = {marker.partition("-")[0] for marker in self._markers()}
        return states == {"open"} and not any(self._directory.glob("[0-9]*.log"))

    def renew(self, closed: bool) -> None:
        state = "closed" if closed and not rocksdb_logs(self._directory) else "open"
        new = self._directory / f"{state}-{self._manifest()}-{os.urandom(8).hex()}"
        if markers := self._markers():
            for leftover in markers[1:]:
                (self._directory / leftover).unlink()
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
