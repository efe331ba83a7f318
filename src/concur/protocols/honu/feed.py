"""The lowest part of the record layer: a store's own rows, and its change feed."""

from bisect import bisect_left
from functools import cached_property
from typing import Any

import msgspec
from msgspec.structs import replace

from concur.errors import ConcurError
from concur.messages import decode, encode
from concur.parts.engine import Table
from concur.protocols.honu.settings import Settings
from concur.protocols.honu.stability import State
from concur.protocols.honu.versions import (
    Vector,
    Version,
    join,
)

STEP_ROWS_MAX = 256
"""The default number of rows in one step of background work."""


class FeedTruncated(ConcurError):
    """The change feed no longer holds the requested entries."""


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An entry of the change feed: `key` got `version`, by a local or a remote write."""

    position: int
    key: bytes
    version: Version


class Cursors(msgspec.Struct, frozen=True, array_like=True):
    """How far the background work has come.

    The trees reflect the feed up to `summarised`. `trees` has each tree's prefix with the row at
    which building it goes on, or None once it is built. `history` and `tombstones` are the next
    rows to sweep. The feed ended at `published` when the store last admitted a peer, and at `began`
    when its writer began. `dropped` has the prefixes of trees whose rows are still to be deleted.
    """

    summarised: int = 0
    trees: tuple[tuple[bytes, bytes | None], ...] = ()
    history: bytes = b""
    tombstones: bytes = b""
    published: int = 0
    began: int = 0
    dropped: tuple[bytes, ...] = ()


_change = msgspec.msgpack.Decoder(Change).decode


class Feed:
    """The settings, state, cursors and change feed of the store in `table`."""

    def __init__(self, table: Table) -> None:
        self.table = table

    def reload(self) -> None:
        """Drop the caches."""
        for name in ("settings", "state", "cursors", "head"):
            self.__dict__.pop(name, None)

    @cached_property
    def settings(self) -> Settings:
        """The store's settings."""
        settings: Settings = decode(self.table.get(b"msettings") or b"", Settings)
        return settings

    @cached_property
    def state(self) -> State:
        """The store's replication state."""
        row = self.table.get(b"mstate")
        return State() if row is None else decode(row, State)

    @cached_property
    def cursors(self) -> Cursors:
        """How far the background work has come."""
        row = self.table.get(b"mcursors")
        return Cursors() if row is None else decode(row, Cursors)

    def save(self, state: State) -> None:
        """Replace the replication state, and forget what removed members have announced."""
        if state != self.state:
            for replica in sorted(set(state.removed) - set(self.state.removed)):
                self.table.delete(b"mheard/" + replica.encode())  # grants stay: it may be void
            self.state = state
            self.table.put(b"mstate", encode(state))

    def _advance(self, **cursors: Any) -> None:
        moved = replace(self.cursors, **cursors)
        if moved != self.cursors:
            self.cursors = moved
            self.table.put(b"mcursors", encode(moved))

    # --- the change feed --------------------------------------------------------------------------

    @cached_property
    def head(self) -> int:
        """The position of the feed's last entry. It is searched for, to save each put a write."""
        low = self._position_in_slot(self.cursors.summarised + 1)
        if low <= self.cursors.summarised:
            return self.cursors.summarised
        later = range(low + 1, low + self.settings.feed_max)
        return low + bisect_left(later, True, key=lambda at: self._position_in_slot(at) != at)

    def _slot(self, position: int) -> bytes:
        return b"f" + (position % self.settings.feed_max).to_bytes(4)

    def _position_in_slot(self, position: int) -> int:
        row = self.table.get(self._slot(position))
        return 0 if row is None else _change(row).position

    def _announce(self, key: bytes, version: Version) -> None:
        self.head = position = self.head + 1
        self.table.put(self._slot(position), encode(Change(position, key, version)))

    def changes(self, after: int, limit: int) -> list[Change]:
        """Return up to `limit` entries of the feed that follow the position `after`.

        Raises FeedTruncated if the first has been overwritten.
        """
        if after < max(0, self.head - self.settings.feed_max):
            raise FeedTruncated(
                f"the change feed keeps {self.settings.feed_max} entries, and position {after} is "
                f"{self.head - after} behind: read the keys again and go on from {self.head}"
            )
        positions = range(after + 1, min(self.head, after + limit) + 1)
        return [_change(self.table.get(self._slot(at)) or b"") for at in positions]

    def known(self, own: int | None = None) -> Vector:
        """Return the writes that this store has seen; of its own, those up to `own` if given."""
        return join(self.state.known, [(self.settings.writer, self.head if own is None else own)])

    def publish(self) -> None:
        """Record that peers may hold any write that this store has made so far."""
        self._advance(published=self.head)
