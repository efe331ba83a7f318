"""Keep the log's time current, so that TTLs count from now and expired keys are gone.

The Redis state machine has no clock. Its time is that of the last `Tick` in the log, which may be
hours old. Both the gateway and the Python client therefore put a tick at the start of a batch in
which a command may set an expiry, and submit all batches through a `Timekeeper`.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from concur.base import Protocol
from concur.effects import Ok, Outcome
from concur.errors import BadInput
from concur.machines import Batch, Redis
from concur.machines.keyspace import Keyspace, advance, due
from concur.machines.redis import (
    Exec,
    ExecIf,
    Expire,
    GetExpire,
    InDatabase,
    Overdue,
    SetWith,
    Tick,
)
from concur.machines.redis_transactions import bodies_of, member
from concur.serve.batch_pacer import Done
from concur.serve.submission import Submit

SLACK_MS = 200
"""How far the log's time may lag when it is checked, and for how long a check holds."""

TIMED = (SetWith, Expire, GetExpire)
"""Command types that may set an expiry relative to the current time."""

_encode = msgspec.msgpack.Encoder().encode
_bodies = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def is_timed(machine: Any, command: Any) -> bool:
    """Return whether `command`, or any command of a transaction, may set a relative expiry."""
    if type(machine) is not Redis:
        return False
    if type(command) in (Exec, ExecIf, InDatabase):
        return any(type(member(machine, body)[1]) in TIMED for body in bodies_of(command))
    return type(command) in TIMED


def tick(now_ms: int) -> bytes:
    """Return the encoded command that sets the machine's time to `now_ms`."""
    return _encode(Tick(max(now_ms, 0)))


def expires_keys(protocol: Protocol, machine: Batch[Any]) -> bool:
    """Return whether a cluster of `protocol` and `machine` has a time in its log."""
    has_log = protocol.tags.ordering in ("total", "partial")
    return type(machine.inner) is Redis and has_log and not protocol.unserved(Redis.name, (Tick,))


def caught_up(state: Any, now_ms: int) -> Any:
    """Return the state of any machine for a local read: without keys that have clearly expired."""
    overdue = type(state) is Keyspace and due(state, now_ms - SLACK_MS)
    return advance(state, now_ms) if overdue else state


class Timekeeper:
    """Submits batches so that none sees a key that expired more than twice `SLACK_MS` before.

    The leader's periodic ticks do not ensure that: they stop during any outage, and a request can
    overtake the first one after it. Nor does a local replica, which may lag. So a batch carries its
    own check, unless one has succeeded within `SLACK_MS`. For a write that is a tick. A read, which
    should stay out of the log, asks `Overdue`, and only then is repeated after a tick.
    """

    def __init__(self, submit: Submit, machine: Batch[Any], clock_ms: Callable[[], int]) -> None:
        self._submit, self._machine, self._clock_ms = submit, machine, clock_ms
        self._checked_ms = -SLACK_MS  # when the last successful check was sent

    def submit(self, batch: bytes, done: Done) -> None:
        """Submit `batch`, and call `done` with its outcome."""
        now_ms, machine = self._clock_ms(), self._machine
        if 0 <= now_ms - self._checked_ms < SLACK_MS:
            self._submit(batch, done)
        else:
            self._check(batch, done, now_ms, machine.read_only(machine.recall(batch)))

    def _check(self, batch: bytes, done: Done, now_ms: int, asks: bool) -> None:
        first = _encode(Overdue(max(now_ms - SLACK_MS, 0))) if asks else tick(now_ms)
        body = _encode([msgspec.Raw(first), *_bodies(batch)])
        self._submit(body, partial(self._on_outcome, batch, done, now_ms, asks))

    def _on_outcome(
        self, batch: bytes, done: Done, sent_ms: int, asked: bool, outcome: Outcome
    ) -> None:
        if type(outcome) is Ok:
            try:
                first, *results = Batch.split(outcome.result)
            except BadInput:  # the whole batch was refused, which the caller reports
                done(outcome)
                return
            if asked and first != _encode(False):  # or a node is too old to know the question
                self._check(batch, done, self._clock_ms(), False)
                return
            self._checked_ms, outcome = sent_ms, Ok(_encode(results))
        done(outcome)
