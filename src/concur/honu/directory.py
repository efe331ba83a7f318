"""A database's directory: its lock, and the manifest that records the format and the engine.

A new directory gets a draft of the manifest first, and the manifest's final name only after the
engine holds the store. A crash in between leaves a directory that the next `open` recognises and
starts again; a store whose engine files were lost is never mistaken for a new one. A backup's draft
has another name, so that an interrupted backup is refused and not taken for an empty database.

What is created here is private to its owner. The mode of an existing directory is left alone, since
its owner may have opened it to others on purpose.
"""

import fcntl
import os
import shutil
import threading
from contextlib import suppress
from pathlib import Path
from time import monotonic

import msgspec

from concur.errors import BadInput
from concur.honu.errors import Locked, StorageError

FORMAT = 1
"""The version of the directory's layout and of the built-in engines' schemas."""

MANIFEST = "honu.json"
DRAFT = "honu.json.new"
PARTIAL = "honu.json.partial"
ENGINE = "engine"
USED = "honu.used"
"""Writes keep replacing a random token in this file, so that a copy over it is noticed. The
identity of the files follows it, so that a copy elsewhere is noticed before the engine reads it."""
TOKEN_S = 0.001
"""Writes share a token for this long, since replacing it takes three system calls."""
UNCHECKED = "unchecked"
"""An operator creates this file in the engine's directory to open a copy without the audit."""
IGNORED = {"lost+found", ".DS_Store", USED}
LASTING_FILES = {"sqlite": "data.sqlite", "lmdb": "data.mdb", "rocksdb": "LOCK"}
"""For each built-in engine, a file that only it has, and that it never replaces."""


class Directory:
    """An exclusively locked directory. `engine` is the recorded name, or None if it is new.

    With `empty`, a directory that holds anything is bad input.
    """

    def __init__(self, path: Path, empty: bool = False) -> None:
        self.path = path
        self.engine_path = path / ENGINE
        if path.exists() and not path.is_dir():
            raise BadInput(f"{path}: is a file, expected a directory")
        self._existed = path.exists()
        for folder in reversed((path, *path.parents)):
            if not folder.exists():
                folder.mkdir(0o700 if folder == path else 0o777, exist_ok=True)
                sync(folder.parent)
        self.descriptor = os.open(path, os.O_RDONLY)
        try:
            self._lock()
            if empty and set(os.listdir(path)) - IGNORED:
                raise BadInput(f"{path}: is not empty, expected a new or empty directory")
            self.engine = self._recorded_engine()
        except BaseException:
            os.close(self.descriptor)
            raise

    def start_creation(self, engine: str, draft: str = DRAFT) -> None:
        """Claim the directory, and give the engine an empty one."""
        (self.path / draft).touch(0o600)
        (self.path / draft).write_bytes(msgspec.json.encode({"format": FORMAT, "engine": engine}))
        sync(self.path / draft, self.path)
        if self.engine_path.exists():
            shutil.rmtree(self.engine_path)
        self.engine_path.mkdir(0o700)

    def finish_creation(self, draft: str = DRAFT) -> None:
        sync(self.engine_path, self.path)
        (self.path / draft).rename(self.path / MANIFEST)
        sync(self.path)
        (self.path / USED).touch(0o600)

    def abandon_backup(self) -> None:
        """Remove what a failed backup has created."""
        if self.engine_path.exists():
            shutil.rmtree(self.engine_path)
        for name in (MANIFEST, PARTIAL, USED):
            (self.path / name).unlink(missing_ok=True)
        if not self._existed:
            self.path.rmdir()

    def identify(self, engine: str) -> bytes:
        """Return an identity of the files that survives a crash and a reboot, and no copy."""
        manifest, data = self.path / MANIFEST, self.engine_path / LASTING_FILES.get(engine, "")
        inode = (data if data.exists() else manifest).stat().st_ino
        return b"%016x%016x" % (manifest.stat().st_ctime_ns, inode)

    def may_be_copy(self, engine: str) -> bool:
        """Return False if these very files have been opened before."""
        with suppress(FileNotFoundError):
            used = (self.path / USED).stat()
            if used.st_mtime_ns == used.st_ctime_ns:  # a copy in place may keep the identity
                return not (self.path / USED).read_bytes().endswith(self.identify(engine))
        return True

    def damaged(self, problem: str) -> BadInput:
        return BadInput(f"{self.path}: {problem}; restore it, or start again in an empty directory")

    def close(self) -> None:
        fcntl.flock(self.descriptor, fcntl.LOCK_UN)  # a child being forked may share the descriptor
        os.close(self.descriptor)

    def _lock(self) -> None:
        try:
            fcntl.flock(self.descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Locked(
                f"{self.path}: already open in this process or another; close it there first"
            ) from None

    def _recorded_engine(self) -> str | None:
        names = set(os.listdir(self.path)) - IGNORED
        if PARTIAL in names:
            raise BadInput(f"{self.path}: is a backup that did not finish; delete it")
        if MANIFEST not in names:
            if foreign := names - ({DRAFT, ENGINE} if DRAFT in names else set()):
                raise BadInput(
                    f"{self.path}: holds {min(foreign)!r} and no {MANIFEST}, expected a Honu "
                    "database or an empty directory"
                )
            return None
        try:
            manifest = msgspec.json.decode((self.path / MANIFEST).read_bytes())
        except ValueError:
            manifest = None
        match manifest:
            case {"format": int(version)} if version > FORMAT:
                raise BadInput(
                    f"{self.path}: has format {version}, but this version of Concur reads up to "
                    f"{FORMAT}; upgrade concur-consensus"
                )
            case {"format": 1, "engine": str(engine)}:
                if not self.engine_path.is_dir():
                    raise self.damaged(f"the directory {ENGINE!r} is missing")
                files = sorted({*LASTING_FILES.values()} & {*os.listdir(self.engine_path)})
                if engine in LASTING_FILES and len(files) > 1:
                    raise mixed(self.engine_path, f"it has both {files[0]} and {files[1]}")
                return engine
        raise self.damaged(f"{MANIFEST} is damaged")


class Guard:
    """Notices that the files of an open database were removed or overwritten. They may move."""

    def __init__(self, directory: Directory, engine: str) -> None:
        self._path, self._engine_path = directory.path, directory.engine_path
        self._lost = False
        self.files = directory.identify(engine)
        used = directory.path / USED
        self._root, self._lock, self._renew_at = directory.descriptor, threading.RLock(), 0.0
        data = self._engine_path / LASTING_FILES.get(engine, "")
        self._descriptors: list[int] = []
        with suppress(OSError):  # on a full disk, only the times of a file tell
            self._descriptors.append(os.open(used, os.O_RDWR | os.O_CREAT, 0o600))
        try:
            for path in (used, data, self._engine_path)[len(self._descriptors) :]:
                found = path if path.exists() else directory.path / MANIFEST
                self._descriptors.append(os.open(found, os.O_RDONLY))
            self._used, self._data, self.folder = self._descriptors
            self._token = os.pread(self._used, 64, 0)
            self._renew()
        except BaseException:
            self.close()
            raise

    def is_lost(self, writes: bool = False) -> bool:
        """Return whether a write would miss the files that the next `open` reads.

        With `writes`, the caller is about to commit, which makes all copies so far out of date.
        """
        with self._lock:
            is_due = writes and monotonic() >= self._renew_at
            self._lost = (
                self._lost or not os.fstat(self._data).st_nlink or self._was_copied_over(is_due)
            )
            if is_due and not self._lost:
                self._renew()
                self._renew_at = monotonic() + TOKEN_S
            return self._lost

    def _renew(self) -> None:
        token = os.urandom(8).hex().encode() + self.files
        with suppress(OSError):
            written = os.pwrite(self._used, token, 0)
            self._token = token[:written] + self._token[written:]
        self._seen = os.fstat(self._used)

    def _was_copied_over(self, reads_token: bool) -> bool:
        found, seen = os.fstat(self._used), self._seen
        if not found.st_nlink:  # rsync replaces a file, and does not write into it
            return os.access(USED, os.F_OK, dir_fd=self._root)
        if found.st_ctime_ns == seen.st_ctime_ns and not reads_token:
            return False
        self._seen = found
        # `touch` also sets the time of the last access, and a write does not. A copy that sets
        # both times looks like `touch` or `chmod`, and only its token tells.
        is_written = found.st_mtime_ns != seen.st_mtime_ns and found.st_atime_ns < found.st_mtime_ns
        return is_written or os.pread(self._used, 64, 0) != self._token

    def error(self) -> StorageError:
        return StorageError(
            f"{self._path}: the directory was removed or replaced while the database was open, so "
            "nothing more is written; close the database, and open it again"
        )

    def has_new_files(self, is_anchored: bool) -> bool:
        """Return whether an engine that has lost its files would find others in their place."""
        with suppress(FileNotFoundError, NotADirectoryError):
            return bool(os.listdir(self.folder if is_anchored else self._engine_path))
        return False

    def close(self) -> None:
        while self._descriptors:
            os.close(self._descriptors.pop())


def expand_home(path: str | os.PathLike[str]) -> Path:
    """Return `path` with a leading `~` expanded, unless a directory has that very name."""
    given = os.fspath(path)
    return Path(given if os.path.exists(given.partition("/")[0]) else os.path.expanduser(given))


def mixed(path: Path, evidence: str, logs: str = "") -> StorageError:
    """Return the error for an engine's directory that holds files of two states or stores.

    `logs` names the files without which it would be the state that was copied last.
    """
    repair = f". If the last copy was of a closed database, moving {logs} away gives that copy"
    return StorageError(
        f"{path}: mixes the files of two copies of a database ({evidence}); move {path.parent} "
        f"aside, and copy the backup to a new directory in its place{repair if logs else ''}"
    )


def torn(path: Path, evidence: str) -> StorageError:
    """Return the error for an engine's directory whose contents come from different moments."""
    return StorageError(
        f"{path}: is damaged, mixes two states, or was copied while it was being written "
        f"({' '.join(evidence.split())}); restore another copy, and take copies with `db.backup` "
        "or `concur honu backup`. To salvage values, which may be wrong, create the file "
        f"{ENGINE}/{UNCHECKED} in a copy of it, and open that without `listen` and `peers`"
    )


def sync(*paths: Path) -> None:
    """Flush files or directories to the disk."""
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
