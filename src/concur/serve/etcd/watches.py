"""Serve watches from the history of the local replica.

A watcher is *synced* if it has had every event before the hub's cursor. The hub reads each new
revision once, and encodes its events once for all synced watchers that select the same ones. Any
other watcher is *behind*: it is new, its client reads slowly, or the revision is a large one. It
reads the history by itself until it reaches the cursor. A slow client thus costs no memory; if it
falls behind a compaction, its watcher is canceled, as in etcd.

One job does all of this, and also handles the streams' requests, so that none of them meets a
revision that only some watchers have had.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Generator, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from concur.machines.coordination import PagedChanges, State
from concur.machines.coordination.commands import upper_bound
from concur.machines.coordination.history import Event, weight
from concur.serve.etcd import errors
from concur.serve.etcd.batching import MACHINE
from concur.serve.etcd.calls import Call, Codec
from concur.serve.etcd.errors import Rejected
from concur.serve.etcd.ranges import PART_BYTES, in_parts
from concur.serve.etcd.schema import pb
from concur.serve.etcd.translation import add_events

if TYPE_CHECKING:
    from concur.serve.etcd.gateway import Gateway

NO_WATCHER = -1
NEVER = -1
"""What etcd gives as the revision of the last compaction, if there has been none."""
NO_PUT, NO_DELETE = 0, 1
STEP = 64
"""Selections or watchers that one step of the job visits."""

KEYS_BYTES_MAX = 8 << 10
"""Size of the bounds of one watcher, which the node holds for as long as it lasts."""

EMPTY_RANGE = "mvcc: watcher range is empty"
DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"


class Selection(NamedTuple):
    """The events that a watcher gets, and their encoding."""

    low: bytes
    high: bytes | None
    puts: bool
    deletes: bool
    previous: bool
    codec: Codec

    def encode(self, events: Sequence[Event]) -> Generator[None, None, list[bytes]]:
        """Return the encoded parts of those `events` that pass the filters, in steps."""
        if not (self.puts and self.deletes):
            events = [event for event in events if (self.puts if event[0][4] else self.deletes)]
        parts: list[bytes] = []
        for some in in_parts(events, lambda event: weight(event[0]) + weight(event[1])):
            if parts:
                yield
            add_events((message := pb.WatchResponse()).events, some, self.previous)
            parts.append(self.codec.part(message, "events"))
        return parts


class Watcher:
    """One watch of a stream. Unless it is synced, `start` is the first revision that it lacks."""

    __slots__ = ("call", "fragment", "id", "idle", "notify", "selection", "start", "synced")

    def __init__(self, call: Call, id: int, selection: Selection, start: int, request: Any) -> None:
        self.call, self.id, self.selection, self.start = call, id, selection, start
        self.fragment, self.notify = request.fragment, request.progress_notify
        self.synced, self.idle = False, True

    def send(self, responses: Sequence[Sequence[bytes]]) -> None:
        self.idle = False
        for pieces in responses:
            self.call.send(pieces)


class WatchStream:
    """One call of `Watch`. It outlives the client's half-close."""

    def __init__(self, gateway: "Gateway", call: Call) -> None:
        self.call, self._hub = call, gateway.watches
        self.watchers: dict[int, Watcher] = {}
        self.blocked: list[Watcher] = []
        self.next_id = 0

    def on_request(self, request: Any) -> None:
        self._hub.enqueue(self, request)

    def on_half_close(self) -> None:
        pass

    def on_close(self) -> None:
        self._hub.close(self)


class WatchHub:
    """The watchers of one node."""

    def __init__(self, gateway: "Gateway") -> None:
        self._gateway, self._limits = gateway, gateway.limits
        self.count = 0
        self._cursor = 0
        self._synced: dict[Selection, dict[Watcher, None]] = {}
        self._starting: dict[Watcher, None] = {}  # their first revision is in the future
        self._behind: deque[Watcher] = deque()
        self._closed: deque[WatchStream] = deque()
        self._requests: deque[tuple[WatchStream, Any, int, int, int]] = deque()
        self._asking: dict[WatchStream, int] = {}  # for progress, up to at least that revision
        self._notified_s = gateway.loop.time()
        self._running = False

    def enqueue(self, stream: WatchStream, request: Any) -> None:
        """Queue a request, with what its client may know by now. Raises Rejected."""
        gateway, size = self._gateway, request.ByteSize()
        replica = gateway.replica
        if len(self._requests) >= self._limits.watchers_max or gateway.is_full():
            raise Rejected(errors.TOO_MANY_REQUESTS)
        gateway.building_bytes += size
        revision = max(replica.revision, replica.state().revision) if replica.ready else 0
        self._requests.append((stream, request, size, revision, replica.compacted))
        self.wake()

    def close(self, stream: WatchStream) -> None:
        """Remove the watchers of a stream that has ended."""
        self._closed.append(stream)
        self.wake()

    def wake(self) -> None:
        """Start the job, since the replica may have executed commands."""
        if not self._running and (self.count or self._requests or self._closed):
            self._running = True
            self._gateway.slicer.run(self._work())

    def _work(self) -> Iterator[None]:
        replica = self._gateway.replica
        try:
            while True:
                yield from self._remove_closed()
                if not replica.ready:
                    self._drop_closed_requests()
                    return
                yield from self._publish(replica.state())
                for _ in range(min(STEP, len(self._requests))):
                    self._handle(*self._requests.popleft())
                for _ in range(min(STEP, len(self._behind))):
                    yield from self._catch_up(self._behind.popleft())
                if self.count:
                    replica.hurry()
                yield from self._report_progress()
                lags = self._cursor <= replica.state().revision
                if not (lags or self._requests or self._behind or self._closed):
                    return
                yield
        finally:
            self._running = False

    # --- requests ---------------------------------------------------------------------------------

    def _handle(
        self, stream: WatchStream, request: Any, size: int, revision: int, compacted: int
    ) -> None:
        self._gateway.building_bytes -= size
        if not stream.call.open:
            return
        revision = revision or self._gateway.replica.revision
        match request.WhichOneof("kind"):
            case "create_request":
                self._create(stream, request.create_request, revision, compacted)
            case "cancel_request":
                if watcher := stream.watchers.get(request.cancel_request.watch_id):
                    self._cancel(watcher, revision)
            case "progress_request":
                self._asking[stream] = revision

    def _drop_closed_requests(self) -> None:
        closed = [request for request in self._requests if not request[0].call.open]
        self._requests = deque([request for request in self._requests if request[0].call.open])
        for request in closed:
            self._handle(*request)

    def _create(self, stream: WatchStream, request: Any, revision: int, compacted: int) -> None:
        call, id, low = stream.call, request.watch_id, request.key or b"\0"
        high, refusal = upper_bound(low, request.range_end), ""
        if high is not None and high <= low:
            refusal = EMPTY_RANGE
        elif id and (id in stream.watchers or id == NO_WATCHER):
            refusal = DUPLICATE_ID
        elif (
            self.count >= self._limits.watchers_max or len(low) + len(high or b"") > KEYS_BYTES_MAX
        ):
            refusal = errors.TOO_MANY_REQUESTS.message
        if refusal:
            self._tell(
                call, NO_WATCHER, revision, created=True, canceled=True, cancel_reason=refusal
            )
            return
        if not id:
            while stream.next_id in stream.watchers:
                stream.next_id += 1
            id, stream.next_id = stream.next_id, stream.next_id + 1
        filters = set(request.filters)
        selection = Selection(
            low, high, NO_PUT not in filters, NO_DELETE not in filters, request.prev_kv, call.codec
        )
        start = request.start_revision or revision + 1
        watcher = Watcher(call, id, selection, max(start, 1), request)
        stream.watchers[id] = watcher
        self.count += 1
        self._tell(call, id, revision, created=True)
        compacted = max(compacted, self._gateway.replica.state().history.compacted) or NEVER
        if request.start_revision and start < compacted:
            self._cancel(watcher, 0, compact_revision=compacted)
        else:
            self._place(watcher)

    def _cancel(self, watcher: Watcher, revision: int, **fields: Any) -> None:
        """End `watcher`. After a compaction, `revision` is 0: no client may resume from it."""
        if type(stream := watcher.call.stream) is WatchStream:
            self._remove(stream.watchers.pop(watcher.id))
            self._tell(watcher.call, watcher.id, revision, canceled=True, **fields)

    def _remove(self, watcher: Watcher) -> None:
        self.count -= 1
        self._unsync(watcher, 0)
        self._starting.pop(watcher, None)

    def _remove_closed(self) -> Iterator[None]:
        while self._closed:
            stream = self._closed.popleft()
            self._asking.pop(stream, None)
            stream.blocked.clear()
            while stream.watchers:
                self._remove(stream.watchers.popitem()[1])
                if not self.count % STEP:
                    yield

    # --- events -----------------------------------------------------------------------------------

    def _place(self, watcher: Watcher) -> None:
        """File a watcher that is not synced, by its start."""
        if watcher.start > self._cursor:
            self._starting[watcher] = None
        elif watcher.start < self._cursor:
            self._behind.append(watcher)
        else:
            watcher.synced = True
            self._synced.setdefault(watcher.selection, {})[watcher] = None

    def _unsync(self, watcher: Watcher, start: int) -> None:
        watcher.start = start
        if watcher.synced:
            watcher.synced = False
            del (group := self._synced[watcher.selection])[watcher]
            if not group:
                del self._synced[watcher.selection]

    def _publish(self, state: State) -> Iterator[None]:
        """Move the cursor, and send the events that it passes to the synced watchers."""
        start = self._cursor
        if start > state.revision:
            return
        end, events, next_key = state.revision + 1, (), b""
        if self._synced:
            end, events, _, next_key = _changes(state, start, (b"",), b"")
        if end == start or next_key:  # the history lacks it, or it is a large revision
            end = state.revision + 1
            for group in list(self._synced.values()):
                for watcher in list(group):
                    self._unsync(watcher, start)
                    self._behind.append(watcher)
                yield
        elif events:
            yield from self._fan_out(events, start, end)
        self._cursor = end
        for watcher in [watcher for watcher in self._starting if watcher.start <= end]:
            del self._starting[watcher]
            self._place(watcher)

    def _fan_out(self, events: Sequence[Event], start: int, end: int) -> Iterator[None]:
        order = sorted(range(len(events)), key=lambda at: events[at][0][0])
        keys = [events[at][0][0] for at in order]
        for number, (selection, group) in enumerate(list(self._synced.items()), 1):
            low = bisect_left(keys, selection.low)
            high = len(keys) if selection.high is None else bisect_left(keys, selection.high, low)
            if low < high:
                parts = yield from selection.encode([events[at] for at in sorted(order[low:high])])
                if parts:
                    yield from self._send_to_group(list(group), parts, start, end)
            elif not number % (STEP * STEP):
                yield

    def _send_to_group(
        self, group: list[Watcher], parts: Sequence[bytes], start: int, end: int
    ) -> Iterator[None]:
        """Send `parts` to synced watchers. Those of different streams often share a watch ID, and
        then the whole response.
        """
        step = max(1, min(STEP, PART_BYTES // sum(map(len, parts))))
        shared, responses = None, list[Sequence[bytes]]()
        for number, watcher in enumerate(group, 1):
            if self._is_blocked(watcher):
                self._unsync(watcher, start)
            else:
                if shared != (own := (watcher.id, watcher.fragment)):
                    shared, responses = own, self._responses(watcher, parts, end - 1)
                watcher.send(responses)
            if not number % step:
                yield
        yield

    def _catch_up(self, watcher: Watcher) -> Iterator[None]:
        """Send a watcher that is behind its next events, in whole revisions."""
        if not watcher.start or not watcher.call.open or self._is_blocked(watcher):
            return
        selection, gateway = watcher.selection, self._gateway
        bounds = (selection.low,) if selection.high is None else selection[:2]
        state, start, key = gateway.replica.state(), watcher.start, b""
        parts: list[bytes] = []
        while True:
            end, events, compacted, key = _changes(state, start, bounds, key)
            if compacted and end == start and not events:
                self._cancel(watcher, 0, compact_revision=compacted)
                return
            parts += yield from selection.encode(events)
            start = end
            yield
            if not key:
                break
        if parts:
            watcher.send(self._responses(watcher, parts, end - 1))
        watcher.start = end
        self._place(watcher)

    def _is_blocked(self, watcher: Watcher) -> bool:
        """Return whether its client lags. The watcher is then behind until the client has read."""
        call, stream = watcher.call, watcher.call.stream
        if type(stream) is not WatchStream or call.backlog_bytes < self._limits.backlog_bytes:
            return False

        def resume() -> None:
            self._behind.extend(stream.blocked)
            stream.blocked.clear()
            self.wake()

        stream.blocked.append(watcher)
        call.when_drained(resume)
        return True

    def _responses(
        self, watcher: Watcher, parts: Sequence[bytes], revision: int
    ) -> list[Sequence[bytes]]:
        """Return the encoded response that has the events `parts`, or its fragments."""
        join, response = watcher.call.codec.join, pb.WatchResponse(watch_id=watcher.id)
        self._gateway.stamp(response, revision)
        fragments = []
        if watcher.fragment and sum(map(len, parts)) > self._limits.message_bytes_max:
            response.fragment = True
            fragments = [join(response, "events", (part,)) for part in parts[:-1]]
            response.fragment, parts = False, parts[-1:]
        return [*fragments, join(response, "events", parts)]

    def _tell(self, call: Call, id: int, revision: int, **fields: Any) -> None:
        response = pb.WatchResponse(watch_id=id, **fields)
        self._gateway.stamp(response, revision)
        call.send((call.codec.encode(response),))

    def _report_progress(self) -> Iterator[None]:
        """Tell synced watchers that they have had every event before the cursor."""
        revision, now_s = self._cursor - 1, self._gateway.loop.time()
        for stream, least in list(self._asking.items()):
            if revision >= least and all(each.synced for each in stream.watchers.values()):
                del self._asking[stream]
                self._tell(stream.call, NO_WATCHER, revision)
            yield
        if now_s >= self._notified_s + self._limits.progress_s:
            self._notified_s = now_s
            for group in list(self._synced.values()):
                for watcher in [watcher for watcher in group if watcher.notify]:
                    if watcher.idle and not watcher.call.backlog_bytes:
                        self._tell(watcher.call, watcher.id, revision)
                    watcher.idle = True
                    yield


def _changes(state: State, start: int, bounds: tuple[Any, ...], key: bytes) -> Any:
    """Return `(next start, events, compacted, next key)`. Events that are held are always valid."""
    return MACHINE.apply(state, PagedChanges(start, bounds, True, True, key))[1]
