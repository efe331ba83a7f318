"""An open engine with its locks and its lifetime: what the API and the background services share.

Transactions run one at a time under the writer lock. Reads of current values take only the reader
lock, so they do not wait for a commit. A thread that needs both takes the writer lock first.
"""

import atexit
import os
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NoReturn, TypeVar

from concur._internal.loggers import get_logger
from concur.errors import BadInput, ConcurError
from concur.honu import identity
from concur.honu.audit import audit
from concur.honu.directory import UNCHECKED, Directory, Guard
from concur.honu.engines import BUILT_IN, Engine, engine_class
from concur.honu.engines.base import failure
from concur.honu.engines.locks import DESCRIPTORS
from concur.honu.errors import Closed, Locked, StorageError
from concur.honu.identity import claim_place, new_replica, resume_writer, suspend_writer
from concur.honu.seals import SEALED_ENGINES, Sealing
from concur.parts.engine import Table
from concur.protocols.honu.records import Records, Settings, Ticket, configure, holds_store

T = TypeVar("T")

log = get_logger("concur.honu")

TURNSTILE_S = 0.1
"""The longest that a write gives way to a step, which may itself be waiting for the same thread."""

_open_stores: set["Store"] = set()
_inherited: set[str] = set()
"""The directories that were open at a fork. The engines' libraries keep state for each open file,
which is stale here: SQLite would reuse the index of a log that the parent has since deleted."""
_abandoned: set[tuple[int, int]] = set()
"""The devices and inodes of engine directories that were overwritten while they were open. Their
engines keep their locks and their stale state until the process ends."""


class _Unusable:
    """Takes the engine's place after `close` or a fork, so that no hot path needs a check."""

    def __init__(self, reason: str) -> None:
        self.reason = reason

    def __getattr__(self, name: str) -> NoReturn:
        raise Closed(self.reason)


class Store:
    """A locked directory and the engine in it. All methods are thread-safe.

    `choose` maps the stored settings, or blank ones for a new store, to the settings to use; its
    second argument says whether the store is new.
    """

    def __init__(
        self,
        path: Path,
        engine: str | type[Engine] | None,
        durable: bool,
        choose: Callable[[Settings, bool], Settings],
    ) -> None:
        self.path = path
        self.durable = durable
        self.closed = False
        self.read_lock = threading.RLock()
        """Hold it to call `engine.get` or `engine.scan`."""
        self.listeners: set[Callable[[], object]] = set()
        """Called after each write and on closing, from any thread. They must not block."""
        self.services = ExitStack()
        """Unwound by `close`, while the store still works."""
        self.fetch: Callable[[Ticket], object] = lambda ticket: None
        """Called when a read has to wait for a ticket. It must not block."""
        self._turnstile = threading.Lock()
        """Held by a step. Locks are not fair, so a loop of writes could otherwise starve steps."""
        self._write_lock = threading.RLock()
        self._close_lock = threading.RLock()
        self._in_transaction = False
        self._has_writer = False
        self._guard: Guard | None = None
        self._records: Records | None = None
        self._real_path = os.path.realpath(path)
        if self._real_path in _inherited:
            raise Locked(
                f"{path}: was open when this process was forked; open it only after the fork, or "
                "start the process with 'spawn'"
            )
        kind = None if engine is None else engine_class(engine)
        with ExitStack() as opened:
            try:
                self._directory = Directory(path)
                opened.callback(self._directory.close)
                is_new = self._directory.engine is None
                if not is_new and _inode(self._directory.engine_path) in _abandoned:
                    raise Locked(
                        f"{path}: was overwritten while this process had it open; end the process, "
                        "and copy the backup to a new directory"
                    )
                self.place = identity.host.place(path)
                self._open_engine(kind, choose, opened)
                self._engine_inode = _inode(self._directory.engine_path)
                self._guard = Guard(self._directory, self.engine_name)
                self._files = self._guard.files
                (self._directory.engine_path / UNCHECKED).unlink(missing_ok=True)
                with suppress(StorageError):  # a store on a full disk can still be read
                    self._resume(is_new)
            except OSError as error:
                raise failure(path, error) from error
            self._resources = opened.pop_all()
        _open_stores.add(self)

    def _open_engine(
        self,
        kind: type[Engine] | None,
        choose: Callable[[Settings, bool], Settings],
        opened: ExitStack,
    ) -> None:
        directory, recorded = self._directory, self._directory.engine
        if kind is None and recorded not in (None, *BUILT_IN):
            raise BadInput(f"{self.path}: uses the engine {recorded!r}; pass its class as `engine`")
        kind = kind or engine_class(recorded or "sqlite")
        if recorded is None:
            settings = choose(Settings(replica=new_replica()), True)
            directory.start_creation(kind.name)
        elif recorded != kind.name:
            raise BadInput(f"{self.path}: uses the engine {recorded!r}, not {kind.name!r}")
        elif directory.may_be_copy(recorded):
            audit(kind, directory.engine_path)
        self.engine_name = kind.name
        self._seals = kind.name in SEALED_ENGINES
        self.engine: Any = kind(directory.engine_path, self.durable)
        opened.callback(self._close_engine, self.engine)
        if recorded is None:
            self.settings = self.step(lambda table: configure(table, settings))
            directory.finish_creation()
        elif not self.step(holds_store):
            raise directory.damaged("the engine's data is missing")
        else:
            settings = choose(self.read(lambda records: records.settings), False)
            self.settings = self.step(lambda table: self._reconfigure(table, settings))

    def _reconfigure(self, table: Table, settings: Settings) -> Settings:
        name = Records(table).settings.region
        configure(table, settings)
        records = Records(table)
        if settings.region != name:  # a site that has only moved keeps its name
            claim_place(records, self.place, has_moved=False)
        return records.settings

    def _close_engine(self, engine: Engine) -> None:
        """Close `engine`, unless that would write to files which have replaced its own."""
        guard = self._guard
        is_anchored = self.engine_name in BUILT_IN and DESCRIPTORS.is_dir()
        try:
            if guard is None or not guard.is_lost():
                engine.close()
            elif guard.has_new_files(is_anchored):
                _never_finalize(engine)
                if guard.has_new_files(True):
                    _abandoned.add(self._engine_inode)
                    os.dup(guard.folder)  # keeps the inode from being used again
            else:
                with suppress(StorageError):
                    engine.close()
        finally:
            if guard is not None:
                guard.close()

    def _resume(self, is_new: bool = False) -> None:
        """Settle which writer the store is. Call it before anything adds to the feed."""
        with self._write_lock:
            if not self._has_writer:
                self._transact(
                    lambda records: resume_writer(records, self.place, self._files, is_new), True
                )
                self.settings = self.read(lambda records: records.settings)
                self._has_writer = True

    def change_identity(self, work: Callable[[Records], object]) -> None:
        """Like `write`, for work that may change the store's writer or its id."""
        with self._write_lock:
            self._resume()
            self._transact(work, True)
            self.settings = self.read(lambda records: records.settings)

    def read(self, work: Callable[[Records], T]) -> T:
        """Return `work(records)`, which sees one consistent state and changes nothing."""
        return self._transact(work, True, writes=False)

    def write(self, work: Callable[[Records], T]) -> T:
        """Run `work(records)` in one transaction, commit it, and call the listeners."""
        if not self._has_writer:
            self._resume()
        if self._turnstile.locked() and self._turnstile.acquire(timeout=TURNSTILE_S):
            self._turnstile.release()
        result = self._transact(work, True)
        if self.listeners:
            self.notify()
        return result

    def step(self, work: Callable[[Table], T]) -> T:
        """Like `write`, for work on the bare table, such as a step of the replica node."""
        with self._turnstile:
            result = self._transact(work, False)
        self.notify()
        return result

    def view(self, work: Callable[[Table], T]) -> T:
        """Like `step`, for work that only reads. It holds no lock if the engine has snapshots.

        Raises SnapshotLost if the engine ends the snapshot meanwhile.
        """
        if not self.engine.has_snapshots:
            return self.step(work)
        if self._guard and self._guard.is_lost():
            raise self._guard.error()
        with self.engine.read_snapshot() as snapshot:
            return work(snapshot)

    def _transact(self, work: Callable[[Any], T], with_records: bool, writes: bool = True) -> T:
        with self._write_lock:
            self._require_no_transaction()
            engine, records = self.engine, self._records
            rollback = engine.rollback
            self._records = None  # the caches are valid again only after a commit
            try:
                self._in_transaction = True
                table: Any = Sealing(engine.begin()) if self._seals else engine.begin()
                if not with_records:
                    records = None
                elif records is None:
                    records = Records(table)
                else:
                    records = Records(table)
                result = work(records if with_records else table)
                if self._seals and table.has_new_state:
                    table.seal_state((records or Records(table)).head)
                stepped = Records(table).settings if self._has_writer and not records else None
                if writes and self._guard and self._guard.is_lost(True):
                    raise self._guard.error()
                engine.commit()
            except BaseException:
                rollback()
                raise
            finally:
                self._in_transaction = False
            self._records = records
            if stepped and stepped.writer != self.settings.writer:
                if stepped.replica == self.settings.replica:
                    log.warning(
                        "%s: was rolled back or cloned with its memory; the writes since its last "
                        "exchange now belong to writer %s, and may restore keys deleted since",
                        self.path,
                        stepped.writer,
                    )
                self.settings = stepped
            return result

    def _require_no_transaction(self) -> None:
        if self._in_transaction:
            raise ConcurError(
                f"{self.path}: called during a transaction on the same thread; an update function "
                "or a signal handler may use only `get` and `iter`"
            )

    def notify(self) -> None:
        for listener in self.listeners.copy():
            listener()

    def wait(self, attempt: Callable[[], T], timeout_s: float | None) -> T:
        """Call `attempt` now and after each write, until its result is true or the time is up."""
        result = attempt()
        if result or timeout_s == 0:
            return result
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        changed = threading.Event()
        self.listeners.add(changed.set)
        try:
            while not (result := attempt()):
                left_s = None if deadline is None else deadline - time.monotonic()
                if left_s is not None and left_s <= 0:
                    break
                changed.wait(left_s)
                changed.clear()
            return result
        finally:
            self.listeners.discard(changed.set)

    def close(self) -> None:
        """Stop the services, wait for the operations in progress, and release the directory."""
        with self._write_lock:
            self._require_no_transaction()
        with self._close_lock:
            if self.closed:
                return
            try:
                self.services.close()
            finally:
                with self._write_lock, self.read_lock:
                    with suppress(Exception):  # a failed engine must still close
                        if self._has_writer and self._guard and not self._guard.is_lost():
                            self.read(lambda records: suspend_writer(records, self.place))
                    self._disable(f"{self.path}: the database is closed")
                self.notify()
                self._resources.close()

    def _disable(self, reason: str) -> None:
        self.closed = True
        self.engine = _Unusable(reason)
        self._records = None
        _open_stores.discard(self)

    def _disown(self) -> None:
        """In a forked child, give up the parent's store without touching its files."""
        # Even at exit the engine must not be finalized: it would flush into the parent's files, or
        # wait for threads that the child does not have.
        _never_finalize(self.engine)
        _inherited.add(self._real_path)
        os.close(self._directory.descriptor)
        self.read_lock, self._write_lock, self._close_lock = (threading.RLock() for _ in range(3))
        self._turnstile = threading.Lock()
        self._in_transaction = False
        self.listeners = set()
        self._disable(
            f"{self.path}: was opened before a fork, and belongs to the parent process; open a "
            "database only in the process that uses it"
        )


def _inode(path: Path) -> tuple[int, int]:
    found = path.stat()
    return found.st_dev, found.st_ino


def _never_finalize(engine: Engine) -> None:
    import ctypes

    ctypes.pythonapi.Py_IncRef(ctypes.py_object(engine))


def _disown_all() -> None:
    for store in _open_stores.copy():
        store._disown()


def _close_all() -> None:
    with ExitStack() as stores:
        for store in _open_stores.copy():
            stores.callback(store.close)


os.register_at_fork(after_in_child=_disown_all)
atexit.register(_close_all)
