"""What the built-in engines share, and reading any engine without changing its files."""

import os
import shutil
import threading
from abc import abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import mkdtemp

from concur._internal.paths import FilePath
from concur.honu.engines.base import Engine, Snapshot, failure, reporting
from concur.honu.errors import Closed
from concur.parts.engine import Row, Table

Writes = dict[bytes, bytes | None]
"""The new value of each key, or None if it was deleted."""

reported = reporting(Exception)  # rocksdict has no exception class of its own for I/O errors


class Buffer:
    """A `Table` of uncommitted writes in front of the committed rows."""

    def __init__(self, engine: "BuiltIn") -> None:
        self._engine = engine
        self.writes: Writes = {}

    def get(self, key: bytes) -> bytes | None:
        return self.writes[key] if key in self.writes else BuiltIn.get(self._engine, key)

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[Row]:
        own = {k: v for k, v in self.writes.items() if start <= k and (stop is None or k < stop)}
        merged = dict(BuiltIn.scan(self._engine, start, stop, limit + len(own))) | own
        return sorted((key, value) for key, value in merged.items() if value is not None)[:limit]

    def put(self, key: bytes, value: bytes) -> None:
        self.writes[key] = value

    def delete(self, key: bytes) -> None:
        self.writes[key] = None


class _LockedSnapshot:
    """A `Snapshot` that reads `rows` under `lock`, until it is closed."""

    def __init__(self, rows: Snapshot, lock: "threading.RLock", resources: ExitStack) -> None:
        self._rows, self._lock = rows, lock
        self._resources = resources
        self._is_closed = False

    def get(self, key: bytes) -> bytes | None:
        with self._lock:
            return self._open_rows().get(key)

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[Row]:
        with self._lock:
            return self._open_rows().scan(start, stop, limit)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            self._resources.close()

    def _open_rows(self) -> Snapshot:
        if self._is_closed:
            raise Closed("the snapshot or its engine is closed")
        return self._rows


class BuiltIn(Engine):
    """An engine that hands a transaction's writes to its library in bulk, and reports errors."""

    _read_only = False

    @reported
    def __init__(self, directory: FilePath, durable: bool) -> None:
        super().__init__(directory, durable)
        self._buffer = Buffer(self)
        self._snapshot_lock = threading.RLock()
        self._snapshots: set[_LockedSnapshot] = set()
        self._replaced: list[Buffer] = []
        """For each snapshot, the rows that later commits have replaced."""
        with ExitStack() as opened:
            self._open(opened)
            self._resources = opened.pop_all()

    @abstractmethod
    def _open(self, opened: ExitStack) -> None:
        """Open the files. `opened` is unwound by `close`."""

    @abstractmethod
    def _get(self, key: bytes) -> bytes | None: ...

    @abstractmethod
    def _scan(self, start: bytes, stop: bytes, limit: int) -> list[Row]: ...

    @abstractmethod
    def _commit(self, writes: Writes) -> None: ...

    @staticmethod
    def _repair(folder: Path) -> None:
        """Rebuild the library's list of its numbered files in `folder`, if it keeps one."""

    def structural_problem(self) -> str | None:
        """Return what is wrong with the library's own structures, if it can check them."""
        return None

    @reported
    def get(self, key: bytes) -> bytes | None:
        return self._get(key)

    @reported
    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[Row]:
        return self._scan(start, b"\xff" * 512 if stop is None else stop, limit)

    @contextmanager
    def read_snapshot(self) -> Iterator[Snapshot]:
        with self._snapshot_lock, ExitStack() as opened:
            snapshot = _LockedSnapshot(self._freeze(opened), self._snapshot_lock, opened.pop_all())
            self._snapshots.add(snapshot)
        try:
            yield snapshot
        finally:
            snapshot.close()
            self._snapshots.discard(snapshot)

    def _freeze(self, opened: ExitStack) -> Snapshot:
        """Return the rows that are committed now, which stay readable until `opened` is unwound."""
        self._replaced.append(rows := Buffer(self))
        opened.callback(self._replaced.remove, rows)
        return rows

    def begin(self) -> Table:
        return self._buffer

    @reported
    def commit(self) -> None:
        if writes := self._buffer.writes:
            with self._snapshot_lock:
                for rows in self._replaced:
                    rows.writes |= {key: rows.get(key) for key in writes}
                self._commit(writes)
        self._buffer.writes = {}

    def rollback(self) -> None:
        self._buffer.writes = {}

    @reported
    def close(self) -> None:
        for snapshot in self._snapshots.copy():
            snapshot.close()
        self._resources.close()


@contextmanager
def scratch(original: Path | None = None) -> Iterator[Path]:
    """Yield a private temporary folder, with a writable copy of `original` if that is given."""
    root, process = Path(mkdtemp(prefix="honu-")), os.getpid()
    try:
        folder = shutil.copytree(original, root / "copy") if original else root
        for each in root.rglob("*"):
            each.chmod(0o700)
        yield folder
    finally:
        if os.getpid() == process:
            shutil.rmtree(root, ignore_errors=True)


def repaired(kind: type[Engine], directory: Path, opened: ExitStack) -> Engine | None:
    """Open a copy of `directory` that the engine's library has repaired, if it has table files."""
    if not (issubclass(kind, BuiltIn) and any(directory.glob("[0-9]*"))):
        return None
    copy = opened.enter_context(scratch(directory))
    try:
        kind._repair(copy)
    except Exception as error:
        raise failure(directory, error) from error
    return opened.enter_context(reading(kind, copy))


@contextmanager
def reading(kind: type[Engine], directory: Path, read_only: bool = True) -> Iterator[Engine]:
    """Open an engine only to read its rows.

    A user's engine has no such mode, so with `read_only` it gets a copy of its files. Otherwise it
    opens in place, since it may find its data or its keys by the path.
    """
    with ExitStack() as opened:
        if issubclass(kind, BuiltIn):
            engine = kind.__new__(kind)
            engine._read_only = True  # a subclass's constructor has no such parameter
            kind.__init__(engine, directory, True)
            yield opened.enter_context(closing(engine))
        else:
            if read_only and any(directory.iterdir()):  # or it keeps its data elsewhere
                directory = opened.enter_context(scratch(directory))
            yield opened.enter_context(closing(kind(directory, True)))
