"""Open a database as its owner or as a guest, and again whenever the owner changes."""

import atexit

# Hooks before a fork run in reverse order. These two take locks that a closing store needs.
import concurrent.futures.thread  # noqa: F401
import logging  # noqa: F401
import os
import threading
from collections.abc import Callable
from contextlib import ExitStack, closing, nullcontext, suppress
from pathlib import Path
from time import monotonic, sleep
from typing import Any, TypeVar, cast
from weakref import WeakSet

from concur._internal.loggers import get_logger
from concur.errors import BadInput, ConcurError
from concur.honu import log
from concur.honu.backup import backup
from concur.honu.directory import LOG, MANIFEST, NEXT, expand_home
from concur.honu.engines import BUILT_IN
from concur.honu.errors import Closed, Locked, StorageError
from concur.honu.opening import Choose, open_store
from concur.honu.services import Services, Wanted
from concur.honu.sharing.channel import FOLLOW_S, OwnerGone, Rank, request_folder
from concur.honu.sharing.guest import Guest, Unanswered
from concur.honu.sharing.owner import Owner
from concur.honu.store import Store
from concur.parts.engine import Row
from concur.protocols.honu.records import Settings, Ticket

T = TypeVar("T")

logger = get_logger("concur.honu")

IDLE_S = 0.1
GIVE_WAY_S = 1.0
"""How long a process leaves the directory to one of a higher rank."""
EXCLUSIVE_S = 2.0
"""How long an exclusive `open` waits for an owner that does not answer."""
FORK_SAFE_ENGINES = "sqlite", "lmdb"
"""The others may keep background threads after closing, which a forked child lacks."""

_handles: set["Handle"] = set()
_forking = threading.local()


def open_exclusively(wanted: Wanted) -> Services:
    """Open the store as its owner for good. Only readers and commands may be its guests."""
    try:
        store, _ = attach(wanted, Rank.EXCLUSIVE)
    except Unanswered as error:
        raise Locked(str(error)) from None
    try:
        (services := Services(store, wanted)).start()
        Owner(services, Rank.EXCLUSIVE)
    except BaseException:
        store.close()
        raise
    return services


def attach(
    wanted: Wanted, rank: Rank, is_first: bool = True, own_at: float = 0.0
) -> tuple[Store, Guest | None]:
    """Open the store as its owner, from the time `own_at` on, or else as a guest.

    Only the first time applies the policies, which another process may change later.
    """
    choose: Choose = wanted.policies.settings_for if is_first else lambda stored, _: stored
    path, read_only = wanted.path, rank == Rank.READER
    timeout_s = EXCLUSIVE_S if rank == Rank.EXCLUSIVE else log.LOCK_TIMEOUT_S
    started, refusal = monotonic(), None
    while monotonic() < started + timeout_s:
        try:
            if monotonic() >= own_at:
                return open_store(path, wanted.engine, wanted.durable, choose, read_only), None
        except Locked as error:
            refusal = error
        with suppress(OwnerGone), ExitStack() as opened:
            guest = opened.enter_context(closing(Guest(path, rank, timeout_s)))
            lower, higher = sorted((rank, guest.welcome.rank))
            if rank.displaces(guest.welcome.rank):
                timeout_s = log.LOCK_TIMEOUT_S
            elif is_first and refusal and lower >= Rank.SHARED and higher == Rank.EXCLUSIVE:
                raise refusal
            else:
                store = _join(wanted, guest, choose, read_only)
                store.resources.push(opened.pop_all())
                return store, guest
        if rank != Rank.EXCLUSIVE and monotonic() > started + GIVE_WAY_S:
            if any((path / name).exists() for name in ("draft", NEXT)):
                started = monotonic()  # a migration takes as long as the data needs
            elif _inode(path) and (path / LOG).exists():
                request_folder(path)
        sleep(FOLLOW_S)
    if refusal and rank == Rank.EXCLUSIVE:
        raise refusal
    raise Locked(
        f"{refusal}. No process answers for it, and earlier versions of Concur cannot share"
        if refusal
        else f"{path}: this engine needs the process that had it before the fork; open it after"
    )


def _join(wanted: Wanted, guest: Guest, choose: Choose, read_only: bool) -> Store:
    if not read_only:
        if not wanted.durable and {"listen", "peers"} & guest.welcome.options.keys():
            raise BadInput("durable: False, but another process replicates the database")
        guest.begin_writing()
    return open_store(wanted.path, wanted.engine, wanted.durable, choose, read_only, guest)


class Handle:
    """Stands for a `Store` and its `Services`, whichever process is the owner.

    A thread calls `tend`, unless `is_tended` is false, as in a simulation.
    """

    is_tended = True
    read_lock = nullcontext()

    def __init__(self, wanted: Wanted, rank: Rank) -> None:
        self.path, self.closed = wanted.path, False
        self.wanted, self._rank = wanted, rank
        self.listeners: set[Callable[[], object]] = set()
        self.differences: tuple[str, ...] = ()
        """The options of this process that another process overrides."""
        self.catch_ups: WeakSet[object] = WeakSet()
        """Waits for the owner's peers, whose progress does not show in the log."""
        self._attached: tuple[Store, Services | Guest] | None = None
        self._lock, self._calls = threading.RLock(), threading.local()
        self._thread: threading.Thread | None = None
        self._closing = threading.Event()
        self._own_at, self._must_give_way, self._has_owned = 0.0, False, False
        self._inode: int | None = None
        self._compared: object = None
        self._attach()
        _handles.add(self)

    def _attach(self) -> tuple[Store, Services | Guest]:
        with self._lock, ExitStack() as opened:
            if self.closed:
                raise Closed(f"{self.path}: the database is closed")
            if self._attached:
                return self._attached
            is_first = self._inode is None
            if not is_first and self._inode != _inode(self.path):
                raise StorageError(
                    f"{self.path}: the directory was moved, removed or replaced while the database "
                    "was open; close the database, and open it again"
                )
            store, guest = attach(self.wanted, self._rank, is_first, self._own_at)
            opened.callback(store.close)
            needs_class = self._rank >= Rank.SHARED  # to take over; `kind` raises without it
            self.engine_name = store.files.kind.name if needs_class else store.engine_name
            self._must_give_way = False
            services = guest or Services(store, self.wanted)
            if is_first and self.wanted.options:
                store.read(self.wanted.cluster)
            if isinstance(services, Services):
                self._has_owned = True
                services.start() if is_first else services.keep_trying()
                if not store.files.is_private:
                    Owner(services, self._rank, lambda: setattr(self, "_must_give_way", True))
            store.listeners.add(self.notify)
            self._inode, self._attached = _inode(self.path), (store, services)
            opened.pop_all()
            self._compare(store, services)
            if self.is_tended and not self._thread:
                self._thread = threading.Thread(target=self._run, name="honu-sharing", daemon=True)
                self._thread.start()
            self.notify()
            return store, services

    def _detach(self, store: Store) -> None:
        with self._lock:
            if self._attached and self._attached[0] is store:
                self._attached = None
                if self._must_give_way:
                    self._own_at = monotonic() + GIVE_WAY_S
                store.close()

    def _compare(self, store: Store, services: Services | Guest) -> None:
        """Report the options of this process that are not in force."""
        if self._rank < Rank.SHARED or self._compared == (store.settings, services):
            return
        self._compared, found = (store.settings, services), []
        if isinstance(services, Guest):
            ours, theirs = self.wanted.given, services.welcome.options
            found = [
                f"{name}: {ours.get(name, 'the default')}, but process {services.welcome.pid} has "
                f"{theirs.get(name, 'the default')}, which applies until it closes the database"
                for name in sorted(ours | theirs if self.wanted.options else ours)
                if ours.get(name) != theirs.get(name)
            ]
        chosen = self.wanted.policies.settings_for(store.settings, True)
        for field, name in (("region", "name"), ("retention",) * 2, ("conflicts",) * 2):
            if getattr(chosen, field) != getattr(store.settings, field):
                found.append(f"{name}: another process has reconfigured it")
        for difference in found:
            if difference not in self.differences:
                logger.warning("%s: %s", self.path, difference)
        self.differences = tuple(found)

    def tend(self) -> None:
        """Give way, take over or follow, as far as no call of the application does."""
        if (attached := self._attached) and self._must_give_way:
            self._detach(attached[0])
        if self._rank >= Rank.SHARED or self.listeners:  # an idle reader takes nothing over
            self.run(self._tend)

    def _tend(self, store: Store, services: Services | Guest) -> None:
        if isinstance(services, Guest):
            services.require_owner()
            store.follow()
            if self.catch_ups:
                self.notify()
        else:
            with self._lock:
                services.keep_trying()
        if store.shared and store.log.held:  # an interrupt can make a transaction skip its unlock
            store.share(lambda: store.shared)
        self._compare(store, services)

    def _run(self) -> None:
        problem = ""
        while not self._closing.wait(1 if problem else FOLLOW_S if self.listeners else IDLE_S):
            try:
                self.tend()
                problem = ""
            except Exception as error:  # a user's engine may raise anything
                if problem != str(error) and not self.closed:
                    logger.warning("%s", error)
                problem = str(error)
                self.notify()

    def run(self, work: Callable[[Store, Any], T]) -> T:
        """Return `work(store, services)`. Repeat it if a change of owner has cut it short."""
        calls = self._calls.__dict__
        if outer := calls.get("attached"):  # only the outermost call holds no lock of the store
            return work(*outer)
        while True:
            attached = self._attached or self._attach()
            try:
                calls["attached"] = attached
                return work(*attached)
            except Closed as error:
                if not (attached[0].closed or isinstance(error, OwnerGone)):
                    raise
            finally:
                calls.clear()
            self._detach(attached[0])

    # The part of `Store` that the API uses

    @property
    def settings(self) -> Settings:
        return self.read(lambda records: cast(Settings, records.settings))

    def get(self, key: bytes) -> bytes | None:
        return self.run(lambda store, _: store.get(key))

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> list[Row]:
        return self.view(lambda table: cast(list[Row], table.scan(start, stop, limit)))

    def read(self, work: Callable[[Any], T]) -> T:
        return self.run(lambda store, _: store.read(work))

    def view(self, work: Callable[[Any], T]) -> T:
        return self.run(lambda store, _: store.view(work))

    def write(self, work: Callable[[Any], T]) -> T:
        return self.run(lambda store, _: store.write(work))

    def fetch(self, ticket: Ticket) -> None:
        self.call("fetch", ticket.encode())

    def notify(self) -> None:
        Store.notify(cast(Store, self))

    def wait(self, attempt: Callable[[], T], timeout_s: float | None) -> T:
        return Store.wait(cast(Store, self), attempt, timeout_s)

    def close(self) -> None:
        self._require_no_call()
        self.closed = True
        self._closing.set()
        with self._lock:
            _handles.discard(self)
            if self._attached:
                self._detach(self._attached[0])
        self.notify()
        if self._thread:
            self._thread.join()

    def _require_no_call(self) -> None:
        if self._calls.__dict__:
            raise ConcurError(f"{self.path}: called during a transaction on the same thread")

    # The part of `Services` that the API uses

    @property
    def driver(self) -> Any:
        return self.run(lambda _, each: each.driver if isinstance(each, Services) else None)

    def call(self, operation: str, *arguments: object) -> Any:
        if operation != "address":
            self._require_no_call()
        if self._rank == Rank.READER and operation in Services.CHANGES:
            self.write(bool)  # raises the error for a write
        return self.run(lambda _, services: services.call(operation, *arguments))

    def backup(self, path: str | os.PathLike[str]) -> None:
        def work(store: Store, services: Services | Guest) -> None:
            if isinstance(services, Services):
                services.backup(path)
            elif self.wanted.engine or self.engine_name in BUILT_IN:
                backup(store, path, services.rows())
            else:  # only the application has its engine's class
                services.call("backup", os.fsencode(expand_home(path).absolute()))

        self.run(work)


def _inode(path: Path) -> int:
    with suppress(OSError):
        return path.stat().st_ino if (path / MANIFEST).exists() else 0
    return 0


def _before_fork() -> None:
    """Close each owner's store, since a child cannot share an engine. Both sides attach again."""
    _forking.locks = locks = ExitStack()
    for handle in sorted(_handles, key=id):
        if not handle._calls.__dict__:
            locks.enter_context(handle._lock)
            if handle._attached and isinstance(handle._attached[1], Services):
                handle._detach(handle._attached[0])


def _in_child() -> None:
    for handle in _handles:
        handle._lock, handle._calls = threading.RLock(), threading.local()
        handle._attached, handle._thread, handle.listeners = None, None, set()
        handle._closing = threading.Event()
        if handle._has_owned and handle.engine_name not in FORK_SAFE_ENGINES:
            handle._own_at = float("inf")


def _close_all() -> None:
    with ExitStack() as handles:
        for handle in _handles.copy():
            handles.callback(handle.close)


os.register_at_fork(
    before=_before_fork, after_in_parent=lambda: _forking.locks.close(), after_in_child=_in_child
)
atexit.register(_close_all)
