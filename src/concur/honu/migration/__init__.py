"""Turn a store of format 1 or 2, whose engine held plain rows, into a log and pages.

Hashing the old rows would certify any damage in them, so they are first compared with what those
formats stored twice: the feed, the hash trees' index (rows `i`) and the checksums (rows `~`).
"""

from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from time import monotonic
from typing import cast
from zlib import crc32

import msgspec
from msgspec.structs import replace

from concur._internal.loggers import get_logger
from concur.honu.directory import ENGINE, Directory, torn
from concur.honu.engines import Engine
from concur.honu.engines.built_in import BuiltIn, reading
from concur.honu.migration.logs import log_problem
from concur.honu.policies import Choose
from concur.honu.rebuild import staging_engine, write_store
from concur.honu.sealing import KEY_ROWS, Sealing
from concur.messages import digest, encode
from concur.parts.engine import Row, Table, walk
from concur.protocols.honu.feed import Change
from concur.protocols.honu.records import Records, holds_store
from concur.protocols.honu.versions import Revision, Vector, Version, dots, pack, unpack

PROGRESS_S = 5.0
OLD_ENGINES = ("sqlite", "lmdb", "rocksdb")
UNSEALED_BYTES_MAX = 990
"""A larger row has a checksum: four bytes, which for the state are followed by the feed's head."""

logger = get_logger("concur.honu")
_decode = msgspec.msgpack.decode


def migrate(
    directory: Directory, kind: type[Engine], choose: Choose, sealing: Sealing, target: Path
) -> None:
    """Write the store of `directory` into `target`, unless it is damaged or `choose` raises."""
    folder = directory.path / ENGINE
    with reading(kind, folder, directory.read_only) as engine:
        table = cast(Table, engine)
        checks = not directory.wants_salvage()
        if checks and isinstance(engine, BuiltIn):
            problem = None if directory.is_migrating else log_problem(engine)
            if problem := problem or engine.structural_problem():
                raise torn(folder, problem)
        if not holds_store(table):
            raise directory.damaged("the engine's data is missing")
        records = Records(table)
        choose(records.settings, False)
        logger.info("%s: converting to the current format", directory.path)
        rows = _with_progress(directory.path, walk(table, b""))
        rows = _audited(records, rows, folder) if checks else chain(rows, _disclaimer(records))
        try:
            write_store(
                target, staging_engine(kind), sealing.staged, records.head, _converted(rows)
            )
        except (IndexError, msgspec.DecodeError) as error:
            raise torn(folder, "a row cannot be decoded") from error


def _disclaimer(records: Records) -> Iterator[Row]:
    """Yield rows by which an unchecked site claims no write, since it may lack any."""
    if records.state.ids - {records.settings.replica}:
        yield b"mcursors", encode(replace(records.cursors, began=records.head))
        yield b"mstate", encode(replace(records.state, known=(), stable=(), signed=(), low=()))


def _converted(rows: Iterator[Row]) -> Iterator[Row]:
    for key, row in rows:  # peers compare the bytes of current versions, so encode them alike
        if not key.startswith((b"i", b"s", b"~", b"gfiles", b"mheld/", b"missued/", *KEY_ROWS)):
            yield key, pack(unpack(row)) if key.startswith(b"d") else row


def _with_progress(path: Path, rows: Iterator[Row]) -> Iterator[Row]:
    due, size = monotonic() + PROGRESS_S, 0
    for count, row in enumerate(rows, 1):
        size += len(row[0]) + len(row[1])
        if monotonic() >= due:  # a warning, so that a slow `open` says why by default
            logger.warning("%s: converting: %d rows (%d MB) so far", path, count, size // 10**6)
            due = monotonic() + PROGRESS_S
        yield row


def _audited(records: Records, rows: Iterator[Row], folder: Path) -> Iterator[Row]:
    """Yield `rows`, and raise StorageError if they are not all of one state."""

    def require(holds: object, problem: str) -> None:
        if not holds:
            raise torn(folder, problem)

    def write(version: Version) -> tuple[int, int, bool]:  # its writer may have forked since
        return version.seq, version.time_ns, version.tombstone

    table, head, writer = records.table, records.head, records.settings.writer
    before = max(0, head - records.settings.feed_max)
    changes = (_decode(row, type=Change) for _, row in walk(table, b"f"))
    feed = sorted((each.position, each.key, write(each.version)) for each in changes)
    require([each[0] for each in feed] == [*range(before + 1, head + 1)], "the feed has gaps")
    cursors = records.cursors
    summarised, trees = cursors.summarised, cursors.trees
    sealed = int.from_bytes((table.get(b"~mstate") or b"")[4:])
    require(max(sealed, cursors.published, cursors.began) <= head, "the state is ahead of the data")
    latest = {key: last for _, key, last in feed}
    pending = {key for position, key, _ in feed if position > summarised}
    sums = {prefix: 0 for prefix, building in trees if building is None and summarised >= before}
    for address, row in rows:
        if address == b"mstate" or len(address) + len(row) > UNSEALED_BYTES_MAX:
            seal = table.get(b"~" + address)
            require(not seal or seal[:4] == crc32(row).to_bytes(4), "a row fails its checksum")
        if address.startswith(b"h"):
            past = _decode(row, type=Revision).version
            require(past.seq <= head or past.writer != writer, "the history is ahead of the feed")
        elif address.startswith(b"d"):
            key, held = address[1:], unpack(row)
            own = max([r.version.seq for r in held if r.version.writer == writer], default=1)
            last = latest.pop(key, None)
            fits = (
                own <= head and last in [write(r.version) for r in held] if last else own <= before
            )
            require(fits, "a value does not match the feed")
            for prefix in filter(key.startswith, () if key in pending else sums):
                sums[prefix] ^= hash((key, dots(held)))
        yield address, row
    require(all(is_delete for _, _, is_delete in latest.values()), "a key is missing")
    for prefix, total in sums.items():
        for address, row in walk(table, index := b"i" + digest(prefix)[:8], page=256):
            if (key := address[len(index) + 12 :]) not in pending:  # after its place in the tree
                total ^= hash((key, tuple([dot for dot in _decode(row, type=Vector) if dot[0]])))
        require(not total, "the hash tree does not match the data")
