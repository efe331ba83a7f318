"""Observe and reset the sessions of a real PostgreSQL, given their psycopg connections.

These functions call libpq directly, so they take no virtual time and no other thread runs.
"""

import re
from collections.abc import Collection
from contextlib import suppress
from select import POLLIN, POLLOUT
from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.pq import PGconn, TransactionStatus
from psycopg.waiting import Ready

from concur.services import escapes
from concur.services.blocking_sockets import _real_poll

EXIT_POLLS_MAX = 2000

_UNITS_S = {"ms": 0.001, "s": 1, "min": 60, "h": 3600, "d": 86400}

_BLOCKERS = """
    WITH RECURSIVE blockers(pid) AS (
        SELECT unnest(pg_blocking_pids({0}) || pg_safe_snapshot_blocking_pids({0}))
        UNION SELECT unnest(pg_blocking_pids(pid)) FROM blockers
    ) SELECT pid FROM blockers
"""


def _column(pgconn: Any, sql: str) -> list[str]:
    result = pgconn.exec_(sql.encode())
    return [result.get_value(row, 0).decode() for row in range(result.ntuples)]


def poll_socket(connection: Any, wanted: int = Ready.R, timeout_ms: int = 1) -> int:
    """Wait in real time, and return those of the `wanted` events that have occurred."""
    masks = {Ready.R: POLLIN, Ready.W: POLLOUT}
    poller = _real_poll()
    poller.register(connection.fileno(), sum(masks[each] for each in masks if each & wanted))
    for _, events in poller.poll(timeout_ms):
        return sum(each for each in masks if masks[each] & events) or wanted  # or else an error
    return 0


def is_idle(connection: Any) -> bool:
    """Return whether the session is outside any transaction."""
    return bool(connection.pgconn.transaction_status == TransactionStatus.IDLE)


def is_active(connection: Any) -> bool:
    """Return whether a statement is in progress."""
    return bool(connection.pgconn.transaction_status == TransactionStatus.ACTIVE)


def fetch_notifications(connection: Any) -> bool:
    """Move all committed notifications into libpq's queue. Return False if the session is busy."""
    if not is_idle(connection) or connection.pgconn.pipeline_status:
        return False
    connection.pgconn.exec_(b"")  # the server sends them before it ends its answer
    return True


def take_notifications(connection: Any) -> list[Any]:
    """Deliver the notifications in libpq's queue, which psycopg skips once the session is lost."""
    pgconn = connection.pgconn
    queued = list(iter(pgconn.notifies, None))
    if pgconn.notify_handler:
        for notification in queued:
            pgconn.notify_handler(notification)
    return queued


def lock_timeout_s(connection: Any) -> float | None:
    """Return how long the server lets the next statement wait, if a limit is known."""
    if is_active(connection) or connection.pgconn.pipeline_status:
        return None
    if poll_socket(connection, timeout_ms=0):  # the caller must see why the server hung up
        return None
    limits = []
    for name in ("lock_timeout", "statement_timeout"):
        shown = _column(connection.pgconn, f"SHOW {name}")  # SELECT would take a snapshot
        if match := re.fullmatch(r"(\d+)([a-z]+)", "".join(shown)):
            limits.append(int(match[1]) * _UNITS_S[match[2]])
    return min(limits, default=None)


class Observer:
    """Looks at the locks of sessions, through one further connection for each database."""

    def __init__(self) -> None:
        self._connections: dict[str, Any] = {}

    def close(self) -> None:
        """Close the further connections."""
        for pgconn in self._connections.values():
            pgconn.finish()

    def _beside(self, connection: Any) -> Any:
        given = connection.pgconn.info
        address = make_conninfo(**{o.keyword.decode(): o.val.decode() for o in given if o.val})
        if address not in self._connections:
            self._connections[address] = PGconn.connect(address.encode())
            escapes.allow(self._connections[address].socket)
        return self._connections[address]

    def waits_for(self, connection: Any, others: Collection[Any]) -> bool:
        """Return whether the session needs a lock of `others`. The server resolves a deadlock."""
        pid = connection.pgconn.backend_pid
        pids = {each.pgconn.backend_pid for each in others if not each.closed} - {pid}
        if not pids:
            return False
        try:
            blockers = set(map(int, _column(self._beside(connection), _BLOCKERS.format(pid))))
        except psycopg.OperationalError:
            escapes.note("waited for PostgreSQL, which refused a connection to observe its locks")
            return False
        return pid not in blockers and not blockers.isdisjoint(pids)

    def release(self, connection: Any) -> None:
        """Roll back and unlock. If possible the connection stays open, for hosts that share it."""
        with suppress(psycopg.Error):
            if is_active(connection) or connection.pgconn.pipeline_status:
                self._disconnect(connection)
                return
            if not is_idle(connection):
                connection.pgconn.exec_(b"ROLLBACK")
            connection.pgconn.exec_(b"SELECT pg_advisory_unlock_all()")

    def _disconnect(self, connection: Any) -> None:
        beside, pid = self._beside(connection), connection.pgconn.backend_pid
        connection.cancel()  # a session that waits for a lock does not notice a closed socket
        connection.pgconn.finish()
        for _ in range(EXIT_POLLS_MAX):
            if not _column(beside, f"SELECT pg_sleep(0.001) FROM pg_locks WHERE pid={pid} LIMIT 1"):
                break
