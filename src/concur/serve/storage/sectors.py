"""Groups: what one sync writes, in sectors that each prove that they were written, and whole.

A group is its length and its payload, cut into sectors of 512 bytes, each 4 bytes of checksum and
508 of content, the last one filled up with zeros. The checksum of a sector also covers whose it is:
it starts from the group's seed, made of the journal, the segment, the group's number and its
position, plus the sector's number in the group. So a sector never passes for another one.

**Room.** Before a group is written, its place and a sector more are filled with BLANK, durably. No
sector of a group looks like that, because no checksum is 0 (0 is stored as 1).

**What the last group proves.** A crash in the middle of a write leaves any subset of its sectors;
a group that was synced is there whole. So if every sector of the group is intact or blank, and at
least one is blank, its sync never returned, nothing of it was ever acknowledged, and it may be
dropped. Anything else that is not a whole group is damage: something that was synced has changed.
Zeros prove nothing, nor does the end of the file: they are what disks and file systems leave of
data that they lost, and a crash leaves them only further on, where room was being made.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import Any
from zlib import crc32

from concur.serve.storage.disk import SECTOR_BYTES

CONTENT_BYTES = SECTOR_BYTES - 4
GROUP_BYTES_MAX = (1 << 32) - 1
"""What the length of a group can say."""
BLANK = bytes(4) + b"." * CONTENT_BYTES
"""A sector that waits to be written."""

_MASK = 0xFFFFFFFF
_place = struct.Struct(">IQQQ").pack
_length = struct.Struct(">I")
_word = _length.pack  # a length, or a checksum
_ZEROS = bytes(SECTOR_BYTES)
_PADDING = bytes(CONTENT_BYTES)


class Broken(Exception):
    """A group is neither whole nor provably unsynced. `at` is the byte of the first bad sector."""

    def __init__(self, at: int, how: str = "damaged") -> None:
        super().__init__(f"the sector at byte {at} is {how}")
        self.at = at


def seed_of(journal: int, segment: int, group: int, at: int) -> int:
    """Whose the sectors of a group are: of the `group`-th of that segment, which begins at `at`."""
    return crc32(_place(journal, segment, group, at))


def seal(parts: Sequence[Any], seed: int) -> bytes:
    """The sectors of a group whose payload is `parts`, joined."""
    size = sum(map(len, parts))
    if size > GROUP_BYTES_MAX:
        raise OverflowError(f"a group of {size} bytes, at most {GROUP_BYTES_MAX} expected")
    padding = -(size + 4) % CONTENT_BYTES
    content = b"".join((_word(size), *parts, _PADDING[:padding]))
    sectors: list[Any] = []
    for at in range(0, len(content), CONTENT_BYTES):
        piece = content[at : at + CONTENT_BYTES]
        sectors.append(_word(crc32(piece, seed & _MASK) or 1))
        sectors.append(piece)
        seed += 1
    return b"".join(sectors)


def unseal(data: memoryview, at: int, seed: int) -> tuple[bytes, int] | None:
    """The payload of the group at `at`, and where the next one begins.

    None if there is none, or one whose sync provably never returned, and nothing after it. Raises
    Broken for everything else.
    """
    first = _content(data, at, seed)
    if first is None:  # its length is unknown, so whatever follows must be of this group
        for start in _written(data, at):
            _content(data, start, seed + (start - at) // SECTOR_BYTES)
        return None
    (size,) = _length.unpack_from(first)
    count = -(-(size + 4) // CONTENT_BYTES)
    end = at + count * SECTOR_BYTES
    rest = (_content(data, at + n * SECTOR_BYTES, seed + n) for n in range(1, count))
    pieces = [first, *filter(None, rest)]
    if len(pieces) == count:
        return b"".join(pieces)[4 : 4 + size], end
    for start in _written(data, end):
        raise Broken(start)  # a later group was begun, so this one had been synced
    return None


def from_format_1(data: bytes, reserve_bytes: int) -> bytes:
    """A file whose room was zeros, and made only when it had run out, as it would be now."""
    sectors = (data[at : at + SECTOR_BYTES] for at in range(0, len(data), SECTOR_BYTES))
    room = b"" if len(data) % reserve_bytes else BLANK
    return b"".join(BLANK if sector == _ZEROS else sector for sector in sectors) + room


def _content(data: memoryview, at: int, seed: int) -> memoryview | None:
    """What the sector at `at` holds, None if it is blank. Raises Broken."""
    sector = data[at : at + SECTOR_BYTES]
    if len(sector) < SECTOR_BYTES:
        raise Broken(at, "cut off")
    if sector == BLANK:
        return None
    if not _intact(sector, seed):
        raise Broken(at)
    return sector[4:]


def _written(data: memoryview, at: int) -> Iterator[int]:
    """Where the sectors are, from `at` on, that are neither room nor room in the making."""
    for start in range(at, len(data), SECTOR_BYTES):
        if not BLANK.startswith(bytes(data[start : start + SECTOR_BYTES]).rstrip(b"\0")):
            yield start


def _intact(sector: memoryview, seed: int) -> bool:
    return (crc32(sector[4:], seed & _MASK) or 1) == int.from_bytes(sector[:4], "big")
