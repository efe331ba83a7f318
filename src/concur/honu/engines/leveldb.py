"""The LevelDB engine: a log-structured merge tree. It needs the `leveldb` extra."""

import fcntl
import os
from contextlib import ExitStack, closing
from itertools import islice
from pathlib import Path
from typing import Any

import plyvel

from concur.errors import BadInput
from concur.honu.engines.built_in import MergeTree, Writes, scratch
from concur.honu.engines.locks import lasting_lock
from concur.parts.engine import Row

_processes: set[int] = set()
"""LevelDB starts its compaction thread once. A forked child would wait for it for ever."""


def connect(directory: Path) -> Any:
    """Return a database with the engine's settings."""
    if _processes - {os.getpid()}:
        raise BadInput(
            "engine leveldb: was used before this process was forked; use it only after the fork, "
            "or start the process with 'spawn'"
        )
    _processes.add(os.getpid())
    return plyvel.DB(
        os.fsencode(directory),
        create_if_missing=not any(directory.glob("*.ldb")),  # creating would delete the tables
        paranoid_checks=True,
        max_open_files=128,
        bloom_filter_bits=10,
    )


def _compact(database: Any) -> None:
    database.compact_range(start=b"\0", stop=b"\xff" * 512)  # without bounds, plyvel does nothing


class LevelDBEngine(MergeTree):
    """The `leveldb` engine. See `Engine` for the parameters."""

    name = "leveldb"

    def _open(self, opened: ExitStack) -> None:
        # LevelDB has no read-only mode, and creates its files by path.
        folder = opened.enter_context(scratch(self.directory)) if self._read_only else self._anchor
        self._database = opened.enter_context(closing(connect(folder)))
        opened.enter_context(lasting_lock(folder / "LOCK", fcntl.F_WRLCK))
        # This empties the log, which would otherwise be replayed into a copy over these files.
        opened.callback(self._database.compact_range, start=b"\0", stop=b"\0")

    @staticmethod
    def _repair(folder: Path) -> None:
        plyvel.repair_db(os.fsencode(folder))
        with closing(connect(folder)) as database:
            _compact(database)  # all tables are now in level 0, where old rows can hide new

    def _compact(self) -> None:
        for _ in range(2):  # the first may only write the log to a table below the levels it merges
            _compact(self._database)

    def _get(self, key: bytes) -> bytes | None:
        value: bytes | None = self._database.get(key, verify_checksums=True)
        return value

    def _scan(self, start: bytes, stop: bytes, limit: int) -> list[Row]:
        with self._database.iterator(start=start, stop=stop, verify_checksums=True) as rows:
            return list(islice(rows, limit))

    def _commit(self, writes: Writes) -> None:
        with self._database.write_batch(transaction=True, sync=self.durable) as batch:
            for key, value in writes.items():
                batch.delete(key) if value is None else batch.put(key, value)
