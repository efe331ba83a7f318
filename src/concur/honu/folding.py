"""Folding the tail into the engine's pages, and cleaning the log behind it."""

import threading
from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import pairwise
from typing import Any

from concur.honu.engines import Engine
from concur.honu.entries import derive, encode
from concur.honu.pages import Checkpoint, PageWriter, Root
from concur.honu.tail import Tail
from concur.parts.engine import LOST
from concur.protocols.honu.feed import Feed, Ring

FOLD_BYTES = 12 << 20
"""The tail's memory at which a fold begins. At twice as much, writers wait for it."""
FOLD_INTERVAL_S = 30.0
KEPT_BYTES_MAX = 64 << 20
"""The most folded log that is kept for peers and repairs."""
SMALL_CHANGE_BYTES = 512
"""Changes of this mean size stay in the log while watches may read them: a copy saves little."""


class Folder:
    """The only writer of `engine`. It needs neither the store's writer lock nor the log's lock.

    `check` is called before each fold, and raises if the files must not be written.
    """

    def __init__(self, tail: Tail, engine: Engine, check: Callable[[], object] = bool) -> None:
        self.lock = threading.RLock()
        """While it is held, neither the engine nor the start of the log changes."""
        self.error: str | None = None
        """Why the last fold in the background failed, if it did."""
        self._tail, self._engine, self._check = tail, engine, check
        self._due = threading.Event()
        self._thread: threading.Thread | None = None
        tail.pages.on_damage = lambda first: self._due.set()

    def start(self) -> None:
        """Fold in a thread from now on. Without it, writers fold when the tail is full."""
        self._thread = threading.Thread(target=self._run, name="honu-folding", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """End the thread, if there is one."""
        thread, self._thread = self._thread, None
        self._due.set()
        if thread:
            thread.join()

    def close(self) -> None:
        """Stop, and fold once more. If that fails, the next opening replays the log."""
        self.stop()
        with suppress(Exception):
            self.fold()

    def _run(self) -> None:
        while True:
            self._due.wait(FOLD_INTERVAL_S)
            if not self._thread:
                return
            try:
                self.fold()
            except Exception as error:  # a user's engine may raise anything
                self.error = str(error)
            self._due.clear()
            if not self._thread:
                return

    def make_room(self) -> None:
        """Have the tail folded. If it is full, wait for that, and raise what folding raises."""
        if not self._thread:
            self.fold()
        elif self._tail.size_bytes >= 2 * FOLD_BYTES:
            with self.lock:
                if self._tail.size_bytes >= 2 * FOLD_BYTES:
                    self.fold()
        elif not self._due.is_set() and not self.error:
            self._due.set()

    def fold(self, purge: bool = False) -> None:
        """Move the tail into the engine in one commit, replace damaged pages, and clean the log.

        With `purge`, keep none of the folded log.
        """
        tail, pages = self._tail, self._tail.pages
        with self.lock:
            with tail.lock:
                tail.replay()
                if not (tail.size_bytes or pages.mended or purge):
                    return
                pages.refresh()  # a commit that raised may have been applied
                writes, size, tail.recent = tail.writes.copy(), tail.size_bytes, {}
                head, cursor, chain = tail.head, tail.applied, tail.chain
            try:
                self._check()
                tail.log.sync()
                writer = PageWriter(pages, self._engine.begin())
                _write(writer, writes)
                kept = self._clean(writer, (head, cursor), purge)
                _replace_damaged(writer)
                root = writer.finish(cursor=cursor, head=head, chain=chain, checkpoints=kept)
                self._check()
                self._engine.commit()
            except BaseException:
                self._engine.rollback()
                raise
            with tail.lock:
                pages.root, pages.mended = root, {}
                tail.writes, tail.recent = tail.recent, None
                tail.size_bytes -= size
            tail.log.drop_before(kept[0][1][0])
            self.error = None

    def _clean(self, writer: PageWriter, now: Checkpoint, purge: bool) -> tuple[Checkpoint, ...]:
        """Return the checkpoints to keep, and copy what watches need of the rest to the ring.

        A peer gains nothing from more log than there is data, since it can copy that instead.
        """
        root: Root = writer.root
        table: Any = writer
        kept, segment_bytes = root.checkpoints, self._tail.log.segment_bytes
        if now[1][0] - kept[-1][1][0] < segment_bytes // 2 and not purge:
            return kept
        kept += (now,)
        feed_max = Feed(table).settings.feed_max
        ring, oldest = Ring(table, feed_max), now[0] - feed_max
        for (first, (start, _)), (last, (end, _)) in pairwise(kept):
            is_watched = last > oldest and end - start < SMALL_CHANGE_BYTES * (last - first)
            is_recent = now[1][0] - start <= min(2 * writer.data_bytes, KEPT_BYTES_MAX)
            if (is_watched or is_recent) and not purge:
                break
            changes = self._tail.entries.changes(root, max(first, oldest), last)
            writer.update(sorted([(ring.slot(each.position), encode(each)) for each in changes]))
            kept = kept[1:]
        return kept


def _write(writer: PageWriter, writes: dict[bytes, Any]) -> None:
    def rows(keys: list[bytes]) -> Iterator[tuple[bytes, bytes | None]]:
        for key in keys:
            row = writes[key]
            yield key, derive(key, row, writer.get) if type(row) is int else row

    keys = sorted(writes)
    history = bisect_left(keys, b"h")  # it goes first, while the pages have the replaced versions
    writer.update(rows(keys[history:] + keys[:history]))


def _replace_damaged(writer: PageWriter) -> None:
    """Write each mended page again, and record the ranges in which rows are lost."""
    done: set[bytes] = set()
    while pending := sorted(writer.mended.keys() - done):
        first, _, gaps = writer.mended[pending[0]]
        done.add(pending[0])
        writer.update([(first, writer.get(first))])
        for start, stop in gaps:
            writer.update([(LOST + start, max(stop, writer.get(LOST + start) or b""))])
