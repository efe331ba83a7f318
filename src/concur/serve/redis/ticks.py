"""Keep the log's time current, so that TTLs count from now and expired keys are gone.

The Redis state machine has no clock. Its time is that of the last `Tick` in the log, which may be
hours old. Both the gateway and the Python client therefore put a tick at the start of a batch in
which a command may set an expiry, and submit all batches through a `Timekeeper`.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from concur.base import Protocol
from concur.effects import Ok, Outcome
from concur.errors import BadInput
from concur.features import ANNOUNCED
from concur.machines import Batch, Redis
from concur.machines.redis import (
    DeleteOverdue,
    Exec,
    ExecIf,
    Expire,
    GetExpire,
    InDatabase,
    KeyOverdue,
    Overdue,
    Set,
    SetWith,
    Tick,
)
from concur.machines.redis.commands import LongExec
from concur.machines.redis.keyspace import Keyspace, advance, due
from concur.machines.redis.transactions import bodies_of, member
from concur.serve.pipeline.batch_pacer import Done
from concur.serve.pipeline.gate import Gate
from concur.serve.pipeline.submission import Submit, prepended

SLACK_MS = 200
"""How far the log's time may lag when it is checked, and for how long a check holds."""

BY_KEY_BYTES_MAX = 2 << 20
"""The largest batch whose keys are checked one by one, which may double its size."""

TIMED = (SetWith, Expire, GetExpire)
"""Command types that may set an expiry."""

_encode = msgspec.msgpack.Encoder().encode


def sets_expiry(command: Any) -> bool:
    """Return whether `command` has a TTL or a deadline, and so needs the current time."""
    return type(command) in TIMED and (command.ttl_ms is not None or command.at_ms is not None)


def is_timed(machine: Any, command: Any) -> bool:
    """Return whether `command`, or any command of a transaction, may set an expiry."""
    if type(machine) is not Redis:
        return False
    if type(command) in (Exec, ExecIf, InDatabase):
        return any(sets_expiry(member(machine, body)[1]) for body in bodies_of(command))
    return type(command) is LongExec or sets_expiry(command)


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

    Those checks conflict with all commands. With a conflict-aware protocol, each batch therefore
    checks only the keys that it reads.
    """

    def __init__(
        self, submit: Submit, protocol: Protocol, gate: Gate, clock_ms: Callable[[], int]
    ) -> None:
        self._submit, self._gate, self._clock_ms = submit, gate, clock_ms
        self._by_key = protocol.tags.conflict_aware
        self._checked_ms = -SLACK_MS  # when the last successful check of all keys was sent

    def submit(self, batch: bytes, done: Done) -> None:
        """Submit `batch`, and call `done` with its outcome."""
        now_ms, machine = self._clock_ms(), self._gate.machine
        if 0 <= now_ms - self._checked_ms < SLACK_MS:
            self._submit(batch, done)
            return
        asks, overdue_ms = machine.read_only(machine.recall(batch)), max(now_ms - SLACK_MS, 0)
        if (checks := self._key_checks(batch, overdue_ms, asks)) is None:
            check = _encode(Overdue(overdue_ms)) if asks else tick(now_ms)
            self._check(batch, done, [check], asks, now_ms)
        elif checks:
            self._check(batch, done, checks, asks, None)
        else:
            self._submit(batch, done)

    def _key_checks(self, batch: bytes, overdue_ms: int, asks: bool) -> list[bytes] | None:
        """Return a check for each key that `batch` reads, or None if it must check all keys."""
        if not self._by_key or self._gate.level < ANNOUNCED or len(batch) > BY_KEY_BYTES_MAX:
            return None
        machine, kind = self._gate.machine, KeyOverdue if asks else DeleteOverdue
        redis = machine.inner
        keys = {
            redis.key(each): None
            for each in machine.recall(batch)
            if type(member(redis, each.body)[1] if type(each) is InDatabase else each) is not Set
        }
        if None in keys:
            return None
        return [
            _encode(InDatabase(key[0], _encode(kind(overdue_ms, key[1]))))
            if type(key) is tuple
            else _encode(kind(overdue_ms, key))
            for key in keys
        ]

    def _check(
        self, batch: bytes, done: Done, checks: list[bytes], asks: bool, sent_ms: int | None
    ) -> None:
        """Submit `batch` after `checks`. `sent_ms` is the time, if they cover all keys."""

        def on_outcome(outcome: Outcome) -> None:
            if type(outcome) is Ok:
                try:
                    results = Batch.split(outcome.result)
                except BadInput:  # the whole batch was refused, which the caller reports
                    done(outcome)
                    return
                # A node that is too old to know the question does not answer False either.
                if asks and set(results[: len(checks)]) != {_encode(False)}:
                    now_ms = self._clock_ms()
                    self._check(batch, done, [tick(now_ms)], False, now_ms)
                    return
                if sent_ms is not None:
                    self._checked_ms = sent_ms
                outcome = Ok(_encode(results[len(checks) :]))
            done(outcome)

        self._submit(prepended(checks, batch), on_outcome)
