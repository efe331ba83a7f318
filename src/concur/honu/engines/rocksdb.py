"""The RocksDB engine: a log-structured merge tree. It needs the `rocksdb` extra."""

import fcntl
from contextlib import ExitStack
from pathlib import Path

from rocksdict import AccessType, BlockBasedOptions, Options, Rdict, WriteBatch

from concur.honu.engines.built_in import BuiltIn, Writes, scratch
from concur.honu.engines.locks import anchored, lasting_lock
from concur.parts.engine import Row


def settings() -> Options:
    """Return the options with which the engine opens a database."""
    options = Options(raw_mode=True)  # bytes only: nothing is pickled
    options.set_keep_log_file_num(2)
    options.set_max_open_files(128)  # by default all tables stay open, whatever `ulimit -n` is
    options.set_write_buffer_size(16 << 20)
    blocks = BlockBasedOptions()
    blocks.set_bloom_filter(10, False)
    options.set_block_based_table_factory(blocks)
    return options


class RocksDB(BuiltIn):
    """The `rocksdb` engine. See `Engine` for the parameters."""

    name = "rocksdb"

    def _open(self, opened: ExitStack) -> None:
        anchor = opened.enter_context(anchored(self.directory))  # RocksDB creates files by path
        if self._read_only:  # rocksdict writes its own settings even so
            files = anchor.absolute().iterdir()
            anchor = opened.enter_context(scratch())
            for file in files:
                if file.suffix in (".sst", ".log") or file.name.startswith(("CURRENT", "MANIFEST")):
                    (anchor / file.name).symlink_to(file)
        self._may_flush = not self._read_only
        access = AccessType.read_only() if self._read_only else AccessType.read_write()
        options = settings()
        families = {"default": options}  # or rocksdict loads the stored ones, without the filter
        self._database = Rdict(str(anchor), options, families, access)
        opened.callback(self._close_database)
        if not self._read_only:
            opened.enter_context(lasting_lock(self.directory / "LOCK", fcntl.F_WRLCK))

    @staticmethod
    def _repair(folder: Path) -> None:
        Rdict.repair(str(folder), settings())

    def _get(self, key: bytes) -> bytes | None:
        return self._database.get(key)

    def _scan(self, start: bytes, stop: bytes, limit: int) -> list[Row]:
        iterator, rows = self._database.iter(), list[Row]()
        try:
            iterator.seek(start)
            while len(rows) < limit and iterator.valid() and (key := iterator.key()) < stop:
                rows.append((key, iterator.value()))
                iterator.next()
            iterator.status()  # an I/O error otherwise looks like the end of the data
        finally:
            del iterator  # a traceback that held it would keep the database open
        return rows

    def _commit(self, writes: Writes) -> None:
        batch = WriteBatch(raw_mode=True)
        for key, value in writes.items():
            batch.delete(key) if value is None else batch.put(key, value)
        self._may_flush = False  # closing would repeat the error of a failed write
        self._database.write(batch)
        if self.durable:
            self._database.flush_wal(True)  # unlike a synced write, this releases the GIL
        self._may_flush = True

    def _close_database(self) -> None:
        try:
            if self._may_flush:
                self._database.close()
        finally:
            del self._database  # without a flush, only this releases the files
