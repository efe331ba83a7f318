"""The Redis gateway, which merges the commands of all connections into batches.

The commands that arrive in one iteration of the event loop become a single `Invoke`. With any
protocol, that costs one log entry, one execution on each replica and one reply. Reads are batched
separately, because protocols have faster paths for them. While batches are in flight, the next ones
grow.

The gateway does not depend on the host: its caller supplies callbacks. Only scripts, which run in a
child process, need an event loop.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from concur.effects import Definite, Indefinite, Ok, Outcome
from concur.errors import BadInput
from concur.machines import Batch, MachineError, Redis
from concur.machines.redis.keyspace import Keyspace, key_total
from concur.serve.ops.profiler import framed
from concur.serve.pipeline.batch_pacer import Lane, Later, Soon
from concur.serve.pipeline.rejections import rejection_message
from concur.serve.pipeline.room import Room
from concur.serve.redis.connection import RespConnection
from concur.serve.redis.limits import Limits
from concur.serve.redis.pubsub import PubSub
from concur.serve.redis.replies import Reply, error_reply
from concur.serve.redis.resp import error
from concur.serve.redis.scripts import ScriptRunner
from concur.serve.redis.ticks import tick
from concur.serve.redis.waiters import Attempt, Waiters

MACHINE = Batch(Redis())
"""The state machine that a cluster behind a gateway must replicate."""

LARGE_STORE_KEYS = 1 << 15
"""Keys from which a write costs several times as much, above all just after a snapshot's fork, when
it copies about eight pages of memory.
"""

Segment = tuple[RespConnection, list[bytes], list[int], list[Reply | bytes]]
"""One connection's share of a batch: connection, commands, key counts and reply functions."""


class PendingBatch:
    """A batch that is being assembled or is in flight."""

    __slots__ = ("bodies", "segments", "ticked", "writes")

    def __init__(self) -> None:
        self.segments: list[Segment] = []
        self.bodies: list[bytes] = []
        self.writes = False
        self.ticked = False


class _Caller:
    """Stands in for the transport of the connection that carries the gateway's own commands."""

    def __init__(self) -> None:
        self.pending: deque[Callable[[bool, bytes], None]] = deque()

    def on_result(self, result: bytes) -> bytes:
        self.pending.popleft()(True, result)
        return b""

    def write(self, data: bytes) -> None:
        for line in data.splitlines(keepends=True):  # only a failed batch produces replies
            self.pending.popleft()(False, line)

    def is_closing(self) -> bool:
        return False

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass


class Gateway:
    """Batch the commands of Redis connections, submit them, and distribute the results.

    Parameters
    ----------
    invoke : callable
        `invoke(body, done)` submits an encoded command of `MACHINE`, and later calls `done`
        with its outcome.
    soon : callable
        `soon(f)` calls `f` at the end of this iteration of the event loop, like `call_soon`.
    later : callable
        `later(delay_s, f)` calls `f` after `delay_s` seconds, like `call_later`.
    info : callable
        Returns the fields of the "concur" section of INFO.
    clock_ms : callable
        Returns the wall-clock time in milliseconds since the Unix epoch.
    password : str, optional
        The password that clients must give with AUTH. By default none is required.
    limits : Limits
        Limits on connections, memory and batch sizes.
    due : callable, optional
        `due(now_ms)` returns whether a tick at that time would expire any key. Without it, the
        machine's time advances only with commands that set an expiry.
    log : callable, optional
        Receives one line whenever the gateway closes a misbehaving connection.
    state : callable, optional
        Returns the machine's state on the local replica, which may lag. Scripts are evaluated
        on it, and published messages and the key counts of INFO come from it. Without it,
        SUBSCRIBE and blocking commands are rejected, and scripts can read only small values by
        name.
    follow : callable, optional
        Asks the cluster to keep that replica current for a while, and returns whether it will.
    """

    def __init__(
        self,
        invoke: Callable[[bytes, Callable[[Outcome], None]], None],
        soon: Soon,
        later: Later,
        *,
        info: Callable[[], dict[str, str]],
        clock_ms: Callable[[], int],
        password: str | None = None,
        limits: Limits = Limits(),  # noqa: B008 - frozen
        due: Callable[[int], bool] = lambda now_ms: False,
        log: Callable[[str], None] = lambda line: None,
        state: Callable[[], Keyspace] | None = None,
        follow: Callable[[], bool] = lambda: False,
        gets_log: Callable[[], bool] | None = None,
    ) -> None:
        self.info = info
        self.clock_ms = clock_ms
        self.password = password
        self.limits = limits
        self.log = log
        self.held = 0
        self.connections: dict[int, RespConnection] = {}
        self.counters = {
            "commands": 0, "batches": 0, "connections": 0, "refused_connections": 0, "evicted": 0,
            "local_commands": 0, "script_retries": 0, "unknown_commands": 0,
            "returned_elements": 0, "lost_elements": 0,
        }  # fmt: skip
        self.soon = soon
        self.later = later
        self._invoke = invoke
        self._due = due
        self._tick = False
        write, read = framed(self._send_writes, __name__), framed(self._send_reads, __name__)
        self.writes: Lane[RespConnection] = Lane(write, soon, later, limits.writes_max)
        self.reads: Lane[RespConnection] = Lane(read, soon, later, limits.reads_max)
        self._slowed: Lane[RespConnection] = Lane(self._send_slowed, soon, later, 1)
        """The connections that add data while that is slowed down. Other writes pass them."""
        self._framed_on_outcome = framed(self._on_outcome, __name__)
        self.has_replica = state is not None
        self.state = state or MACHINE.initial
        self.follow = follow
        self.gets_log = gets_log
        """Returns whether the replica gets the log, unlike a spare. None: it always does."""
        self.room = Room()
        """What `invoke` knows of the cluster's room. By default there is always enough."""
        self.takes_long: Callable[[], bool] = lambda: False
        """Returns whether the cluster understands long transactions, and slices them."""
        self.waiters = Waiters(self)
        self.pubsub = PubSub(self)
        self.scripts = ScriptRunner(self)
        # One for all commands: a connection has a reference cycle (system/gc_tuning.py).
        self._caller = _Caller()
        self._own = RespConnection(self, self._caller)

    @property
    def is_spare(self) -> bool:
        """Whether the replica gets no log at present, so that `state` stays behind."""
        return self.gets_log is not None and not self.gets_log()

    # --- connections -----------------------------------------------------------------------------

    def admit(self, connection: RespConnection) -> bool:
        """Register a new connection and return True, or return False if there are too many."""
        if len(self.connections) >= self.limits.connections_max:
            self.counters["refused_connections"] += 1
            return False
        self.counters["connections"] += 1
        connection.id = self.counters["connections"]
        connection.since_ms = self.clock_ms()
        self.connections[connection.id] = connection
        return True

    def forget(self, connection: RespConnection) -> None:
        """Unregister a connection and release its share of the memory budget."""
        self.pubsub.forget(connection)
        self.waiters.forget(connection)
        if self.connections.pop(connection.id, None) is not None:
            self.held -= connection.held
            connection.held = 0

    def holds(self, connection: RespConnection, held: int) -> None:
        """Record that `connection` buffers `held` bytes. Over the total limit, evict the
        largest.
        """
        if connection.id not in self.connections:
            return
        self.held += held - connection.held
        connection.held = held
        if self.held > self.limits.held_bytes_max:
            largest = max(self.connections.values(), key=lambda each: each.held)
            self.counters["evicted"] += 1
            self.log(f"closed client {largest.id}: it held {largest.held:,} of {self.held:,} bytes")
            self.forget(largest)
            largest.abort()

    # --- batches ---------------------------------------------------------------------------------

    def ready(self, connection: RespConnection) -> None:
        """Queue a connection that has pending commands, and none in flight, for the next batch."""
        (self.writes if connection.writes else self.reads).join(connection)

    def execute(self, body: bytes, writes: bool, done: Callable[[bool, bytes], None]) -> None:
        """Add a command of the gateway's own to the next batch, after a tick if it `writes`.

        Call `done(True, result)`, or `done(False, error reply)` if the batch fails.
        """
        self._caller.pending.append(done)
        self._own.submit(body, self._caller.on_result, writes, writes)
        self._own.advance()

    def tick(self) -> None:
        """Schedule a `Tick` command if a key is due to expire. Call this about every 100 ms."""
        if self.waiters.count or self.pubsub.polling:
            self.follow()
            self.waiters.wake()
        if not self._tick and self._due(self.clock_ms()):
            self._tick = True
            self.writes.pacer.request_batch()

    def _send_writes(self) -> None:
        batch = self._fill_batch(self.writes)
        if self._tick or batch.ticked:
            self._tick = False
            batch.writes = batch.ticked = True
            batch.bodies.insert(0, tick(self.clock_ms()))
        self._submit(self.writes, batch)

    def _send_slowed(self) -> None:
        batch = self._fill_batch(self._slowed)
        if batch.ticked:
            batch.bodies.insert(0, tick(self.clock_ms()))
        self._submit(self._slowed, batch)

    def _send_reads(self) -> None:
        self._submit(self.reads, self._fill_batch(self.reads))

    def _fill_batch(self, lane: Lane[RespConnection]) -> PendingBatch:
        """Fill one batch from the waiting connections. Those that do not fit stay queued."""
        batch, waiting = PendingBatch(), lane.waiting
        keys_left, bytes_left = self.limits.batch_keys_max, self.limits.batch_bytes_max
        diverts = lane is self.writes and self.room.log_left() is not None
        if lane is not self.reads and key_total(self.state()) >= LARGE_STORE_KEYS:
            keys_left -= keys_left // 2
        while waiting and keys_left > 0 and bytes_left > 0:
            connection = waiting.popleft()
            if not connection.bodies or connection.blocked:
                # Closed, or not reading its replies. It queues again when it resumes reading.
                connection.waiting = False
            elif connection.writes and lane is self.reads:  # a write arrived after it queued
                self.writes.join(connection)
            elif diverts and any(map(_may_grow, connection.bodies)):
                self._slowed.join(connection)
            else:
                if connection.writes:
                    batch.writes = True
                    batch.ticked |= connection.timed
                before = connection.bytes
                bodies, keys, replies = connection.take_segment(keys_left, bytes_left)
                for count in keys:
                    keys_left -= count
                bytes_left -= before - connection.bytes
                batch.segments.append((connection, bodies, keys, replies))
                batch.bodies += bodies
        return batch

    def _submit(self, lane: Lane[RespConnection], batch: PendingBatch) -> None:
        if batch.bodies:
            self.counters["batches"] += 1
            self.counters["commands"] += len(batch.bodies)
            done = lane.pacer.track(partial(self._framed_on_outcome, lane, batch))
            self._invoke(Batch.join(batch.bodies), done)
        if lane.waiting:
            lane.pacer.request_batch()

    # --- outcomes --------------------------------------------------------------------------------

    def _on_outcome(
        self, lane: Lane[RespConnection], batch: PendingBatch, outcome: Outcome
    ) -> None:
        if type(outcome) is Ok:
            if lane is not self.reads:  # reads gain nothing from group commit
                lane.expect(len(batch.segments))
                if self.pubsub.polling:  # a message precedes the reply to its PUBLISH if it can
                    self.pubsub.deliver()
                self.waiters.wake()
            self._deliver(batch, outcome.result)
        else:
            if type(outcome) is Indefinite:
                _report_pops(batch)
            self._fail(batch, _failure_reply(outcome, batch.writes))
        if lane.waiting or (self._tick and lane is self.writes):
            lane.pacer.request_batch()

    def _deliver(self, batch: PendingBatch, result: bytes) -> None:
        try:
            results = Batch.split(result)
        except BadInput:
            self._fail(batch, _non_batch_reply(result))
            return
        at, end = (1 if batch.ticked else 0), len(results)
        if end < len(batch.bodies):
            self._put_back(batch, len(batch.bodies) - end)
        for connection, bodies, keys, replies in batch.segments:
            if len(replies) == 1:
                connection.deliver(replies[0](results[at]))  # type: ignore[operator]
                at += 1
                continue
            data: list[bytes] = []
            for number, reply in enumerate(replies):
                if type(reply) is bytes:
                    data.append(reply)
                elif at < end:
                    data.append(reply(results[at]))  # type: ignore[operator]
                    at += 1
                else:  # the batch's results filled up, so the rest was not executed: retry it
                    done = sum(type(each) is not bytes for each in replies[:number])
                    connection.put_back(bodies[done:], keys[done:], replies[number:], batch.writes)
                    break
            connection.deliver(b"".join(data))

    def _put_back(self, batch: PendingBatch, missing: int) -> None:
        """Requeue the connections that got no result, ahead of the one that filled the batch."""
        left_out: list[Segment] = []
        while batch.segments and len(batch.segments[-1][1]) <= missing:
            left_out.append(batch.segments.pop())
            missing -= len(left_out[-1][1])
        for connection, bodies, keys, replies in reversed(left_out):
            connection.put_back(bodies, keys, replies, batch.writes)
            connection.deliver(b"")

    def _fail(self, batch: PendingBatch, failure: bytes) -> None:
        for connection, _, _, replies in batch.segments:
            if Attempt in map(type, replies):  # the error ends its wait
                self.waiters.forget(connection)
            connection.deliver(b"".join([r if type(r) is bytes else failure for r in replies]))


def _may_grow(body: bytes) -> bool:
    return MACHINE.may_grow(MACHINE.decode(Batch.join([body])))


def _report_pops(batch: PendingBatch) -> None:
    for _, _, _, replies in batch.segments:
        for reply in replies:
            if type(reply) is Attempt:
                reply.on_indefinite()


def _failure_reply(outcome: Definite | Indefinite | Any, writes: bool) -> bytes:
    """Return the error reply for a failed batch. Reads have no effect, so they fail definitely."""
    if type(outcome) is Indefinite and writes:
        return error(f"INDEFINITE the command may have been executed: {outcome.error}")
    if type(outcome) is Definite and outcome.chosen is not None:
        # Not TRYAGAIN, because a retry cannot succeed.
        return error(f"ERR {rejection_message(outcome, MACHINE)}")
    return error(f"TRYAGAIN the command was not executed: {outcome.error}")


def _non_batch_reply(result: bytes) -> bytes:
    """Return the error reply for a result that is not a list of results."""
    try:
        value = MACHINE.decode_result(result)
    except BadInput as exc:
        return error(f"ERR {exc}")
    return error_reply(value) if type(value) is MachineError else error("ERR unexpected result")
