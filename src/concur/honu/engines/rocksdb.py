"""The RocksDB engine: a log-structured merge tree. It needs the `rocksdb` extra.

A transaction keeps its writes in memory, and commits them as one write batch.
"""

import fcntl
from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from pathlib import Path

from rocksdict import AccessType, BlockBasedOptions, Options, Rdict, WriteBatch, WriteOptions

from concur.honu.directory import torn
from concur.honu.engines.base import Engine, Snapshot, failure, reporting
from concur.honu.engines.locks import anchored, lasting_lock
from concur.honu.engines.logs import UNSYNCED, mark_log, report_damage, rocksdb_damage
from concur.honu.engines.snapshots import Snapshots
from concur.honu.engines.stamps import RocksDBStamp
from concur.parts.engine import Table

_reported = reporting(Exception)  # rocksdict has no exception class of its own for I/O errors


def _options() -> Options:
    options = Options(raw_mode=True)  # bytes only: nothing is pickled
    options.set_keep_log_file_num(2)
    options.set_max_open_files(128)  # by default all tables stay open, whatever `ulimit -n` is
    blocks = BlockBasedOptions()
    blocks.set_bloom_filter(10, False)
    options.set_block_based_table_factory(blocks)
    return options


def connect(directory: Path, durable: bool) -> Rdict:
    """Return a database with the engine's settings."""
    database = Rdict(str(directory), _options())
    writing = WriteOptions()
    writing.sync = durable
    database.set_write_options(writing)
    return database


def _replay(directory: Path) -> Rdict:
    """Return the state that recovery reaches, and leave the files as they are."""
    return Rdict(str(directory), _options(), access_type=AccessType.read_only())


class _Cursor:
    """A `Snapshot` on one iterator, which sees the state in which it was created."""

    def __init__(self, directory: Path, database: Rdict) -> None:
        self.directory = directory
        self.iterator = database.iter()

    def get(self, key: bytes) -> bytes | None:
        pairs = self.scan(key, key + b"\0", 1)
        return pairs[0][1] if pairs else None

    @_reported
    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        self.iterator.seek(start)
        pairs: list[tuple[bytes, bytes]] = []
        while len(pairs) < limit and self.iterator.valid():
            key = self.iterator.key()
            if stop is not None and key >= stop:
                break
            pairs.append((key, self.iterator.value()))
            self.iterator.next()
        self.iterator.status()  # an I/O error otherwise looks like the end of the data
        return pairs

    def close(self) -> None:
        del self.iterator  # a traceback that held it would keep the database open


class _Overlay:
    """A `Table` of uncommitted writes on top of the committed data. None marks a deletion."""

    def __init__(self, committed: Engine) -> None:
        self.committed = committed
        self.writes: dict[bytes, bytes | None] = {}

    def get(self, key: bytes) -> bytes | None:
        return self.writes[key] if key in self.writes else self.committed.get(key)

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        keys = sorted(self.writes)
        end = None if stop is None else bisect_left(keys, stop)
        own = {key: self.writes[key] for key in keys[bisect_left(keys, start) : end]}
        deleted = sum(value is None for value in own.values())
        merged = dict(self.committed.scan(start, stop, limit + deleted)) | own
        return sorted((key, value) for key, value in merged.items() if value is not None)[:limit]

    def put(self, key: bytes, value: bytes) -> None:
        self.writes[key] = value

    def delete(self, key: bytes) -> None:
        self.writes[key] = None


class RocksDB(Engine):
    """The `rocksdb` engine. See `Engine` for the parameters."""

    name = "rocksdb"

    @_reported
    def __init__(self, directory: Path, durable: bool) -> None:
        super().__init__(directory, durable)
        self._has_failed = False
        with ExitStack() as opened:
            anchor = opened.enter_context(anchored(directory))  # RocksDB creates files by path
            self._stamp = RocksDBStamp(anchor)
            self._stamp.check(directory)
            if log := rocksdb_damage(
                directory, lambda: _replay(directory).latest_sequence_number()
            ):
                report_damage(log)
            self._database = connect(anchor, durable)
            opened.callback(self._close_database)
            self._stamp.renew(closed=False)
            opened.enter_context(lasting_lock(directory / "LOCK", fcntl.F_WRLCK))
            mark_log(directory, durable)  # recovery has moved the old logs into synced tables
            self._resources = opened.pop_all()
        self._snapshots = Snapshots()
        self._options = WriteOptions()
        self._options.sync = durable
        self._overlay = _Overlay(self)

    @staticmethod
    @contextmanager
    def inspect(directory: Path) -> Iterator[Snapshot]:
        """Check that no file is missing, and yield the contents without changing them."""
        stamp = RocksDBStamp(directory)
        stamp.check(directory)
        if stamp.lacks_log():
            raise torn(directory, "the log is missing")
        try:
            database = _replay(directory)
        except Exception as error:
            raise failure(directory, error) from error
        log = rocksdb_damage(directory, database.latest_sequence_number)
        if log and not (directory / UNSYNCED).exists():
            report_damage(log)
        with closing(_Cursor(directory, database)) as cursor:
            yield cursor

    def get(self, key: bytes) -> bytes | None:
        try:
            return self._database.get(key)
        except Exception as error:
            raise failure(self.directory, error) from error

    @_reported
    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        cursor = _Cursor(self.directory, self._database)
        try:
            return cursor.scan(start, stop, limit)
        finally:
            cursor.close()

    def read_snapshot(self) -> AbstractContextManager[Snapshot]:
        return self._snapshots.open(self._start_reading)

    @_reported
    def _start_reading(self) -> tuple[Snapshot, Callable[[], None]]:
        cursor = _Cursor(self.directory, self._database)
        return cursor, cursor.close

    def begin(self) -> Table:
        return self._overlay

    @_reported
    def commit(self) -> None:
        if not self._overlay.writes:
            return
        batch = WriteBatch(raw_mode=True)
        for key, value in self._overlay.writes.items():
            if value is None:
                batch.delete(key)
            else:
                batch.put(key, value)
        try:
            self._database.write(batch, self._options)
        except Exception:
            self._has_failed = True
            raise
        self._overlay.writes.clear()

    def rollback(self) -> None:
        self._overlay.writes.clear()

    @_reported
    def close(self) -> None:
        with self._resources:
            self._snapshots.close()

    def _close_database(self) -> None:
        try:
            self._database.close()
        except Exception:
            if not self._has_failed:  # or it repeats that error; the log has the earlier writes
                raise
        finally:
            del self._database  # after a failed flush, only this releases the files
        with suppress(OSError):
            self._stamp.renew(closed=True)
