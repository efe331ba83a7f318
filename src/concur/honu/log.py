"""The log: opaque records in segment files, each chained to its predecessor by a hash.

A segment is named after its first offset. It has a header, records, and then zeros, so that most
appends change no metadata. A record is a marker, a length, the payload and a hash. The header also
ends with a hash, so the eight bytes before any offset are the hash of the chain up to there.

A writer holds the lock, writes and syncs a record, and then publishes the new end in the file
`head`. Other processes read up to the published end, without the lock. `head` is synced only on
closing, so it is a lower bound. Each process that takes the lock recovers from there:

| found                                          | cause                      | action            |
| ---------------------------------------------- | -------------------------- | ----------------- |
| zeros, or the end of the file                  | a finished append          | none              |
| whole records                                  | a kill, or a power loss    | sync and publish  |
| a broken record, and nothing synced after it   | a torn write               | cut it off        |
| a broken record before a synced one            | damage                     | `LogDamaged`      |
| a segment that the chain does not reach        | damage, or mixed copies    | `LogDamaged`      |
| another hash at the published end, or none     | a shortened or mixed log   | `LogDamaged`      |
| `head` is unreadable, or unsynced at a reboot  | damage, or a power loss    | scan last segment |

Earlier records, and the headers of their segments, are verified whenever they are read.
"""

import ctypes
import fcntl
import os
import re
import struct
from bisect import bisect_right
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from itertools import pairwise
from pathlib import Path
from threading import RLock
from time import monotonic, sleep
from typing import Any

from xxhash import xxh3_64_intdigest as digest

from concur._internal.loggers import get_logger
from concur.errors import BadInput
from concur.honu.engines.base import RECOVERY, failure, reporting
from concur.honu.errors import Cleaned, LogDamaged, StorageError

Cursor = tuple[int, int]
"""An offset between two records, and the hash of the chain up to it."""
Record = tuple[int, bytes, Cursor]
"""A record's offset, its payload, and the cursor after it."""

logger = get_logger("concur.honu")

FORMAT = 1
HEAD = "head"
SEGMENT_BYTES = 4 << 20
FILL_BYTES_MAX = 256 << 10
OPEN_SEGMENTS_MAX = 16
PATIENCE_S = 30.0
"""How long a process waits for another, which may have been stopped."""
TURN_S = 0.05
"""How long a process gives way to one that was waiting for the lock before it."""

LIBC = ctypes.PyDLL(None)
"""For system calls that do not block. They keep the GIL, which can take 5 ms to get back."""

BOOT = 0
"""Identifies this boot of the machine, if the system tells. Unsynced writes last as long."""
with suppress(OSError):
    BOOT = digest(Path("/proc/sys/kernel/random/boot_id").read_bytes())

_HEADER = struct.Struct("<8sI16sQQ")  # magic, format, log id, offset, hash; after their checksum
_HEAD = struct.Struct("<5Q")  # offset, hash, synced offset, last segment, boot; likewise
_PREFIX = struct.Struct("<4sI")  # marker, length
_HASH = struct.Struct("<Q")
_LINK = struct.Struct("<Q4sI")  # a hash, and the prefix of the next record
_HEAD_BYTES, _ZERO = ctypes.c_size_t(_HASH.size + _HEAD.size), ctypes.c_long(0)
_HeadBuffer = ctypes.c_char * _HEAD_BYTES.value
_NAME = re.compile(r"[0-9a-f]{16}\.log")
_MAGIC = b"honu log"
_SYNCED, _UNSYNCED = _MARKERS = b"\xf5SYN", b"\xf6uns"
"""A record's marker says whether all earlier records were on disk when it was written."""
HEADER_BYTES = _HASH.size + _HEADER.size
FRAME_BYTES = _PREFIX.size + _HASH.size


class _Segment:
    """An open segment. It closes with its last reference, so readers need no lock."""

    def __init__(self, descriptor: int, start: int) -> None:
        self.descriptor, self.start, self.base = descriptor, start, start - HEADER_BYTES

    def read(self, offset: int, size: int | None = None) -> bytes:
        """Return the hash before `offset`, and the `size` bytes from there, or all."""
        if size is None or size > SEGMENT_BYTES:  # a damaged length must not exhaust the memory
            rest = max(os.fstat(self.descriptor).st_size + self.base - offset, 0)
            size = min(size or rest, rest)
        return os.pread(self.descriptor, size + 8, offset - self.base - 8)

    def __del__(self, close: Callable[[int], None] = os.close) -> None:
        close(self.descriptor)


class Log:
    """The log in the folder `directory`, recovered and locked.

    Any thread may read, follow, sync or drop. One at a time may lock, append and unlock.

    `known` is a cursor that the log must reach. With `salvage`, a damaged end is skipped instead of
    refused. With `joins`, the head of another process that has the log open, it is neither
    recovered nor locked.
    """

    @reporting(OSError)
    def __init__(
        self,
        directory: Path,
        durable: bool,
        read_only: bool = False,
        known: Cursor | None = None,
        salvage: bool = False,
        joins: Cursor | None = None,
    ) -> None:
        self.directory, self.durable, self.read_only = directory, durable, read_only
        self.waiting: Callable[[], object] = bool
        """Called repeatedly while another process holds the lock."""
        self.segment_bytes = SEGMENT_BYTES
        self.id = b""
        self.held = False
        """Whether this process has the lock, so that `head` is the end of the log."""
        self.head: Cursor = (0, 0)
        self._synced = self._filled = 0
        self._folder = self._head_file = -1
        self._starts: list[int] = []
        self._open: dict[int, _Segment] = {}
        self._last: _Segment | None = None  # None makes the next append recover first
        self._sync_error: OSError | None = None
        self._following = RLock()
        try:
            with suppress(FileNotFoundError):
                self._folder = os.open(directory, os.O_RDONLY)
                flags = os.O_RDONLY if read_only else os.O_RDWR | os.O_CREAT * (not joins)
                self._head_file = _open(self._folder, HEAD, flags)
            if self._folder < 0 or not self.segments():
                raise self._damaged(0, "it has no segments")
            if joins:
                self.head = max(joins, known or joins)
                self.follow()
            else:
                self._acquire()
                self._find_end(known, salvage)
                self.held = True
        except BaseException:
            self.abandon()
            raise

    @staticmethod
    def create(directory: Path, start: Cursor | None = None, id: bytes | None = None) -> None:
        """Create an empty log in a new folder, whose parent the caller syncs. Raises OSError."""
        id = id or os.urandom(16)
        offset, chain = start = start or (0, digest(id))
        directory.mkdir(0o700)
        give_to_owner(directory, directory.parent)
        _install(directory, _name(offset), _header(id, start))
        _install(directory, HEAD, _seal(_HEAD.pack(offset, chain, offset, offset, 0)))

    # Writing

    def append(self, payload: bytes) -> Cursor:
        """Commit a record, and return the new head. After an exception, `head` tells if it did."""
        last, (offset, chain) = self._last, self.head
        if last is None or offset - last.start >= self.segment_bytes:
            last = self._prepare()
            offset, chain = self.head
        if self._synced != offset and self.durable:
            self.sync()
        chain = digest(payload, chain ^ offset)
        marker = _SYNCED if self._synced == offset else _UNSYNCED
        data = _PREFIX.pack(marker, len(payload)) + payload + _HASH.pack(chain)
        size = len(data)
        end = offset + size
        try:
            if end > self._filled and self.durable and size < FILL_BYTES_MAX // 4:
                data += self._padding(last, end)
            written = os.pwrite(last.descriptor, data, offset - last.base)  # syncs, if durable
            if written < size:
                _write(last.descriptor, data[written:size], offset - last.base + written)
            elif written > size and hasattr(os, "posix_fadvise"):
                # A large write is cached in large folios, which each small one would dirty whole.
                for advice in (os.POSIX_FADV_DONTNEED, os.POSIX_FADV_WILLNEED):
                    os.posix_fadvise(last.descriptor, (offset - last.base) & -4096, 0, advice)
            self.head = head = end, chain
            if self.durable:
                self._synced = end
            self._publish()
        except BaseException as error:
            self._last = None
            with suppress(OSError):
                self._cut(last)
                self._publish()
            if isinstance(error, OSError):
                raise failure(self.directory, error) from error
            raise
        return head

    def _padding(self, last: _Segment, end: int) -> bytes:
        """Return the zeros to write after a record, unless another process has written them."""
        self._filled = os.lseek(last.descriptor, 0, os.SEEK_END) + last.base
        if end <= self._filled:
            return b""
        room = last.start + self.segment_bytes - end
        self._filled = end + max(min(end + 4096, FILL_BYTES_MAX, room), 0)
        return bytes(self._filled - end)

    @reporting(OSError)
    def _prepare(self) -> _Segment:
        """Return the segment for the next record."""
        if self.read_only or self._sync_error:
            raise failure(self.directory, self._sync_error or OSError("the log is read-only"))
        if self._last is None:  # the caller has not seen what a failed append may have left
            self.segments()
            os.fsync(self._folder)
            self._cut(self._segment(self.head[0]))
        if self.head[0] - self._starts[-1] >= self.segment_bytes:
            self.sync()
            self._begin_segment()
        self._last = last = self._segment(self.head[0])
        return last

    @reporting(OSError)
    def roll(self) -> None:
        """Begin a new segment, so that all records so far can be dropped. It needs the lock."""
        if self._prepare().start < self.head[0]:
            self.sync()
            self._begin_segment()

    def _begin_segment(self) -> None:
        self._last, self._filled = None, 0
        _install(".", _name(self.head[0]), _header(self.id, self.head), self._folder)
        self._open = {}
        self.segments()

    def _cut(self, last: _Segment) -> None:
        self._filled = 0
        os.ftruncate(last.descriptor, self.head[0] - last.base)
        self._flush(last)

    def _publish(self) -> None:
        fields = _HEAD.pack(*self.head, self._synced, self._starts[-1], BOOT)
        data = _HASH.pack(digest(fields)) + fields
        if LIBC.pwrite(self._head_file, data, _HEAD_BYTES, _ZERO) != len(data):
            _write(self._head_file, data, 0)

    @reporting(OSError)
    def sync(self) -> None:
        """Put all records up to `head` on disk."""
        offset = self.head[0]
        if self._synced < offset:
            self._flush(self._segment(offset))
            self._synced = max(self._synced, offset)

    def _flush(self, segment: _Segment) -> None:
        if self._sync_error:
            raise self._sync_error
        try:
            os.fsync(segment.descriptor)
        except OSError as error:
            if self._synced < self.head[0]:  # the kernel drops the pages, so a retry would lie
                self._sync_error, self._last = error, None
            raise

    @reporting(OSError)
    def drop_before(self, offset: int) -> None:
        """Delete the segments that end at or before `offset`. The last one always stays."""
        for start, end in pairwise(self.segments()):
            if end <= offset:
                os.unlink(_name(start), dir_fd=self._folder)
        self.segments()

    # Reading

    @reporting(OSError)
    def segments(self) -> list[int]:
        """Return the first offset of each segment, in order."""
        with self._following:
            os.fstat(self._folder)  # `listdir` takes a closed log's -1 for the working directory
            names = [name for name in os.listdir(self._folder) if _NAME.fullmatch(name)]
            starts = sorted([int(name[:16], 16) for name in names])
            if starts and starts != self._starts:
                self._starts, self._open = starts, {}
            return starts

    @property
    def start(self) -> Cursor:
        """The cursor before the oldest record."""
        return self._cursor(self._starts[0])

    @reporting(OSError)
    def read(self, after: Cursor, bytes_max: int = 1 << 20) -> list[Record]:
        """Return the next records: about `bytes_max` at most, and none only at the head."""
        head, offset = self.head, after[0]
        if after == head:
            return []
        if offset >= head[0]:
            raise self._damaged(offset, "it ends too early, or belongs to another copy")
        data = self._fetch(offset, min(bytes_max, head[0] - offset))
        if records := list(_parse(_HASH.pack(after[1]) + data[8:], offset)):
            return records
        raise self._damaged(offset, "a record is missing, or does not match its hash")

    @reporting(OSError)
    def skip(self, offset: int) -> Cursor:
        """Return the cursor before the first intact record beyond `offset`, or else the head."""
        head = self.head
        for start in (offset + 1, *[each for each in self._starts if each > offset]):
            with suppress(LogDamaged):
                for found in _search(self._segment(start).read(start), start, _MARKERS):
                    return min(self._cursor(found), head)
        return head

    def _fetch(self, offset: int, size: int) -> bytes:
        """Like `_Segment.read`, but extend `size` to the end of the first record."""
        segment = self._segment(offset)
        data = segment.read(offset, max(size, FRAME_BYTES))
        needed = int.from_bytes(data[12:16], "little") + FRAME_BYTES
        return data if needed <= size else segment.read(offset, needed)

    @reporting(OSError)
    def _cursor(self, offset: int) -> Cursor:
        return offset, int.from_bytes(self._segment(offset).read(offset, 0), "little")

    def _segment(self, offset: int) -> _Segment:
        starts = self._starts
        if offset < starts[0]:
            raise Cleaned(f"{self.directory}: offset {offset} is no longer in the log")
        start = starts[bisect_right(starts, offset) - 1]
        if segment := self._open.get(start):
            return segment
        flags = os.O_RDONLY if self.read_only else os.O_RDWR | os.O_DSYNC * self.durable
        try:
            segment = _Segment(_open(self._folder, _name(start), flags), start)
        except FileNotFoundError:
            if self.segments() and offset < self._starts[0]:
                return self._segment(offset)
            raise self._damaged(offset, f"{_name(start)} is missing") from None
        header = _unseal(os.pread(segment.descriptor, HEADER_BYTES, 0), _HEADER)
        if header and header[1] > FORMAT:
            raise BadInput(
                f"{self.directory}: has format {header[1]}, but this version of Concur reads up to "
                f"{FORMAT}; upgrade concur-consensus"
            )
        if not header or header[:4] != (_MAGIC, FORMAT, self.id or header[2], start):
            raise self._damaged(offset, f"{_name(start)} has a broken header, or another log's")
        if len(self._open) >= OPEN_SEGMENTS_MAX:
            self._open = {}
        self.id, self._open[start] = header[2], segment
        return segment

    def _damaged(self, offset: int, evidence: str) -> LogDamaged:
        return LogDamaged(
            f"{self.directory}: is damaged, or mixes the files of two copies (at offset {offset}, "
            f"{evidence}); {RECOVERY}",
            offset,
        )

    # Other processes, and recovery

    @reporting(OSError)
    def follow(self) -> Cursor:
        """Advance `head` over the records that other processes have published, and return it."""
        with self._following:
            if self.held:
                return self.head
            if not (found := self._published()):
                self._follow_records()
            elif found[0] >= self.head[0]:
                if found[3] != self._starts[-1]:
                    self.segments()
                self.head, self._synced = found[:2], max(found[2], self._synced)
            return self.head

    def _follow_records(self) -> None:
        """Advance without the file `head`, until the next append repairs that."""
        self.segments()
        self.head = max(self.head, self.start)
        while records := [*_parse(self._fetch(self.head[0], 4096), self.head[0])]:
            self.head = records[-1][2]

    def _published(self) -> tuple[Any, ...] | None:
        """Return the fields of `head`, unless they are damaged or a reboot has voided them."""
        buffer = _HeadBuffer()
        for attempt in range(5 if self._head_file >= 0 else 0):
            if LIBC.pread(self._head_file, buffer, _HEAD_BYTES, _ZERO) > 0 and (
                found := _unseal(buffer.raw, _HEAD)
            ):
                return found if found[0] == found[2] or found[4] == BOOT else None
            sleep(attempt**3 / 1000)  # a read can overlap a write
        return None

    @reporting(OSError)
    def lock(self) -> None:
        """Wait until no other process can append, and advance `head` to the end of the log."""
        if self.held:
            return
        try:
            self._acquire()
            offset, chain = self.follow()
            last = self._segment(offset)
            is_clean = last.read(offset, 8).ljust(16, b"\0") == _HASH.pack(chain) + bytes(8)
            if is_clean and not os.access(_name(offset), os.F_OK, dir_fd=self._folder):
                self._last = self._last and last
            else:
                self._recover(self.head)
            self.held = True
        except BaseException:
            self.unlock()
            raise

    def unlock(self) -> None:
        """Let other processes append."""
        self.held = False
        LIBC.flock(self._folder, fcntl.LOCK_UN)

    def _acquire(self) -> None:
        # File locks are not fair and have no timeout. The next in line holds a lock on `head`.
        started, flags = monotonic(), fcntl.LOCK_EX | fcntl.LOCK_NB
        try:
            while (waited_s := monotonic() - started) < PATIENCE_S:
                is_next = not LIBC.flock(self._head_file, flags)
                if (is_next or waited_s > TURN_S) and not LIBC.flock(self._folder, flags):
                    return
                if waited_s > TURN_S:
                    self.waiting()
                sleep(min(waited_s / 8 + (0 if is_next else 0.0002), 0.005))
        finally:
            LIBC.flock(self._head_file, fcntl.LOCK_UN)
        raise StorageError(
            f"{self.directory.parent}: another process has been in a transaction for "
            f"{PATIENCE_S:g} s, so nothing was written; resume or end it, if it is stopped"
        )

    def _find_end(self, known: Cursor | None, salvage: bool) -> None:
        found, last = self._published(), self.segments()[-1]
        self._synced = found[2] if found else 0
        bounds = [each for each in (known, found and found[:2]) if each]
        try:
            start = max(bounds if found else [*bounds, self._cursor(last)])
            self._recover(start if start[0] >= self._starts[0] else self.start)
        except LogDamaged:
            if not salvage:
                raise
            self.id, self._open = b"", {}
            for offset in self._starts:
                with suppress(LogDamaged):
                    self._segment(offset)  # the oldest intact header has the id
            end = last + os.stat(_name(last), dir_fd=self._folder).st_size
            self._synced = max([end, *[offset for offset, _ in bounds]]) + 1
            self.id, self.head = self.id or os.urandom(16), (self._synced, digest(os.urandom(8)))
            if not self.read_only:
                self._begin_segment()
                self._publish()

    def _recover(self, cursor: Cursor) -> None:
        """Find the end of the log, which is at `cursor` or beyond. See the table above."""
        self.segments()
        while True:
            last, offset = self._segment(cursor[0]), cursor[0]
            data = last.read(offset)
            if data[:8] != _HASH.pack(cursor[1]):
                raise self._damaged(offset, "the last acknowledged record is missing or changed")
            cursor = max([cursor, *[after for _, _, after in _parse(data, offset)]])
            if cursor[0] == offset:
                break
            if not self.read_only:  # after a failed sync, only a new write reaches the disk
                _write(last.descriptor, data[8 : 8 + cursor[0] - offset], offset - last.base)
        if last.start != self._starts[-1] or [*_search(data, offset, (_SYNCED,))]:
            raise self._damaged(offset, "the chain breaks before later records")
        with self._following:
            self.head = cursor
        if not self.read_only:
            if data.count(0, 8) != len(data) - 8:
                if [*_search(data, offset, _MARKERS)]:
                    logger.warning("%s: was not synced; its last writes are lost", self.directory)
                self._cut(last)
            if self._synced < offset or last.start == offset:
                os.fsync(self._folder)
                self.sync()
            with suppress(OSError):  # a store on a full disk can still be read
                self._publish()
            self._last = last

    def close(self) -> None:
        """Sync what can be synced, and release the files."""
        with suppress(OSError, StorageError):
            if not self.read_only and self._folder >= 0:
                self.sync()
                found = self._published()
                if self.held and found and found[:2] == self.head:
                    self._publish()
                os.fsync(self._head_file)
        self.unlock()  # a child being forked may share the descriptor
        self.abandon()

    def abandon(self) -> None:
        """Release the files without a write. In a forked child, the parent keeps its lock."""
        descriptors = self._folder, self._head_file
        self._folder = self._head_file = -1
        self._last, self._open, self.held = None, {}, False
        for descriptor in descriptors:
            if descriptor >= 0:
                os.close(descriptor)


def _parse(data: bytes, offset: int, at: int = 8) -> Iterator[Record]:
    """Yield the intact records from `data[at]` on, which is at `offset` and follows a hash."""
    size = len(data)
    while at + FRAME_BYTES <= size:
        chain, marker, length = _LINK.unpack_from(data, at - 8)
        end = at + length + FRAME_BYTES
        if end > size or marker not in _MARKERS:
            return
        payload = data[at + 8 : end - 8]
        chain = digest(payload, chain ^ offset)
        if (chain,) != _HASH.unpack_from(data, end - 8):
            return
        yield offset, payload, (offset := offset + end - at, chain)
        at = end


def _search(data: bytes, offset: int, markers: tuple[bytes, ...]) -> Iterator[int]:
    """Yield the offsets of the intact records anywhere in `data`, from `_Segment.read(offset)`."""
    for match in re.compile(b"|".join(markers)).finditer(data, 8):
        if record := next(_parse(data, offset + match.start() - 8, match.start()), None):
            yield record[0]


def _name(start: int) -> str:
    return f"{start:016x}.log"


def _header(id: bytes, start: Cursor) -> bytes:
    return _seal(_HEADER.pack(_MAGIC, FORMAT, id, *start))


def _seal(fields: bytes) -> bytes:
    return _HASH.pack(digest(fields)) + fields


def _unseal(data: bytes, layout: struct.Struct) -> tuple[Any, ...] | None:
    return layout.unpack(data[8:]) if data == _seal(data[8:]) else None


def _write(descriptor: int, data: bytes, position: int) -> None:
    while data:
        written = os.pwrite(descriptor, data, position)
        data, position = data[written:], position + written


def _open(folder: int, name: str, flags: int) -> int:
    descriptor = os.open(name, flags | os.O_NOFOLLOW, 0o600, dir_fd=folder)
    if flags & os.O_CREAT:
        give_to_owner(descriptor, folder)
    return descriptor


def _install(directory: Path | str, name: str, data: bytes, parent: int | None = None) -> None:
    """Create a file atomically and durably."""
    with ExitStack() as opened:
        opened.callback(os.close, folder := os.open(directory, os.O_RDONLY, dir_fd=parent))
        with suppress(FileNotFoundError):
            os.unlink("new", dir_fd=folder)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_DSYNC
        opened.callback(os.close, file := _open(folder, "new", flags))
        _write(file, data, 0)
        os.rename("new", name, src_dir_fd=folder, dst_dir_fd=folder)
        os.fsync(folder)


def give_to_owner(file: int | Path, folder: int | Path) -> None:
    """As root, give a new `file` to the owner of `folder`, whose programs must still open it."""
    if os.geteuid() == 0 and (owner := os.stat(folder)).st_uid:
        with suppress(OSError):
            os.chown(file, owner.st_uid, owner.st_gid, follow_symlinks=isinstance(file, int))
