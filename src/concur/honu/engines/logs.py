"""Tell damage in a write-ahead log from the torn tail that a crash leaves.

SQLite and RocksDB replay a log up to its first bad record, and discard the rest without an error. A
durable engine begins a commit only after it has synced the one before. An intact record of a later
commit therefore proves that the bad one was acknowledged. Damage to the very last commit looks like
a torn tail, and cannot be detected.
"""

import mmap
import re
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

from concur._internal.loggers import get_logger
from concur.honu.directory import mixed, sync
from concur.honu.errors import StorageError

UNSYNCED = "unsynced"
"""This file exists while the log may hold commits that were not synced."""

_WORD = 0xFFFFFFFF
_SQLITE_HEADER_BYTES, _FRAME_HEADER_BYTES = 32, 24
_BLOCK_BYTES, _RECORD_HEADER_BYTES = 32 << 10, 7
_ROCKSDB_BATCH = re.compile(rb"[\x01\x02](?=(.{6}\0\0))", re.DOTALL)
"""The type of a record that begins a write batch, then the batch's sequence number."""


def report_damage(log: Path) -> None:
    """Raise StorageError, or only warn if a power loss may have left a hole in an unsynced log."""
    if not (log.parent / UNSYNCED).exists():
        raise StorageError(
            f"{log}: is damaged, and opening it would lose acknowledged writes; restore a backup, "
            f"start again in an empty directory, or create the file {log.parent / UNSYNCED} to "
            "keep only the writes before the damage"
        )
    get_logger("concur.honu").warning("%s: is damaged; its last writes are lost", log)


def mark_log(directory: Path, synced: bool, *logs: Path) -> None:
    """Record whether commits are synced from now on. `logs` may hold some that were not."""
    marker = directory / UNSYNCED
    if marker.exists() == synced:
        sync(*filter(Path.exists, logs))
        marker.unlink() if synced else marker.touch(0o600)
        sync(directory)


@contextmanager
def _mapped(log: Path) -> Iterator[mmap.mmap]:
    with log.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as data:
        yield data


def sqlite_damage(log: Path) -> int | None:
    """Return the offset of damage in SQLite's log, or None (sqlite.org/fileformat2.html, 4.1)."""
    if not log.exists() or log.stat().st_size <= _SQLITE_HEADER_BYTES:
        return None
    with _mapped(log) as data:
        magic, _, page_bytes = struct.unpack_from(">III", data)

        def checksum(content: bytes, previous: bytes) -> bytes:
            low, high = struct.unpack(">II", previous)
            for first, second in struct.iter_unpack(">II" if magic & 1 else "<II", content):
                low = (low + first + high) & _WORD
                high = (high + second + low) & _WORD
            return struct.pack(">II", low, high)

        if checksum(data[:24], bytes(8)) != data[24:32]:
            return 0  # the header is synced before any frame is written
        size = _FRAME_HEADER_BYTES + page_bytes
        frames = range(_SQLITE_HEADER_BYTES, len(data) - size + 1, size)

        def intact(at: int) -> bool:
            if data[at + 8 : at + 16] != data[16:24]:  # the salt of an earlier use of the file
                return False
            previous = 24 if at == frames[0] else at - size + 16
            content = data[at : at + 8] + data[at + _FRAME_HEADER_BYTES : at + size]
            return checksum(content, data[previous : previous + 8]) == data[at + 16 : at + 24]

        after_commits = (at + size for at in reversed(frames[:-1]) if any(data[at + 4 : at + 8]))
        synced = next(filter(intact, after_commits), 0)
        return next((at for at in range(frames.start, synced, size) if not intact(at)), None)


def sqlite_restarted(log: Path) -> bool:
    """Return whether SQLite's log has frames that are newer than its header, as only a copy can.

    Each restart of the log adds one to the first salt, and syncs the header before any frame.
    """
    if not log.exists() or log.stat().st_size <= _SQLITE_HEADER_BYTES:
        return False
    with _mapped(log) as data:
        page_bytes, _, salt = struct.unpack_from(">III", data, 8)
        salts = range(_SQLITE_HEADER_BYTES + 8, len(data) - 3, _FRAME_HEADER_BYTES + page_bytes)
        return any(0 < (int.from_bytes(data[at : at + 4]) - salt) & _WORD < 256 for at in salts)


def rocksdb_logs(directory: Path) -> list[Path]:
    """Return RocksDB's logs that are not empty, the oldest first."""
    logs = [log for log in directory.glob("[0-9]*.log") if log.stat().st_size]
    return sorted(logs, key=lambda log: (len(log.name), log.name))


def rocksdb_damage(directory: Path, replay: Callable[[], int]) -> Path | None:
    """Return a damaged log of RocksDB, or None. `replay` gives the last sequence number it reads.

    A record has a checksum, a length and a type. The search ignores lengths, which may be damaged.
    Raises StorageError if recovery would jump over missing writes from one log to the next.
    """
    logs = rocksdb_logs(directory)
    first_lost = replay() + 1 if logs else 0
    for log in logs:
        with _mapped(log) as data:
            at, zeros = _RECORD_HEADER_BYTES - 1, _first_zero_record(data)
            while found := _ROCKSDB_BATCH.search(data, at):
                at = found.end()
                if at > zeros or 0 < int.from_bytes(found[1], "little") - first_lost < len(data):
                    stored, length = struct.unpack_from("<IH", data, at - _RECORD_HEADER_BYTES)
                    fits = 12 <= length <= -at % _BLOCK_BYTES
                    if fits and stored == _masked_crc32c(data[at - 1 : at + length]):
                        return log
    for earlier, later in pairwise(logs):
        before, after = _sequence_numbers(earlier), _sequence_numbers(later)
        if before and after and before.stop < after.start < first_lost:
            raise mixed(directory, f"{later.name} does not continue {earlier.name}")
    return None


def _sequence_numbers(log: Path) -> range:
    """Return the sequence numbers from a log's first write batch to its last."""
    heads: list[bytes] = []  # a batch begins with its first number and its count
    with _mapped(log) as data:
        for at, length, kind in _records(data):
            start = at + _RECORD_HEADER_BYTES
            if kind in (1, 2):
                heads.append(b"")
            if heads and len(heads[-1]) < 12:
                heads[-1] += data[start : start + min(length, 12)]
    batches = [struct.unpack_from("<QI", head) for head in heads if len(head) >= 12]
    return range(batches[0][0], sum(batches[-1])) if batches else range(0)


def _records(data: mmap.mmap) -> Iterator[tuple[int, int, int]]:
    """Yield the offset, the length and the type of each record in a log of RocksDB."""
    for block in range(0, len(data), _BLOCK_BYTES):
        at, end = block, min(block + _BLOCK_BYTES, len(data))
        while at + _RECORD_HEADER_BYTES <= end:
            length, kind = struct.unpack_from("<HB", data, at + 4)
            yield at, length, kind
            at += _RECORD_HEADER_BYTES + length


def _first_zero_record(data: mmap.mmap) -> int:
    """Return where RocksDB first takes zeros for unused space, and skips to the next block."""
    return next((at for at, length, kind in _records(data) if not length and not kind), len(data))


def _masked_crc32c(content: bytes) -> int:
    crc = _WORD
    for byte in content:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    crc ^= _WORD
    return ((crc >> 15 | crc << 17) + 0xA282EAD8) & _WORD
