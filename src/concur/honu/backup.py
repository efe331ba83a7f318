"""Copy one consistent state of an open store into a new directory.

The copy goes row by row through the engine's interface, so it works for any engine, and leaves free
pages and logs behind. Its manifest gets its final name last; until then `open` refuses the copy.
"""

import os
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, cast

from concur.errors import BadInput
from concur.honu.directory import PARTIAL, Directory, expand_home
from concur.honu.engines import Engine, Snapshot
from concur.honu.engines.base import failure
from concur.honu.engines.snapshots import SnapshotLost
from concur.parts.engine import Table, walk

if TYPE_CHECKING:
    from concur.honu.store import Store

COMMIT_BYTES = 2 << 20
"""The copy commits after this much data, since an engine may keep a transaction in memory."""


def backup(store: "Store", path: str | os.PathLike[str]) -> None:
    """Back up `store` to `path`, a new or empty directory, and sync it.

    Writes go on meanwhile, unless the engine has no snapshots. Raises BadInput if `path` holds
    anything or is inside the database, StorageError if the copy fails, and Closed.
    """
    if not isinstance(path, str | os.PathLike) or not str(path) or "\0" in str(path):
        raise BadInput(f"path: {path!r}, expected a directory")
    target = Path(os.path.realpath(expand_home(path)))
    has_snapshots = store.engine.has_snapshots  # raises Closed before anything is created
    try:
        if any(each.exists() and each.samefile(store.path) for each in (target, *target.parents)):
            raise BadInput(f"{path}: is inside the database, expected a directory elsewhere")
        with closing(Directory(target, empty=True)) as directory:
            try:
                _fill(directory, store, has_snapshots)
            except BaseException:
                with suppress(OSError):  # what remains is still marked as partial
                    directory.abandon_backup()
                raise
    except OSError as error:
        raise failure(target, error) from error


def _fill(directory: Directory, store: "Store", has_snapshots: bool) -> None:
    source: Engine = store.engine
    while True:
        directory.start_creation(source.name, PARTIAL)
        with suppress(SnapshotLost), closing(type(source)(directory.engine_path, True)) as copy:
            if has_snapshots:
                with source.read_snapshot() as snapshot:
                    _copy(snapshot, copy)
            else:
                store.read(lambda records: _copy(records.table, copy))
            break
    directory.finish_creation(PARTIAL)


def _copy(source: Snapshot, copy: Engine) -> None:
    try:
        table, pending_bytes = copy.begin(), 0
        for key, value in walk(cast(Table, source), b""):
            table.put(key, value)
            pending_bytes += len(key) + len(value)
            if pending_bytes >= COMMIT_BYTES:
                copy.commit()
                table, pending_bytes = copy.begin(), 0
        copy.commit()
    except BaseException:
        copy.rollback()
        raise
