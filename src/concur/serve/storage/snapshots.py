"""Snapshot files: written beside the loop by a forked child, complete or not there at all.

A snapshot of a large machine takes long to encode. A forked child has the whole state, frozen as it
was, for the price of its page tables; it encodes, writes, syncs and renames, and the loop goes on.
What a child of this process must not do is act like it, so it

* runs no handlers of signals, no `atexit`, no `finally` of its parent: it ends in `os._exit`;
* closes every other file at once: a socket stays connected, a port bound and a lock held as long as
  any process has it;
* writes into a file that the parent made before. If the parent dies, whoever opens the directory
  next removes that file, so that the orphan's rename fails: nothing appears behind anyone's back.

The child loads the snapshot before it writes it, because the log is cut once the file is durable.

A child that dies, or finds the disk full, is told of in the log and tried again after RETRY_S; the
snapshot before stays until a newer one is durable. Where there is no fork, a thread does the work;
a disk that is not `concurrent` gets it done at once.
"""

import contextlib
import gc
import logging
import os
import re
import signal
import struct
import sys
import threading
import time
import warnings
from collections import deque
from collections.abc import Callable
from typing import Any, NoReturn
from urllib.parse import quote, unquote

import msgspec

from concur.effects import Snapshot
from concur.errors import ConcurError
from concur.machines.base import Machine
from concur.messages import digest
from concur.parts.transfer import decode_snapshot, encode_snapshot
from concur.serve.storage.disk import Damaged, Disk, Mismatch
from concur.serve.storage.identity import ADVICE

NICE = 5
"""Of a child: the loop comes first. On a busy core it gets a quarter, for the log grows too."""

RETRY_S = 5.0
"""Between two attempts to save the same snapshot."""

FILES_MAX = 1 << 20
"""A child closes files with lower numbers: more than a process has, and soon done where each takes
a system call."""

_MAGIC = b"concur snapshot 2\n"
_HEAD = struct.Struct(f">{len(_MAGIC)}s16s16sQ")
"""The magic word; digests of the file's name and of what follows, and how long that is."""
_NAME = re.compile(r"snapshot-(.+)-(\d{12,})")

_log = logging.getLogger("concur.serve.snapshots")


class Unloadable(ConcurError):
    """The machine cannot restore its own snapshot, which therefore must not replace the log."""


def name_of(place: str, path: str, index: int) -> str:
    node = f"{place}/{path}" if path else place
    return f"snapshot-{quote(node, safe='')}-{index:012}"


def owner_of(name: str) -> tuple[str, str, int] | None:
    """The place, the path and the index of a snapshot file; None if it is none."""
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    place, _, path = unquote(match[1]).partition("/")
    return place, path, int(match[2])


def content(name: str, snapshot: Snapshot, machine: Machine[Any, Any]) -> bytes:
    """Return the contents of the file `name`: a header and the encoded snapshot.

    Raises Unloadable if a node could not start from it.
    """
    data = encode_snapshot(snapshot, machine)
    try:
        decode_snapshot(data, machine)
    except MemoryError:
        raise
    except Exception as error:  # a user's machine may raise anything
        raise Unloadable(
            f"the machine cannot restore its own snapshot ({error}), so the log is kept; correct "
            "its restore() or the return annotation of its initial(), and restart the node"
        ) from None
    return _HEAD.pack(_MAGIC, digest(name.encode()), digest(data), len(data)) + data


def head_of(file: int) -> tuple[int, int, bytes]:
    """Where the encoded snapshot begins in an open file, its length and digest. Raises ValueError
    if there is none."""
    try:
        magic, _, digest, size = _HEAD.unpack(os.pread(file, _HEAD.size, 0))
    except struct.error:
        magic = b""
    if magic != _MAGIC:
        raise ValueError("no snapshot")
    return _HEAD.size, size, digest


def read_snapshot(disk: Disk, name: str, machine: Machine[Any, Any]) -> Snapshot:
    """Raises Damaged if the file is not whole, Mismatch if the machine does not take its state."""
    raw = disk.read(name)
    data = raw[_HEAD.size :]
    if raw[: _HEAD.size] != _HEAD.pack(_MAGIC, digest(name.encode()), digest(data), len(data)):
        raise Damaged(f"{disk}: {name} is damaged, or holds another snapshot; {ADVICE}")
    try:
        return decode_snapshot(data, machine)
    except Exception as error:  # a machine is the user's: it may raise anything
        raise Mismatch(
            f"{disk}: {name}: {error}, expected a snapshot of machine {machine.name}"
        ) from None


class Job(msgspec.Struct, eq=False):
    """A snapshot to be saved as `name`; `done` is told when it is durable."""

    name: str
    encode: Callable[[], bytes]
    done: Callable[[], None]


class Saver:
    """Saves one snapshot after the other. Not for several threads: `completed` tells the caller's
    thread what is done, once `fd` is readable."""

    def __init__(self, disk: Disk, clock: Callable[[], float] = time.monotonic) -> None:
        self.disk = disk
        self.clock = clock
        self.fd, self._told = os.pipe()
        os.set_blocking(self.fd, False)
        self._queue: deque[Job] = deque()
        self._ends: deque[str] = deque()  # of the job under way: its error, "" if there is none
        self._waiter: threading.Thread | None = None
        self._child = 0
        self._busy = False
        self.retry_at: float | None = None
        self.error = ""  # of the last attempt that ended
        self.failures = 0

    def save(self, job: Job) -> None:
        self._queue.append(job)
        self.start()

    def start(self) -> None:
        """Begin the next job, unless one is under way or failed a moment ago."""
        if self._busy or not self._queue:
            return
        if self.retry_at is not None and self.clock() < self.retry_at:
            return
        self.retry_at = None
        self._busy = True
        job = self._queue[0]
        scratch = f"{job.name}.part"
        try:
            self.disk.remove(scratch)
            file = self.disk.create(scratch)
        except OSError as error:
            self._end(str(error))
            return
        if not self.disk.concurrent:
            self._end(_attempt(self.disk, job, file))
            self.disk.close(file)
        elif hasattr(os, "fork"):
            try:
                self._fork(job, file)
            except OSError as error:  # no memory, or too many processes
                self._end(f"no child process: {error}")
            self.disk.close(file)
        else:
            self._wait(self._work, job, file)

    def completed(self) -> list[Job]:
        """The jobs that are done since the last call; begins the next one."""
        with contextlib.suppress(BlockingIOError):
            while os.read(self.fd, 64):
                pass
        done = []
        while self._ends:
            error = self.error = self._ends.popleft()
            self._reap()
            self._busy = False
            job = self._queue[0]
            if error:
                self.failures += 1
                _log.error(
                    "%s: saving %s failed: %s; next attempt in %g s",
                    self.disk, job.name, error, RETRY_S,
                )  # fmt: skip
                with contextlib.suppress(OSError):
                    self.disk.remove(f"{job.name}.part")
                self.retry_at = self.clock() + RETRY_S
            else:
                self._queue.popleft()
                done.append(job)
                self.start()
        return done

    def close(self) -> None:
        """Give up what is under way."""
        self._queue.clear()
        if self._child:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._child, signal.SIGKILL)
        self._reap()
        os.close(self.fd)
        os.close(self._told)

    # --- in the parent ----------------------------------------------------------------------------

    def _reap(self) -> None:
        """The child has ended, or is about to. Only here is it waited for, so that until then its
        process id is nobody else's."""
        if self._waiter is not None:
            self._waiter.join()
            self._waiter = None
        if self._child:
            with contextlib.suppress(ChildProcessError):  # somebody waits for all children
                os.waitpid(self._child, 0)
            self._child = 0

    def _end(self, error: str) -> None:
        self._ends.append(error)
        os.write(self._told, b"\0")

    def _wait(self, target: Callable[..., None], *arguments: Any) -> None:
        self._waiter = threading.Thread(target=target, args=arguments, daemon=True)
        self._waiter.start()

    def _work(self, job: Job, file: int) -> None:
        """In a thread of its own, where there is no fork."""
        try:
            self._end(_attempt(self.disk, job, file))
        finally:
            self.disk.close(file)

    def _fork(self, job: Job, file: int) -> None:
        hear, tell = os.pipe()
        # No handler of a signal may run in the child, which would think itself the parent.
        before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            with warnings.catch_warnings():
                # Of threads that hold locks: the child touches nothing that another thread has.
                warnings.simplefilter("ignore", DeprecationWarning)
                child = os.fork()
            if child == 0:
                _be_child(self.disk, job, file, tell)
            self._child = child
        except OSError:
            os.close(hear)
            raise
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)
            os.close(tell)
        self._wait(self._hear, hear)

    def _hear(self, hear: int) -> None:
        """In a thread of its own: wait for the child's last words, and the end of them."""
        words = b""
        while part := os.read(hear, 4096):
            words += part
        os.close(hear)
        if sys.platform == "linux":  # it may be long in ending, and the loop must not wait for that
            with contextlib.suppress(ChildProcessError):
                os.waitid(os.P_PID, self._child, os.WEXITED | os.WNOWAIT)
        if words == b"done":
            self._end("")
        else:
            self._end(words.decode("utf-8", "replace") or "the child process died")


def _attempt(disk: Disk, job: Job, file: int) -> str:
    """Write the file and give it its name. What was wrong, else nothing."""
    try:
        disk.write(file, job.encode(), 0)
        disk.sync(file)
        disk.rename(f"{job.name}.part", job.name)
        disk.sync_names()
    except Exception as error:
        return f"{type(error).__name__}: {error}"
    return ""


def _be_child(disk: Disk, job: Job, file: int, tell: int) -> NoReturn:
    """The whole life of a child process."""
    status = 1
    try:
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_DFL)
        at = 0
        for kept in sorted((file, tell)):
            os.closerange(at, kept)
            at = kept + 1
        os.closerange(at, FILES_MAX)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        gc.disable()
        os.nice(NICE)
        error = _attempt(disk, job, file)
        os.write(tell, error.encode() if error else b"done")
        status = 1 if error else 0
    finally:
        os._exit(status)


def newest(disk: Disk) -> dict[tuple[str, str], int]:
    """The index of the newest snapshot file by (place, path)."""
    found: dict[tuple[str, str], int] = {}
    for name in disk.names():
        owner = owner_of(name)
        if owner is not None:
            place, path, index = owner
            found[place, path] = max(index, found.get((place, path), -1))
    return found


def remove_older(disk: Disk, keep: dict[tuple[str, str], int]) -> None:
    """Remove every snapshot that is older than `keep` says."""
    older = []
    for name in disk.names():
        owner = owner_of(name)
        if owner is None:
            continue
        place, path, index = owner
        if index < keep.get((place, path), 0):
            older.append(name)
    disk.discard(older)


def refuse_missing(
    disk: Disk, found: dict[tuple[str, str], int], expected: dict[tuple[str, str], int]
) -> None:
    """Raise Damaged unless every snapshot that the journal relies on is there, or a newer one."""
    for (place, path), index in expected.items():
        if found.get((place, path), -1) < index:
            raise Damaged(f"{disk}: {name_of(place, path, index)} is missing; {ADVICE}")
