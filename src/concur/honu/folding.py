"""Folding the tail into the engine's pages, and cleaning the log behind it."""

import threading
from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import pairwise
from time import monotonic, sleep
from typing import Any, cast

from concur.honu.engines import Engine
from concur.honu.entries import derive, encode
from concur.honu.pages import Checkpoint, PageWriter, Root
from concur.honu.pages.layout import FEED, HISTORY
from concur.honu.tail import Tail, released
from concur.parts.engine import LOST, Table
from concur.protocols.honu.feed import Feed, Ring

FOLD_BYTES = 12 << 20
"""The tail's memory at which a fold begins."""
FULL_RATIO = 1.5
"""Writers wait for the fold once the tail is this many times as large."""
FOLD_INTERVAL_S = 30.0
KEPT_BYTES_MAX = 64 << 20
"""The most folded log that is kept for peers and repairs."""
SMALL_CHANGE_BYTES = 512
"""Changes of this mean size stay in the log while watches may read them: a copy saves little."""


class Folder:
    """The only writer of `engine`. It needs neither the store's writer lock nor the log's lock.

    `check` is called before each fold, and raises if the files must not be written.
    """

    def __init__(
        self, tail: Tail, engine: Engine, check: Callable[[], object] = lambda: None
    ) -> None:
        self.lock = threading.RLock()
        """While it is held, neither the engine nor the start of the log changes."""
        self.error: str | None = None
        """Why the last fold in the background failed, if it did."""
        self.busy_thread: int | None = None
        """The thread that has the engine's transaction."""
        self.upkeep: Callable[[], object] = lambda: None
        """Called by the folding thread, once in each `FOLD_INTERVAL_S`."""
        self._scrubbed = tail.pages.root.scrubbed
        self._tail = tail
        self._engine = engine
        self._check = check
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
        upkeep_s = monotonic() + FOLD_INTERVAL_S
        while self._thread:
            self._due.wait(upkeep_s - monotonic())
            if not self._thread:
                return
            if is_upkeep_due := monotonic() >= upkeep_s:
                upkeep_s = monotonic() + FOLD_INTERVAL_S
            try:
                self.fold()
                if is_upkeep_due:
                    self.upkeep()
                self.error = None
            except Exception as error:  # a user's engine may raise anything
                self.error = str(error)
            self._due.clear()

    def make_room(self) -> None:
        """Have the tail folded. If it is full, wait for that, and raise what folding raises."""
        if not self._thread:
            self.fold()
        elif self._tail.size_bytes >= FULL_RATIO * FOLD_BYTES:
            with released(self._tail.lock), self.lock:
                if self._tail.size_bytes >= FULL_RATIO * FOLD_BYTES:
                    self.fold()
        elif not self._due.is_set() and not self.error:
            self._due.set()

    def scrub(self, duration_s: float) -> None:
        """Verify further pages in the engine, at most up to the last, and replace damaged ones."""
        pages = self._tail.pages
        with self.lock:
            self._check()
            deadline_s = monotonic() + duration_s
            while True:
                with self._tail.lock:
                    self._scrubbed = pages.next_leaf(self._scrubbed)
                    if self._scrubbed:
                        pages.recheck(self._scrubbed)
                if not self._scrubbed or monotonic() >= deadline_s:
                    break
                sleep(0)  # locks are not fair
            if pages.repaired:
                self.fold()

    def fold(self, purge: bool = False) -> None:
        """Move the tail into the engine in one commit, replace damaged pages, and clean the log.

        With `purge`, keep none of the folded log.
        """
        tail, pages = self._tail, self._tail.pages
        with released(tail.lock), self.lock:
            tail.replay()
            if not (tail.size_bytes or pages.repaired or purge):
                return
            self._check()
            try:
                self.busy_thread = threading.get_ident()
                with tail.lock:
                    pages.refresh()  # a commit that raised may have been applied
                    tail.recent = {}
                    now, chain = Checkpoint(tail.head, tail.applied), tail.chain
                    writes, size = tail.writes.copy(), tail.size_bytes
                root = self._commit(writes, now, chain, purge)
                with tail.lock:
                    pages.adopt(root)
                    tail.replace_writes(tail.recent)
                    tail.size_bytes -= size
            finally:
                self.busy_thread = None
                with tail.lock:
                    tail.recent = None
            tail.log.drop_before(root.checkpoints[0].offset)
            self.error = None

    def _commit(self, writes: dict[bytes, Any], now: Checkpoint, chain: int, purge: bool) -> Root:
        self._tail.log.sync()  # the engine must never be ahead of the log
        try:
            writer = PageWriter(self._tail.pages, self._engine.begin())
            _write(writer, writes)
            kept = self._clean(writer, now, purge)
            _replace_damaged(writer)
            root = writer.finish(
                cursor=now.cursor,
                head=now.position,
                chain=chain,
                checkpoints=kept,
                scrubbed=self._scrubbed,
            )
            self._check()
            self._engine.commit()
            return root
        except BaseException:
            self._engine.rollback()
            raise

    def _clean(self, writer: PageWriter, now: Checkpoint, purge: bool) -> tuple[Checkpoint, ...]:
        """Return the checkpoints to keep, and copy what watches need of the rest to the ring.

        A peer gains nothing from much more log than there is data, since it can copy that instead.
        """
        root, kept = writer.root, writer.root.checkpoints
        if now.offset - kept[-1].offset < self._tail.log.segment_bytes // 2 and not purge:
            return kept
        kept += (now,)
        feed_max = Feed(table := cast(Table, writer)).settings.feed_max
        ring = Ring(table, feed_max)
        oldest = now.position - feed_max
        for start, end in pairwise(kept):
            count = end.position - start.position
            is_small = end.offset - start.offset < SMALL_CHANGE_BYTES * count
            is_recent = now.offset - start.offset <= min(2 * root.data_bytes, KEPT_BYTES_MAX)
            if not purge and (is_recent or (is_small and end.position > oldest)):
                break
            changes = self._tail.entries.changes(root, max(start.position, oldest), end.position)
            writer.update(sorted([(ring.slot(each.position), encode(each)) for each in changes]))
            kept = kept[1:]
        return kept


def _write(writer: PageWriter, writes: dict[bytes, Any]) -> None:
    lost = []

    def rows(keys: list[bytes]) -> Iterator[tuple[bytes, bytes | None]]:
        for key in keys:
            row = writes[key]
            if type(row) is int:
                row = derive(key, row, writer.get)
                if row is None:  # damage has destroyed the version since it was replaced
                    lost.append((LOST + key, key + b"\xff"))
            yield key, row

    keys = sorted(writes)
    history = bisect_left(keys, HISTORY)  # first, while the pages have the replaced versions
    writer.update(rows(keys[history:] + keys[:history]))
    writer.update(lost)


def _replace_damaged(writer: PageWriter) -> None:
    """Write each repaired page again, and record the ranges in which rows are lost."""
    done: set[bytes] = set()
    while pending := sorted(writer.repaired.keys() - done):
        first, _, gaps = writer.repaired[pending[0]]
        done.add(pending[0])
        writer.update([(first, writer.get(first))])
        if first.startswith(FEED):  # positions show what the feed lacks
            continue
        for start, stop in gaps:
            writer.update([(LOST + start, max(stop, writer.get(LOST + start) or b""))])
