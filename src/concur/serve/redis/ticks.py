"""Keep the log's time current, so that TTLs count from now and expired keys are gone.

The Redis state machine has no clock. Its time is that of the last `Tick` in the log, which may be
hours old. For both the gateway and the Python client, `RedisPreamble` therefore puts the time at
the start of a batch of writes, and checks a batch of reads for overdue keys.
"""

from collections.abc import Callable, Sequence
from types import NoneType
from typing import Any

from concur.base import Protocol
from concur.features import ANNOUNCED
from concur.machines import Batch, Redis
from concur.machines.batch import Malformed
from concur.machines.redis import commands as m
from concur.machines.redis.keyspace import Keyspace, advance, due
from concur.machines.redis.transactions import member, members_of
from concur.messages import encode
from concur.parts.batching import COMMAND_BYTES_MAX
from concur.serve.pipeline.gate import Gate

SLACK_MS = 200
"""How far the log's time may lag when a read checks it, and for how long a check holds."""

BY_KEY_BYTES_MAX = 2 << 20
"""The largest batch that is sure to have room for a check of each key."""

BATCH_BYTES_MAX = COMMAND_BYTES_MAX - 64
"""The largest batch, with its checks, that leaves room for `LiftLimits` and `Checked`."""

TIMED = (m.SetWith, m.Expire, m.GetExpire)
"""Command types that may set an expiry."""

_TIMELESS = frozenset((m.Set, m.Publish, Malformed, NoneType))
"""Commands whose effect and result do not depend on which keys have expired."""

_NO_TIME_NEEDED = _TIMELESS | frozenset(m.READS)


def sets_expiry(command: Any) -> bool:
    """Return whether `command` has a TTL or a deadline, and so needs the current time."""
    return type(command) in TIMED and (command.ttl_ms is not None or command.at_ms is not None)


def is_timed(machine: Any, command: Any) -> bool:
    """Return whether `command`, or any command of a transaction, may set an expiry."""
    if type(machine) is not Redis:
        return False
    if type(command) in (m.Exec, m.ExecIf, m.InDatabase, m.Unlimited):
        return any(sets_expiry(each) for _, each in members_of(machine, command))
    return type(command) is m.LongExec or sets_expiry(command)


def tick(now_ms: int) -> m.Tick:
    """Return the command that sets the machine's time to `now_ms`."""
    return m.Tick(max(now_ms, 0))


def expires_keys(protocol: Protocol, machine: Batch[Any]) -> bool:
    """Return whether a cluster of `protocol` and `machine` has a time in its log."""
    has_log = protocol.tags.ordering in ("total", "partial")
    return type(machine.inner) is Redis and has_log and not protocol.unserved(Redis.name, (m.Tick,))


def caught_up(state: Any, now_ms: int) -> Any:
    """Return the state of any machine for a local read: without keys that have clearly expired."""
    overdue = type(state) is Keyspace and due(state, now_ms - SLACK_MS)
    return advance(state, now_ms) if overdue else state


class RedisPreamble:
    """Ensures that a write meets no expired key, and a read none older than twice `SLACK_MS`.

    The leader's periodic ticks do not ensure that: they are late, they stop during any outage, and
    a request can overtake the first one after it. Nor does a local replica, which may lag.

    A write that joined an expired key would be deleted with it. Every batch with a write that
    depends on a key therefore starts with a tick. Reads should stay out of the log. Unless a check
    has succeeded within `SLACK_MS`, they ask `Overdue`, and only then are repeated after a tick.

    Those checks conflict with all commands. With a conflict-aware protocol, a batch therefore
    checks its keys one by one, unless a command that needs a check conflicts with all keys anyway.

    `lifts` returns whether a batch also needs `LiftLimits`.
    """

    def __init__(
        self, protocol: Protocol, gate: Gate, clock_ms: Callable[[], int],
        lifts: Callable[[tuple[Any, ...]], bool] = lambda commands: False,
    ) -> None:  # fmt: skip
        self._gate, self._clock_ms, self._lifts = gate, clock_ms, lifts
        self._expires = expires_keys(protocol, gate.machine)
        self._by_key = protocol.tags.conflict_aware
        self._checked_ms = -SLACK_MS  # when the last successful check of all keys was sent

    def before(self, commands: tuple[Any, ...], size: int, timed: bool) -> list[Any]:
        """Return the commands that precede a batch."""
        lift = [m.LiftLimits()] if self._expires and self._lifts(commands) else []
        if timed:
            return [*lift, tick(self._clock_ms())]
        if not self._expires:
            return lift
        now_ms, exposed = self._clock_ms(), commands
        if 0 <= now_ms - self._checked_ms < SLACK_MS:
            if _NO_TIME_NEEDED.issuperset(map(type, commands)):
                return lift
            if not self._by_key:
                return [*lift, tick(now_ms)] if any(map(self._needs_time, commands)) else lift
            if not (exposed := tuple(filter(self._needs_time, commands))):
                return lift
        if self._gate.machine.read_only(exposed):
            overdue_ms = max(now_ms - SLACK_MS, 0)
            checks = self._each_key(m.KeyOverdue, overdue_ms, exposed, size)
            return lift + ([m.Overdue(overdue_ms)] if checks is None else checks)
        checks = self._each_key(m.DeleteOverdue, max(now_ms, 0), exposed, size)
        return lift + ([tick(now_ms)] if checks is None else checks)

    def is_due(self) -> bool:
        """Return whether no check of all keys has succeeded within `SLACK_MS`."""
        return not 0 <= self._clock_ms() - self._checked_ms < SLACK_MS

    def confirm(self, preamble: tuple[Any, ...], results: list[bytes]) -> bool:
        """Return False if a batch of reads may have seen an overdue key."""
        last = preamble[-1]
        if type(last) is m.Tick:
            self._checked_ms = last.now_ms
        elif self._gate.machine.read_only(preamble):
            # A node that is too old to know the question does not answer False either.
            if set(results[: len(preamble)]) != {encode(False)}:
                return False
            if type(last) is m.Overdue:
                self._checked_ms = last.now_ms + SLACK_MS
        return True

    def _needs_time(self, command: Any) -> bool:
        """Return whether `command` is a write that depends on which keys have expired."""
        redis = self._gate.machine.inner
        inner = _without_database(redis, command)
        return type(inner) not in _TIMELESS and not redis.read_only(inner)

    def _each_key(
        self, kind: type[m.KeyOverdue], now_ms: int, commands: Sequence[Any], size: int
    ) -> list[Any] | None:
        """Return a check for each key that `commands` depend on, or None to check all keys."""
        if not self._by_key or self._gate.level < ANNOUNCED:
            return None
        redis = self._gate.machine.inner
        keys: dict[Any, None] = {
            redis.key(each): None
            for each in commands
            if type(_without_database(redis, each)) not in _TIMELESS
        }
        if None in keys:
            return None
        checks = [
            m.InDatabase(key[0], encode(kind(now_ms, key[1])))
            if type(key) is tuple
            else kind(now_ms, key)
            for key in keys
        ]
        fits = size <= BY_KEY_BYTES_MAX or size + len(encode(checks)) <= BATCH_BYTES_MAX
        return checks if fits else None


def _without_database(redis: Any, command: Any) -> Any:
    """Return the command inside an `InDatabase`, or None if that is malformed; else `command`."""
    return member(redis, command.body)[1] if type(command) is m.InDatabase else command
