"""The LMDB engine: a memory-mapped B-tree. It needs the `lmdb` extra.

The map reserves address space, not memory or disk. When a transaction fills it, the engine aborts
the transaction, enlarges the map, and repeats the writes. LMDB can move its map only while nothing
reads it, so that ends the open snapshots. The first map is large, to make this rare.
"""

import fcntl
import mmap
import resource
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from itertools import islice, takewhile
from pathlib import Path

import lmdb
from lmdb.verify import VerifyError, verify

from concur.honu.directory import torn
from concur.honu.engines.base import Engine, Snapshot, failure, reporting
from concur.honu.engines.locks import lasting_lock
from concur.honu.engines.snapshots import SnapshotLost, Snapshots
from concur.honu.errors import StorageError
from concur.parts.engine import Table

MAP_BYTES = 1 << 36 if sys.maxsize > 2**32 else 1 << 28
"""The size of the first map, unless the address space is limited or the database is larger."""
MIB = 1 << 20
LOCK_FILE_BYTES = 16 << 10
_PAGE_HEADER = struct.Struct("NxxHI")
"""A page's number, its flags, and the pages that a large value takes from there on."""
_OVERFLOW = 4

_reported = reporting(lmdb.Error, OSError)


def connect(directory: Path, durable: bool) -> lmdb.Environment:
    """Return an environment with the engine's settings."""
    # LMDB would map a sparse lock file, and a full disk would answer its first write with SIGBUS.
    (directory / "lock.mdb").touch(0o600)
    with (directory / "lock.mdb").open("r+b") as file, suppress(BlockingIOError, PermissionError):
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # or another process has it mapped
        file.write(bytes(LOCK_FILE_BYTES))
    limit = resource.getrlimit(resource.RLIMIT_AS)[0]
    size = MAP_BYTES if limit == resource.RLIM_INFINITY else min(MAP_BYTES, limit // 16 & -MIB)
    try:
        # Without `durable`, only the second of a commit's two syncs is skipped. Skipping both would
        # let a power loss corrupt the file.
        return lmdb.Environment(str(directory), map_size=size, metasync=durable, mode=0o700)
    except lmdb.MemoryError:
        raise _no_address_space(directory) from None


def _no_address_space(directory: Path) -> StorageError:
    return StorageError(
        f"{directory}: LMDB has no address space left to map the database; raise `ulimit -v`"
    )


def _can_map(size: int) -> bool:
    try:
        mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE, prot=0).close()
    except (OSError, OverflowError):
        return False
    return True


def _ends_within_a_value(file: Path, page_bytes: int) -> bool:
    """Return whether the end of a large value is missing, which `verify` does not notice."""
    pages = file.stat().st_size // page_bytes
    with file.open("rb") as stream:
        for page in reversed(range(pages)):
            stream.seek(page * page_bytes)
            number, flags, length = _PAGE_HEADER.unpack(stream.read(_PAGE_HEADER.size))
            if number == page:
                return bool(flags & _OVERFLOW and page + length > pages)
    return False


def _require_all_pages(file: Path, environment: lmdb.Environment) -> None:
    """Refuse a truncated file, since reading beyond its end would raise SIGBUS."""
    page_bytes = environment.stat()["psize"]
    if file.stat().st_size // page_bytes > environment.info()["last_pgno"]:
        return
    with suppress(VerifyError):  # LMDB need not write its last pages if they are free
        problems = verify(str(file))  # type: ignore[no-untyped-call]
        if not problems and not _ends_within_a_value(file, page_bytes):
            return
    raise StorageError(
        f"{file}: is cut short; restore a backup, or start again in an empty directory"
    )


class _Reader:
    """The reading half of a `Table`, on one LMDB transaction."""

    def __init__(self, directory: Path, transaction: "lmdb.Transaction[bytes]") -> None:
        self.directory = directory
        self.transaction = transaction

    def get(self, key: bytes) -> bytes | None:
        try:  # not the decorator, which would add a call to every read
            return self.transaction.get(key)
        except lmdb.Error as error:
            raise failure(self.directory, error) from error

    @_reported
    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        with self.transaction.cursor() as cursor:
            if not cursor.set_range(start):
                return []
            pairs = islice(cursor, limit)
            return list(pairs if stop is None else takewhile((stop,).__gt__, pairs))


class _Writer(_Reader):
    """A `Table` that keeps its writes, to repeat them in the transaction that `grow` returns."""

    def __init__(
        self,
        directory: Path,
        transaction: "lmdb.Transaction[bytes]",
        grow: "Callable[[], lmdb.Transaction[bytes]]",
    ) -> None:
        self.directory, self.transaction, self.grow = directory, transaction, grow
        self.writes: dict[bytes, bytes | None] = {}

    def put(self, key: bytes, value: bytes | None) -> None:
        self.writes[key] = value
        try:
            self._apply(key, value)
        except lmdb.MapFullError:
            self.repeat()
        except lmdb.Error as error:
            raise failure(self.directory, error) from error

    def delete(self, key: bytes) -> None:
        self.put(key, None)

    def _apply(self, key: bytes, value: bytes | None) -> bool:
        return self.transaction.delete(key) if value is None else self.transaction.put(key, value)

    @_reported
    def repeat(self) -> None:
        while True:
            self.transaction.abort()
            self.transaction = self.grow()
            with suppress(lmdb.MapFullError):
                for key, value in self.writes.items():
                    self._apply(key, value)
                return


class LMDB(Engine):
    """The `lmdb` engine. See `Engine` for the parameters."""

    name = "lmdb"

    @_reported
    def __init__(self, directory: Path, durable: bool) -> None:
        super().__init__(directory, durable)
        self._writer: _Writer | None = None
        self._snapshots = Snapshots()
        self._map_lock = self._snapshots.lock
        with ExitStack() as opened:
            self._environment = opened.enter_context(connect(directory, durable))
            _require_all_pages(directory / "data.mdb", self._environment)
            self._environment.begin().abort()  # the first read takes LMDB's last POSIX lock
            opened.enter_context(lasting_lock(directory / "lock.mdb", fcntl.F_RDLCK))
            self._resources = opened.pop_all()

    @staticmethod
    @contextmanager
    def inspect(directory: Path) -> Iterator[Snapshot]:
        """Check the structure of the file, and yield its contents without changing them."""
        file = directory / "data.mdb"
        try:
            # LMDB trusts its pages, and may crash on a bad one. `verify` reads them in Python.
            is_verifiable = sys.maxsize > 2**32
            if is_verifiable and (problems := verify(str(file))):  # type: ignore[no-untyped-call]
                raise torn(directory, problems[0])
            with lmdb.Environment(str(directory), 1, readonly=True, lock=False) as environment:
                _require_all_pages(file, environment)
                with environment.begin() as transaction:
                    yield _Reader(directory, transaction)
        except (VerifyError, struct.error) as error:
            raise torn(directory, str(error)) from None
        except lmdb.Error as error:
            raise failure(directory, error) from error

    def get(self, key: bytes) -> bytes | None:
        try:
            with self._map_lock, self._environment.begin() as transaction:
                return transaction.get(key)
        except lmdb.Error as error:
            raise failure(self.directory, error) from error

    @_reported
    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[tuple[bytes, bytes]]:
        with self._map_lock, self._environment.begin() as transaction:
            return _Reader(self.directory, transaction).scan(start, stop, limit)

    def read_snapshot(self) -> AbstractContextManager[Snapshot]:
        return self._snapshots.open(self._start_reading)

    @_reported
    def _start_reading(self) -> tuple[Snapshot, Callable[[], None]]:
        transaction = self._environment.begin()
        return _Reader(self.directory, transaction), transaction.abort

    @_reported
    def begin(self) -> Table:
        self._writer = _Writer(self.directory, self._environment.begin(write=True), self._grow)
        return self._writer

    def _grow(self) -> "lmdb.Transaction[bytes]":
        """Double the map, or add what the address space allows, and begin a transaction."""
        size = step = self._environment.info()["map_size"]
        while not _can_map(2 * step):  # a failed `set_mapsize` would leave no map at all
            step = step // 2 & -MIB
            if not step:
                raise _no_address_space(self.directory)
        with self._map_lock:
            self._snapshots.end_all(SnapshotLost(f"{self.directory}: LMDB's map grew; read again"))
            self._environment.set_mapsize(size + step)
        return self._environment.begin(write=True)

    @_reported
    def commit(self) -> None:
        while self._writer is not None:
            try:
                self._writer.transaction.commit()
                self._writer = None
            except lmdb.MapFullError:
                assert self._writer is not None
                self._writer.repeat()

    @_reported
    def rollback(self) -> None:
        writer, self._writer = self._writer, None
        if writer is not None:
            writer.transaction.abort()

    @_reported
    def close(self) -> None:
        with self._resources:
            self._snapshots.close()
            self._environment.sync(True)
