"""The default engine: SQLite in write-ahead-log mode, from the standard library.

Reads have a connection of their own, so that they never wait for a writer's sync.

Pairs live in one B-tree. SQLite loads a whole row to compare its key, so a large value would slow
every search that passes it. Such values go into a second table, and leave NULL in the first.

One process owns the file. The `unix-excl` VFS then keeps the log's index in memory, and makes no
system call to lock a transaction. Other programs find the file locked.
"""

import fcntl
import os
import sqlite3
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, closing
from functools import partial
from pathlib import Path

from concur.honu.engines.base import Engine, Snapshot, failure, reporting
from concur.honu.engines.locks import lasting_lock
from concur.honu.engines.logs import mark_log, report_damage, sqlite_damage
from concur.honu.engines.snapshots import Snapshots
from concur.parts.engine import Table

INLINE_BYTES_MAX = 4096
IDLE_LOG_BYTES_MAX = 16 << 20
"""The size to which the log shrinks after a large transaction or a long snapshot."""
_PENDING_BYTE = 1 << 30
"""Other connections lock this byte before they read. Those of `unix-excl` never do."""

_SCHEMA = """
BEGIN;
CREATE TABLE IF NOT EXISTS pairs (key BLOB PRIMARY KEY, value BLOB) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS large (key BLOB UNIQUE, value BLOB NOT NULL);
COMMIT;
"""
_VALUE = "coalesce(value, (SELECT value FROM large WHERE large.key = pairs.key))"
_GET = f"SELECT {_VALUE} FROM pairs WHERE key = ?"
_GET_INLINE = "SELECT value FROM pairs WHERE key = ?"
_SCAN = f"SELECT key, {_VALUE} FROM pairs WHERE key >= ? AND key < ? ORDER BY key LIMIT ?"
_PUT_INLINE = (
    "INSERT INTO pairs VALUES (?, ?) "
    "ON CONFLICT (key) DO UPDATE SET value = excluded.value WHERE value IS NOT NULL"
)
_AFTER_ALL_KEYS = b"\xff" * 512

_reported = reporting(sqlite3.Error, OSError)


def connect(file: Path, durable: bool) -> sqlite3.Connection:
    """Return a connection in autocommit mode, with the engine's settings."""
    uri = f"{file.absolute().as_uri()}?vfs=unix-excl"
    connection = sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)
    try:
        connection.execute("PRAGMA fullfsync = ON")  # on macOS, fsync stops at the drive's cache
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute(f"PRAGMA synchronous = {'FULL' if durable else 'NORMAL'}")
        connection.execute(f"PRAGMA journal_size_limit = {IDLE_LOG_BYTES_MAX}")
    except BaseException:
        connection.close()
        raise
    return connection


class _Reader:
    """The reading half of a `Table`, on one connection.

    Frequent calls catch errors themselves, since the decorator would add a call. They bind a
    bytearray, for which `sqlite3` skips the search for an adapter that it makes for bytes.
    """

    def __init__(self, directory: Path, connection: sqlite3.Connection) -> None:
        self.directory = directory
        self.connection = connection
        self.execute = connection.cursor().execute

    def get(self, key: bytes) -> bytes | None:
        try:
            row = self.execute(_GET_INLINE, (bytearray(key),)).fetchone()
            if row and row[0] is None:  # read both tables at once: a commit may have intervened
                row = self.execute(_GET, (key,)).fetchone()
        except sqlite3.Error as error:
            raise failure(self.directory, error) from error
        return row[0] if row else None

    @_reported
    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        bounds = (start, _AFTER_ALL_KEYS if stop is None else stop, limit)
        return self.execute(_SCAN, bounds).fetchall()


class _Writer(_Reader):
    """A `Table` on one connection."""

    def put(self, key: bytes, value: bytes) -> None:
        try:
            if len(value) > INLINE_BYTES_MAX:
                self.execute("REPLACE INTO pairs VALUES (?, NULL)", (key,))
                self.execute("REPLACE INTO large VALUES (?, ?)", (key, value))
            elif not self.execute(_PUT_INLINE, (bytearray(key), bytearray(value))).rowcount:
                self.execute("REPLACE INTO pairs VALUES (?, ?)", (key, value))  # it was large
                self.execute("DELETE FROM large WHERE key = ?", (key,))
        except sqlite3.Error as error:
            raise failure(self.directory, error) from error

    @_reported
    def delete(self, key: bytes) -> None:
        self.execute("DELETE FROM pairs WHERE key = ?", (key,))
        self.execute("DELETE FROM large WHERE key = ?", (key,))


class SQLite(_Reader, Engine):
    """The `sqlite` engine. See `Engine` for the parameters."""

    name = "sqlite"

    @_reported
    def __init__(self, directory: Path, durable: bool) -> None:
        Engine.__init__(self, directory, durable)
        self._file, self._log = directory / "data.sqlite", directory / "data.sqlite-wal"
        self._snapshots = Snapshots()
        self._spare_readers: list[_Reader] = []
        with ExitStack() as self._resources:
            self._resources.enter_context(lasting_lock(self._file, fcntl.F_WRLCK, _PENDING_BYTE, 1))
            if (offset := sqlite_damage(self._log)) is not None:
                report_damage(self._log)
                os.truncate(self._log, offset)
            self._writer = _Writer(directory, self._connect())
            self._writer.connection.executescript(_SCHEMA)
            _Reader.__init__(self, directory, self._connect())
            mark_log(directory, durable, self._log)
            self._resources = self._resources.pop_all()

    def _connect(self) -> sqlite3.Connection:
        return self._resources.enter_context(closing(connect(self._file, self.durable)))

    def begin(self) -> Table:
        try:
            self._writer.execute("BEGIN")  # there is no other writer to exclude
        except sqlite3.Error as error:
            raise failure(self.directory, error) from error
        return self._writer

    def commit(self) -> None:
        try:
            self._writer.execute("COMMIT")
        except sqlite3.Error as error:
            raise failure(self.directory, error) from error

    @_reported
    def rollback(self) -> None:
        self._writer.connection.rollback()

    def snapshot(self) -> AbstractContextManager[Snapshot]:
        return self._snapshots.open(self._start_reading)

    @_reported
    def _start_reading(self) -> tuple[Snapshot, Callable[[], None]]:
        spare = self._spare_readers
        reader = spare.pop() if spare else _Reader(self.directory, self._connect())
        reader.execute("BEGIN")
        reader.execute("SELECT 1 FROM pairs LIMIT 0")  # the first read fixes the state
        return reader, partial(self._stop_reading, reader)

    @_reported
    def _stop_reading(self, reader: _Reader) -> None:
        reader.connection.rollback()
        self._spare_readers.append(reader)

    @_reported
    def close(self) -> None:
        with self._resources:
            self._snapshots.close()
        if not self._log.exists():
            mark_log(self.directory, True)
