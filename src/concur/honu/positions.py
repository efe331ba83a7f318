"""The positions that watches show, which tell one history of the change feed from another.

The feed numbers its entries without gaps, so a restored store reuses the numbers of the entries
that it has lost, and all sites use the same ones. A position is therefore an entry's number plus an
offset. The offset grows by a large, random amount when a store is opened from copied files, and
when it first meets a peer. A position from another history then almost certainly lies in a gap.

The row `g` lists the offsets, and `gfiles` identifies the files that the store was last opened in.
"""

from concur.errors import BadInput
from concur.messages import decode, digest, encode
from concur.protocols.honu.records import FeedTruncated, Records

JUMP_BYTES = 5
"""A jump is below 2**40, so positions stay exact in a JSON number for thousands of restores."""

Offsets = tuple[tuple[int, int], ...]
"""Ascending pairs of an entry's number, and the offset of the entries after it."""


class UnknownPosition(FeedTruncated, BadInput):
    """A position does not come from this store's feed, as it is now."""


class Positions:
    """Converts between the numbers of the entries in the feed of `records`, and their positions."""

    def __init__(self, records: Records) -> None:
        self._records = records
        row = records.table.get(b"g")
        self._offsets: Offsets = () if row is None else decode(row, Offsets)

    def of(self, number: int) -> int:
        """Return the position of the entry `number`."""
        return number + max([offset for at, offset in self._offsets if at < number], default=0)

    def number(self, position: int) -> int:
        """Return the number of the entry at `position`. Raises UnknownPosition.

        A position may be counted back from a later one, even across a jump or past the first entry.
        """
        offsets = [0, *[offset for _, offset in self._offsets]]
        ends = [*[at for at, _ in self._offsets], self._records.head]
        for offset, end in zip(offsets, ends, strict=True):
            if -self._records.settings.feed_max <= position - offset <= end:
                return max(position - offset, 0)
        raise UnknownPosition(
            f"after: {position}, expected a position of this database; it may come from another "
            "site or from before a restore: start a new watch, and read the keys again"
        )

    def jump(self) -> None:
        """Give further entries positions that no other store has used."""
        records = self._records
        step = int.from_bytes(digest(encode((records.settings.writer, records.head)))[:JUMP_BYTES])
        earlier = [each for each in self._offsets if each[0] < records.head]
        self._offsets = (*earlier, (records.head, step + (earlier[-1][1] if earlier else 0)))
        records.table.put(b"g", encode(self._offsets))


def note_files(records: Records, files: bytes, is_continued: bool) -> None:
    """Record the identity of the store's `files`. Jump if they are a copy, which may be behind."""
    if records.table.get(b"gfiles") != files:
        records.table.put(b"gfiles", files)
        if not is_continued:
            Positions(records).jump()
