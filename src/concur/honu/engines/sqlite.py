"""The default engine: SQLite in write-ahead-log mode, from the standard library.

Reads have a connection of their own, so that they never wait for a writer's sync.

Pairs live in one B-tree. SQLite loads a whole row to compare its key, so a large value would slow
every search that passes it. Such values go into a second table, and leave NULL in the first.

A small transaction appends one row to the table `journal`, and so touches about one page wherever
its keys lie. The journal's writes are also kept in memory, in front of the B-tree. Once there are
many, they are *folded* into the tree in the order of their keys. A large transaction folds the
journal and then writes to the tree directly. So does the first one after opening, because it may
store a new format number, which releases without a journal must see in order to refuse the file.

One process owns the file. The `unix-excl` VFS then keeps the log's index in memory, and makes no
system call to lock a transaction. Other programs find the file locked.
"""

import fcntl
import os
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path

import msgspec

from concur.honu.directory import torn
from concur.honu.engines.base import Engine, Snapshot, failure, reporting
from concur.honu.engines.locks import anchored, lasting_lock
from concur.honu.engines.logs import (
    UNSYNCED,
    mark_log,
    report_damage,
    sqlite_damage,
    sqlite_restarted,
)
from concur.honu.engines.overlay import Overlay, Writes
from concur.honu.engines.snapshots import Snapshots
from concur.honu.engines.stamps import SQLiteStamp
from concur.honu.errors import StorageError
from concur.parts.engine import MemoryTable, Table

INLINE_BYTES_MAX = 4096
ENTRY_BYTES_MAX = 512 << 10
"""Bytes of keys and values in a transaction that goes to the journal."""
DELETE_BYTES = 8 << 10
"""What a delete counts for. Scans step over the deletes in memory, so those must be few."""
JOURNAL_BYTES_MAX = 4 << 20
JOURNAL_KEYS_MAX = 8192
"""These bound the memory of the journal's writes, and the pause in which they are folded."""
CACHE_BYTES_MAX = 16 << 20
"""The page cache of one connection. It holds most of the pages that a fold changes."""
IDLE_LOG_BYTES_MAX = 16 << 20
"""The size to which the log shrinks after a large transaction or a long snapshot."""
_PENDING_BYTE = 1 << 30
"""Other connections lock this byte before they read. Those of `unix-excl` never do."""

_SCHEMA = """
BEGIN;
CREATE TABLE IF NOT EXISTS pairs (key BLOB PRIMARY KEY, value BLOB) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS large (key BLOB UNIQUE, value BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS journal (writes BLOB NOT NULL);
COMMIT;
"""
_VALUE = "coalesce(value, (SELECT value FROM large WHERE large.key = pairs.key))"
_GET = f"SELECT {_VALUE} FROM pairs WHERE key = ?"
_GET_INLINE = "SELECT value FROM pairs WHERE key = ?"
_SCAN = f"SELECT key, {_VALUE} FROM pairs WHERE key >= ? AND key < ? ORDER BY key LIMIT ?"
_ENTRIES = "SELECT writes FROM journal ORDER BY rowid"
_PUT_INLINE = (
    "INSERT INTO pairs VALUES (?, ?) "
    "ON CONFLICT (key) DO UPDATE SET value = excluded.value WHERE value IS NOT NULL"
)
_PUT_ALL = "INSERT INTO pairs VALUES {} ON CONFLICT (key) DO UPDATE SET value = excluded.value"
_STATEMENT_ROWS = 256
_AFTER_ALL_KEYS = b"\xff" * 512

_reported = reporting(sqlite3.Error, OSError, msgspec.DecodeError)
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Writes).decode


def connect(file: Path, durable: bool) -> sqlite3.Connection:
    """Return a connection in autocommit mode, with the engine's settings."""
    uri = f"{file.absolute().as_uri()}?vfs=unix-excl"
    connection = sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)
    try:
        connection.execute("PRAGMA fullfsync = ON")  # on macOS, fsync stops at the drive's cache
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute(f"PRAGMA synchronous = {'FULL' if durable else 'NORMAL'}")
        connection.execute(f"PRAGMA cache_size = -{CACHE_BYTES_MAX >> 10}")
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
        self.execute = connection.execute  # no shared cursor: a signal handler may read too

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

    def write_all(self, writes: Writes) -> None:
        """Apply `writes`, with a few statements for all the small values."""
        rows = sorted(writes.items())
        inline = [(k, v) for k, v in rows if v is not None and len(v) <= INLINE_BYTES_MAX]
        many = self.connection.executemany
        if self.execute("SELECT 1 FROM large LIMIT 1").fetchall():
            many("DELETE FROM large WHERE key = ?", [(key,) for key, _ in rows])
        many("DELETE FROM pairs WHERE key = ?", [(key,) for key, value in rows if value is None])
        for at in range(0, len(inline), _STATEMENT_ROWS):
            part = inline[at : at + _STATEMENT_ROWS]
            values = ",".join(["(?, ?)"] * len(part))
            self.execute(_PUT_ALL.format(values), [*map(bytearray, chain.from_iterable(part))])
        for key, value in rows:
            if value is not None and len(value) > INLINE_BYTES_MAX:
                self.put(key, value)


class _Journal:
    """The `Table` of the transaction in progress, and the writes that the journal holds."""

    _writes: Writes
    _view: Overlay | None

    def __init__(self, tree: _Writer, committed: _Reader) -> None:
        self.tree, self._committed = tree, committed
        self.directory = tree.directory
        self.has_written = False
        self.recover()

    def recover(self) -> None:
        """End the transaction, and read the journal: an interrupted commit may have reached it."""
        self.tree.connection.rollback()
        writes: Writes = {}
        entries = self.tree.execute(_ENTRIES).fetchall()
        for (entry,) in entries:
            writes |= _decode(entry)
        self._replace(writes, sum([len(entry) for (entry,) in entries]))
        self.in_doubt = self._direct = False

    def _replace(self, writes: Writes, size_bytes: int) -> None:
        self._size_bytes = size_bytes
        self._below = Overlay(self.tree, writes)
        self.recent = Overlay(self._committed, writes)
        """Replaced after each commit to the tree, which is how a reader notices one."""

    def begin(self) -> Table:
        if self.in_doubt:
            self.recover()
        self._writes, self._view = {}, None
        self._room_bytes = ENTRY_BYTES_MAX if self.has_written else -1
        return self

    def get(self, key: bytes) -> bytes | None:
        if key in self._writes:
            return self._writes[key]
        return self._below.get(key)

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        if self._direct:
            return self.tree.scan(start, stop, limit)
        self._view = self._view or Overlay(self._below, self._writes)
        return self._view.scan(start, stop, limit)

    def put(self, key: bytes, value: bytes | None) -> None:
        if self._direct:
            self.tree.delete(key) if value is None else self.tree.put(key, value)
            return
        self._writes[key] = value
        self._room_bytes -= DELETE_BYTES if value is None else len(key) + len(value)
        if self._room_bytes < 0:
            self._go_direct()

    def delete(self, key: bytes) -> None:
        self.put(key, None)

    @_reported
    def _go_direct(self) -> None:
        self.fold()
        self.in_doubt = self._direct = True
        self.tree.execute("BEGIN")  # there is no other writer to exclude
        self.tree.write_all(self._writes)
        self._writes = {}

    def fold(self) -> None:
        """Move the journal's writes to the tree, in a commit that changes no key's value."""
        if self.recent.writes:
            self.in_doubt = True
            self.tree.execute("BEGIN")
            self.tree.write_all(self.recent.writes)
            self.tree.execute("DELETE FROM journal")
            self.tree.execute("COMMIT")
            self._replace({}, 0)

    def commit(self) -> None:
        if self._direct:
            self.tree.execute("COMMIT")
            self._replace({}, 0)
            self.has_written, self._direct = True, False
        elif self._writes:
            if self._size_bytes > JOURNAL_BYTES_MAX or len(self.recent.writes) > JOURNAL_KEYS_MAX:
                self.fold()
            entry, recent = _encode(self._writes), self.recent
            self.in_doubt = True
            self.tree.execute("INSERT INTO journal VALUES (?)", (bytearray(entry),))
            self._size_bytes += ENTRY_BYTES_MAX - self._room_bytes
            with recent.lock:
                recent.writes.update(self._writes)
        self.in_doubt = False


class SQLite(Engine):
    """The `sqlite` engine. See `Engine` for the parameters."""

    name = "sqlite"

    @_reported
    def __init__(self, directory: Path, durable: bool) -> None:
        super().__init__(directory, durable)
        file, log = directory / "data.sqlite", directory / "data.sqlite-wal"
        self._snapshots = Snapshots()
        self._spare_readers: list[_Reader] = []
        self._has_written = False
        with ExitStack() as self._resources:
            self._resources.enter_context(lasting_lock(file, fcntl.F_WRLCK, _PENDING_BYTE, 1))
            self._file = self._resources.enter_context(anchored(directory)) / file.name
            self._stamp = SQLiteStamp(self._file)
            self._stamp.check(directory)
            if (offset := sqlite_damage(log)) is not None:
                report_damage(log)
                os.truncate(log, offset)
            if not file.stat().st_size:
                connect(file, durable).close()  # writes the header
            if not self._stamp.has_log():
                self._stamp.begin_log()
            self._resources.callback(self._end_log)
            self._writer = _Writer(directory, self._connect())
            self._writer.connection.executescript(_SCHEMA)
            self._reader = _Reader(directory, self._connect())
            self._journal = _Journal(self._writer, self._reader)
            mark_log(directory, durable, log)
            self._resources = self._resources.pop_all()

    @staticmethod
    @contextmanager
    def inspect(directory: Path) -> Iterator[Snapshot]:
        """Check the structure of the files, and yield their contents without changing them."""
        file, log = directory / "data.sqlite", directory / "data.sqlite-wal"
        SQLiteStamp(file).check(directory)
        if sqlite_restarted(log):
            raise torn(directory, f"{log.name} was restarted during the copy")
        if not (directory / UNSYNCED).exists() and sqlite_damage(log) is not None:
            report_damage(log)
        uri = f"{file.absolute().as_uri()}?mode=ro&vfs=unix-none"
        had_log = log.exists()
        try:
            with closing(sqlite3.connect(uri, uri=True, isolation_level=None)) as connection:
                execute = connection.execute
                execute("PRAGMA locking_mode = EXCLUSIVE")  # keeps the log's index in memory
                if (problem := execute("PRAGMA integrity_check(1)").fetchone()[0]) != "ok":
                    raise torn(directory, problem)
                names = {name for (name,) in execute("SELECT name FROM sqlite_master")}
                writes: Writes = {}
                for (entry,) in execute(_ENTRIES) if "journal" in names else ():
                    writes |= _decode(entry)
                tree = _Reader(directory, connection) if "pairs" in names else MemoryTable()
                yield Overlay(tree, writes)
        except sqlite3.Error as error:
            raise failure(directory, error) from error
        finally:
            if not had_log:
                log.unlink(missing_ok=True)

    def _connect(self) -> sqlite3.Connection:
        return self._resources.enter_context(closing(connect(self._file, self.durable)))

    def get(self, key: bytes) -> bytes | None:
        recent = self._journal.recent.writes
        if key in recent:
            return recent[key]
        try:  # `_Reader.get`, without the cost of a call
            row = self._reader.execute(_GET_INLINE, (bytearray(key),)).fetchone()
        except sqlite3.Error as error:
            raise failure(self.directory, error) from error
        if row is None:
            return None
        return self._reader.get(key) if row[0] is None else row[0]

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        while True:
            recent = self._journal.recent
            rows = recent.scan(start, stop, limit)
            if self._is_valid(recent):
                return rows

    def _is_valid(self, recent: Overlay) -> bool:
        """Return whether `recent` fits any state of the tree that was read since it was taken."""
        return recent is self._journal.recent or not recent.writes

    def begin(self) -> Table:
        try:
            return self._journal.begin()
        except sqlite3.Error as error:
            raise failure(self.directory, error) from error

    def commit(self) -> None:
        try:
            self._journal.commit()
        except sqlite3.Error as error:
            raise failure(self.directory, error) from error

    @_reported
    def rollback(self) -> None:
        if self._journal.in_doubt:
            self._journal.recover()

    def read_snapshot(self) -> AbstractContextManager[Snapshot]:
        return self._snapshots.open(self._start_reading)

    @_reported
    def _start_reading(self) -> tuple[Snapshot, Callable[[], None]]:
        spare = self._spare_readers
        reader = spare.pop() if spare else _Reader(self.directory, self._connect())
        try:
            while True:
                recent = self._journal.recent
                reader.execute("BEGIN")
                reader.execute("SELECT 1 FROM pairs LIMIT 0")  # the first read fixes the state
                view = recent.copy(reader)
                if self._is_valid(recent):
                    return view, partial(self._stop_reading, reader)
                reader.connection.rollback()
        except BaseException:
            self._stop_reading(reader)  # an open transaction would keep the log from shrinking
            raise

    @_reported
    def _stop_reading(self, reader: _Reader) -> None:
        reader.connection.rollback()
        self._spare_readers.append(reader)

    @_reported
    def close(self) -> None:
        with self._resources:
            self._snapshots.close()
            self._has_written = self._journal.has_written
            with suppress(sqlite3.Error, StorageError):  # on a full disk, the journal stays
                self.rollback()
                self._journal.fold()

    def _end_log(self) -> None:
        if self._file.exists() and not self._stamp.has_log():
            self._stamp.end_log(self._has_written)
            mark_log(self._file.parent, True)
