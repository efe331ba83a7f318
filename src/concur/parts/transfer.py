"""Snapshots: taken every so often, and fetched from another replica by one that lags too far.

A transfer is driven by its receiver, one chunk of `chunk_bytes_max` at a time. A snapshot's
encoding is canonical, so replicas that took one at the same place in the log hold the same bytes,
and a transfer can go on with another source where the first one stopped. What arrives is checked by
a digest and decoded against its declared type; a bad one is thrown away and asked for elsewhere.

Encoding a large one takes long, and a step must not. A driver that saves snapshots in this encoding
may give parts of it (`Node.bind`); then none is encoded here. To take one over does take long, for
one who lags anyway.

An operator may want one at once: to begin an upgrade with a short log, or to have a recent file to
copy. The process of the replica then hands it `TakeSnapshot`, in the replica's own name.
"""

from collections.abc import Iterable
from itertools import islice
from typing import Any, TypeVar

import msgspec

from concur._internal.gc_pause import resting
from concur.effects import Snapshot, SnapshotSaved, Timer
from concur.errors import BadInput
from concur.logs import Mark
from concur.messages import COUNT_MAX, Command, Message, decode, digest, encode
from concur.node import Node, on, seconds
from concur.parts.parameters import LogProtocol
from concur.sessions import Sessions

L = TypeVar("L", bound=LogProtocol)

SNAPSHOT_BYTES_MAX = (1 << 32) - 1
"""A peer that announces a larger snapshot is not believed, and a larger one is not sent: what is
longer has no place in MessagePack."""

UNASKED_MAX = 64
"""Newer snapshots saved since anybody asked for a chunk, after which what is kept encoded is
forgotten. Not by the clock: only who needs to should look at it."""

SILENT_MAX = 2
"""Requests for a chunk that one source leaves unanswered before another one is asked."""


class TakeSnapshot(Message, frozen=True):
    """Save what has been executed, whatever `snapshot_every` says. A replica hears it from itself:
    from the process that it runs in, and from no other (`executed_mark` says what comes of it)."""


class FetchSnapshot(Message, frozen=True):
    """Send the chunk at `offset` of the snapshot at `index` and `mark`; of the newest at 0."""

    index: int
    mark: Mark
    offset: int


class SnapshotChunk(Message, frozen=True):
    """Bytes `offset` and on of a snapshot of `total` bytes with that digest."""

    index: int
    mark: Mark
    total: int
    digest: bytes
    offset: int
    data: bytes


class Outgoing(msgspec.Struct, frozen=True, array_like=True):
    """A snapshot, encoded for receivers, and how many were saved since one asked for it. `total` is
    0 if it is larger than they accept, and `data` empty if the driver has it."""

    index: int
    mark: Mark
    total: int
    digest: bytes
    data: bytes = b""
    unasked: int = 0


def encode_snapshot(snapshot: Snapshot, machine: Any) -> bytes:
    """What travels, and what is saved: the same bytes on every replica that took it there."""
    held = snapshot.machine
    with resting():
        state = None if held is None else machine.snapshot(machine.release(held))
    return encode((snapshot.index, snapshot.mark, state, snapshot.sessions, snapshot.members))


def decode_snapshot(data: bytes, machine: Any) -> Snapshot:
    """Raises BadInput if `data` is none, and whatever the machine does of a state it refuses."""
    kind = tuple[int, Mark, bytes | None, Sessions, tuple[str, ...]]
    with resting():
        index, mark, state, sessions, members = decode(data, kind)
        held = None if state is None else machine.capture(machine.restore(state))
    return Snapshot(index, mark, held, sessions, members)


class Incoming(msgspec.Struct, frozen=True, array_like=True):
    """A transfer under way: which snapshot (`total` 0 while not known), and what has arrived."""

    source: str
    index: int = 0
    mark: Mark = (0, "")
    total: int = 0
    digest: bytes = b""
    parts: tuple[bytes, ...] = ()
    offset: int = 0
    silent: int = 0
    sources: int = 1

    def same(self, m: SnapshotChunk) -> bool:
        return (self.index, self.mark, self.total, self.digest) == (
            m.index, m.mark, m.total, m.digest,
        )  # fmt: skip


class Snapshots(Node[L]):
    """A protocol overrides `is_ahead`, `take_over`, `cut_log` and `executed_mark`, and calls
    `take_snapshot` when it is time and `fetch_snapshot` when it must. If its members change it
    overrides `membership` and `check_snapshot`, too.

    `saved` is the newest snapshot that is durable; `saving` are those on their way, oldest first,
    and `postponed` is the newest of those that were taken meanwhile.
    """

    saved: Snapshot | None = None
    saving: tuple[Snapshot, ...] = ()
    postponed: Snapshot | None = None
    unsaved_bytes: int = 0  # of the commands that were executed since one was taken,
    uncut_bytes: int = 0  # and since that which was saved last, or is being saved
    outgoing: Outgoing | None = None
    incoming: Incoming | None = None

    def is_ahead(self, index: int, mark: Mark) -> bool:
        """Whether a snapshot there has something that this replica has not executed."""
        raise NotImplementedError

    def take_over(self, snapshot: Snapshot) -> None:
        """A fetched snapshot has been installed and is being saved: adapt to it."""
        raise NotImplementedError

    def cut_log(self, snapshot: Snapshot) -> None:
        """`snapshot` is durable: what it covers may be forgotten."""
        raise NotImplementedError

    def membership(self) -> tuple[str, ...]:
        """Who belongs to the system, as a snapshot is to say it (20)."""
        return self.config.members

    def check_snapshot(self, snapshot: Snapshot) -> None:
        """Raise if a fetched one says what `membership` and `executed_mark` never do. Its digest
        proves only that it came as it was sent, and `take_over` believes it."""
        if (snapshot.mark[1], snapshot.members) != ("", self.config.members):
            raise BadInput(f"snapshot of {snapshot.members}, expected {self.config.members}")

    def executed_mark(self) -> Mark | None:
        """The mark of a snapshot of what is executed now; None while none can be taken, because
        what is executed here is not what the rest of the replica's state goes with."""
        return None

    def round_trip_max_s(self) -> float:
        """Return the longest round trip under which the protocol makes progress; 0 if unknown."""
        return 0.0

    def snapshot_sources(self) -> tuple[str, ...]:
        """Replicas that may hold a snapshot."""
        return tuple(r for r in self.config.universe if r != self.id)

    # --- taking them -----------------------------------------------------------------------------

    def is_time(self, index: int, before: int, size: int) -> bool:
        """Whether to take one after `size` bytes of commands, which stand at `index` of the log,
        when `before` had been executed. The log alone decides, so that replicas take the same."""
        every = self.params.snapshot_every
        self.unsaved_bytes += size
        self.uncut_bytes += size
        if (
            self.executed // every == before // every
            and index % every
            and self.unsaved_bytes < self.params.snapshot_every_bytes
        ):
            return False
        self.unsaved_bytes = 0
        return True

    def keeps_up(self) -> bool:
        """Whether snapshots are saved as fast as the log grows. If not, a leader takes no more
        commands for a while."""
        return not self.saving or self.uncut_bytes < self.params.log_bytes_max

    def kept(self, entries_max: int, newest_first: Iterable[tuple[Command, ...]]) -> int:
        """How many entries that a snapshot covers to keep, for replicas that lag a little: so many,
        and no more than `log_bytes_max` of them."""
        left, count = self.params.log_bytes_max, 0
        for commands in islice(newest_first, entries_max):
            for command in commands:
                left -= command.weight
            if left < 0:
                break
            count += 1
        return count

    @on(TakeSnapshot)
    def take_snapshot_now(self, source: str, m: TakeSnapshot) -> None:
        """At a place that others do not take one at, which costs a transfer that goes on with
        another source its beginning, and nothing else."""
        mark = self.executed_mark()
        newest = self.postponed or (self.saving[-1] if self.saving else self.saved)
        if source != self.id or mark is None or not self.executed:
            return
        if newest is None or (newest.index, newest.mark) != (self.executed, mark):
            self.take_snapshot(mark)

    def take_snapshot(self, mark: Mark) -> None:
        """Save what has been executed; after the save that is under way, if there is one."""
        self.keep_snapshot(self.capture(mark, self.membership()))

    def keep_snapshot(self, snapshot: Snapshot) -> None:
        """Save one that was captured, now or earlier."""
        if self.saving:
            self.postponed = snapshot  # not forgotten: a log that is full waits for it
        else:
            self._save(snapshot)

    def _save(self, snapshot: Snapshot) -> None:
        self.saving = (*self.saving, snapshot)
        self.postponed = None
        self.uncut_bytes = self.unsaved_bytes  # it is the newest that was taken
        self.save_snapshot(snapshot)

    @on(SnapshotSaved)
    def snapshot_is_durable(self, index: int) -> None:
        for at, snapshot in enumerate(self.saving):
            if snapshot.index == index:
                self.saving = self.saving[at + 1 :]
                self.saved = snapshot
                self.cut_log(snapshot)
                break
        out = self.outgoing
        if out is not None:  # it may be as large as all that is replicated
            newer = msgspec.structs.replace(out, unasked=out.unasked + 1)
            self.outgoing = newer if newer.unasked <= UNASKED_MAX else None
        if self.postponed is not None and not self.saving:
            self._save(self.postponed)

    def load_saved(self, snapshot: Snapshot | None) -> None:
        """At `Start`: begin from what the disk holds."""
        if snapshot is not None:
            self.install(snapshot)
            self.saved = snapshot

    # --- sending them ----------------------------------------------------------------------------

    @on(FetchSnapshot)
    def send_chunk(self, source: str, m: FetchSnapshot) -> None:
        if source not in self.config.universe:
            return  # it costs too much for anybody to ask
        out = self.outgoing
        offset = m.offset
        if out is None or (out.index, out.mark) != (m.index, m.mark):
            saved = self.saved
            if saved is None:
                return
            if out is None or (out.index, out.mark) != (saved.index, saved.mark):
                out = self.outgoing = self._begin_sending(saved)
            if (out.index, out.mark) != (m.index, m.mark):
                offset = 0  # not what was asked for, but all there is
        if out.unasked:
            self.outgoing = msgspec.structs.replace(out, unasked=0)
        if not 0 <= offset < out.total:
            return
        size = self.params.chunk_bytes_max
        chunk = out.data[offset : offset + size]
        if not out.data:
            part = self._part(out.index, offset, size)
            if part is None or part[:2] != (out.total, out.digest):
                self.outgoing = None  # it is there no more: the next request finds another
                return
            chunk = part[2]
        self.send(source, SnapshotChunk(out.index, out.mark, out.total, out.digest, offset, chunk))

    def _begin_sending(self, saved: Snapshot) -> Outgoing:
        data = b""
        part = self._part(saved.index, 0, 0)
        if part is None:
            data = encode_snapshot(saved, self.machine)
            part = len(data), digest(data), b""
        total, mark, _ = part
        if total > SNAPSHOT_BYTES_MAX:
            self.observe("snapshot_too_large", saved.index, total)
            total, data = 0, b""
        return Outgoing(saved.index, saved.mark, total, mark, data)

    def _part(self, index: int, offset: int, size: int) -> tuple[int, bytes, bytes] | None:
        parts = self._parts
        return None if parts is None else parts(self._path, index, offset, size)

    def offer_snapshot(self, to: str) -> None:
        """The first chunk, to one who asked for what has been cut away; it will ask for more."""
        self.send_chunk(to, FetchSnapshot(0, (0, ""), 0))

    # --- receiving them --------------------------------------------------------------------------

    def fetch_snapshot(self, source: str) -> None:
        """Ask `source` for its newest snapshot, unless a transfer from a live source is active."""
        if self.incoming is None:
            self.incoming = Incoming(source)
            self._ask()
        else:
            self._prefer(source)

    def _prefer(self, source: str) -> None:
        """Replace a silent source by one that has just offered a snapshot.

        The next replica in turn may be down or have no snapshot, and each costs several timeouts.
        """
        incoming = self.incoming
        if incoming is not None and incoming.source != source and incoming.silent >= SILENT_MAX:
            self.incoming = msgspec.structs.replace(incoming, source=source, silent=0)
            self._ask()

    def _ask(self) -> None:
        incoming = self.incoming
        assert incoming is not None
        self.send(incoming.source, FetchSnapshot(incoming.index, incoming.mark, incoming.offset))
        # A source must get a whole round trip before it is replaced, however short `retry_s` is:
        # its answer is ignored afterwards, so the transfer would never end.
        wait_s = max(self.params.retry_s, self.round_trip_max_s() / (SILENT_MAX + 1))
        self.set_timer("transfer", seconds(wait_s))

    @on(Timer("transfer"))
    def transfer_stalled(self) -> None:
        """Ask again; after a while, another replica, which may hold the same snapshot."""
        incoming = self.incoming
        if incoming is None:
            return
        others = self.snapshot_sources()
        gone = incoming.total and not self.is_ahead(incoming.index, incoming.mark)
        if gone or not others or incoming.sources > len(others):
            self.incoming = None
            return
        if incoming.silent < SILENT_MAX:
            self.incoming = msgspec.structs.replace(incoming, silent=incoming.silent + 1)
        else:
            self._turn_to_another(incoming)
        self._ask()

    def _turn_to_another(self, incoming: Incoming) -> None:
        others = self.snapshot_sources()
        at = others.index(incoming.source) if incoming.source in others else -1
        self.incoming = msgspec.structs.replace(
            incoming, source=others[(at + 1) % len(others)], silent=0, sources=incoming.sources + 1
        )

    @on(SnapshotChunk)
    def take_chunk(self, source: str, m: SnapshotChunk) -> None:
        if m.total > SNAPSHOT_BYTES_MAX and source in self.config.universe:
            self.observe("snapshot_refused", m.index, source)
        if not 0 < m.total <= SNAPSHOT_BYTES_MAX or not m.data or m.offset < 0:
            return
        incoming = self.incoming
        if not self.is_ahead(m.index, m.mark) or source not in self.config.universe:
            return
        if incoming is None:
            incoming = Incoming(source)
        elif incoming.source != source:
            self._prefer(source)
            return
        if not incoming.same(m):  # another snapshot than before: begin with its first chunk
            incoming = Incoming(
                source, m.index, m.mark, m.total, m.digest, sources=incoming.sources
            )
        if m.offset == incoming.offset and m.offset + len(m.data) <= m.total:
            incoming = msgspec.structs.replace(
                incoming, parts=(*incoming.parts, m.data), offset=m.offset + len(m.data), silent=0
            )
        elif incoming is self.incoming:
            return  # doubled or late; the next one has been asked for
        self.incoming = incoming
        if incoming.offset < incoming.total:
            self._ask()
        else:
            self._finish_transfer(incoming)

    def _finish_transfer(self, incoming: Incoming) -> None:
        data = b"".join(incoming.parts)
        try:
            if digest(data) != incoming.digest:
                raise BadInput(f"snapshot {incoming.index} from {incoming.source}: wrong digest")
            snapshot = decode_snapshot(data, self.machine)
            if (snapshot.index, snapshot.mark) != (incoming.index, incoming.mark):
                raise BadInput(f"snapshot {incoming.index} holds another, {snapshot.index}")
            if not self.executed <= snapshot.index <= COUNT_MAX >= snapshot.mark[0]:
                raise BadInput(f"snapshot {incoming.index} at {snapshot.mark[0]} cannot be")
            if snapshot.machine is None and self.machine is not None:  # a state only of some
                self.machine.restore(self.machine.snapshot(self.machine.release(None)))
            self.check_snapshot(snapshot)
        except Exception:  # a machine is the user's: it may raise anything on bad bytes
            self.observe("snapshot_refused", incoming.index, incoming.source)
            self.incoming = Incoming(incoming.source, sources=incoming.sources)
            self._turn_to_another(self.incoming)
            self._ask()
            return
        self.incoming = None
        self.cancel_timer("transfer")
        self.install(snapshot)
        self.unsaved_bytes = 0
        self._save(snapshot)
        self.observe("snapshot_installed", snapshot.index)
        self.take_over(snapshot)
