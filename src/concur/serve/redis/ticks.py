"""Keep the log's time current, so that TTLs count from now and expired keys are gone.

The Redis state machine has no clock. Its time is that of the last `Tick` in the log, which may be
hours old. For both the gateway and the Python client, `RedisPreamble` therefore puts a tick at the
start of a batch in which a command may set an expiry, and checks others for overdue keys.
"""

from collections.abc import Callable
from typing import Any

from concur.base import Protocol
from concur.features import ANNOUNCED
from concur.machines import Batch, Redis
from concur.machines.redis import commands as m
from concur.machines.redis.keyspace import Keyspace, advance, due
from concur.machines.redis.transactions import member, members_of
from concur.messages import encode
from concur.serve.pipeline.gate import Gate

SLACK_MS = 200
"""How far the log's time may lag when it is checked, and for how long a check holds."""

BY_KEY_BYTES_MAX = 2 << 20
"""The largest batch whose keys are checked one by one, which may double its size."""

TIMED = (m.SetWith, m.Expire, m.GetExpire)
"""Command types that may set an expiry."""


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
    """Ensures that no batch sees a key that expired more than twice `SLACK_MS` before.

    The leader's periodic ticks do not ensure that: they stop during any outage, and a request can
    overtake the first one after it. Nor does a local replica, which may lag. So a batch carries its
    own check, unless one has succeeded within `SLACK_MS`. For a write that is a tick. A read, which
    should stay out of the log, asks `Overdue`, and only then is repeated after a tick.

    Those checks conflict with all commands. With a conflict-aware protocol, each batch therefore
    checks only the keys that it reads.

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
        if not self._expires or 0 <= (now_ms := self._clock_ms()) - self._checked_ms < SLACK_MS:
            return lift
        asks, overdue_ms = self._gate.machine.read_only(commands), max(now_ms - SLACK_MS, 0)
        if (keys := self._keys_read(commands, size)) is None:
            return [*lift, m.Overdue(overdue_ms) if asks else tick(now_ms)]
        kind = m.KeyOverdue if asks else m.DeleteOverdue
        return lift + [
            m.InDatabase(key[0], encode(kind(overdue_ms, key[1])))
            if type(key) is tuple
            else kind(overdue_ms, key)
            for key in keys
        ]

    def confirm(self, preamble: tuple[Any, ...], results: list[bytes]) -> bool:
        """Return False if a batch of reads may have seen an overdue key."""
        # A node that is too old to know the question does not answer False either.
        asks, last = self._gate.machine.read_only(preamble), preamble[-1]
        if asks and set(results[: len(preamble)]) != {encode(False)}:
            return False
        if type(last) in (m.Tick, m.Overdue):
            self._checked_ms = last.now_ms + (SLACK_MS if asks else 0)
        return True

    def _keys_read(self, commands: tuple[Any, ...], size: int) -> dict[Any, None] | None:
        """Return the keys that a batch reads, or None if it must check all keys."""
        if not self._by_key or self._gate.level < ANNOUNCED or size > BY_KEY_BYTES_MAX:
            return None
        redis = self._gate.machine.inner
        keys = {
            redis.key(each): None
            for each in commands
            if type(member(redis, each.body)[1] if type(each) is m.InDatabase else each)
            is not m.Set
        }
        return None if None in keys else keys
