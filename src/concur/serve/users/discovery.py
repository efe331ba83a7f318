"""Let Redis clients ask for a node without a login, if `public_member_list` allows that."""

from typing import TYPE_CHECKING

from concur.serve.redis.sentinel import is_about_events
from concur.serve.users.refusals import Refusals
from concur.serve.users.table import Users

if TYPE_CHECKING:
    from concur.serve.redis.connection import RespConnection

REFUSED = (
    "it sent no password; give it one, or if it only asks this node as a sentinel, set "
    'public_member_list = true in [security], or ["etcd", "redis"] if the node has an etcd port'
)

GREETINGS = frozenset(("hello", "client", "ping", "unsubscribe"))
"""What clients send to set up, check or end any connection. The handlers tell a guest nothing."""

GUESTS_SHARE = 4
"""At most one in so many of a node's connections may stay open without a login."""


def _is_discovery(command: str, args: list[bytes]) -> bool:
    return command == "sentinel" or is_about_events(command, args)


class Discovery:
    """Admits the requests of *guests*: connections that look for a node without a login."""

    def __init__(self, users: Users, refusals: Refusals) -> None:
        self._users = users
        self._refusals = refusals
        self._guests: dict[RespConnection, None] = {}
        users.on_change.append(self._close_outdated)

    def admits(self, conn: "RespConnection", command: str, args: list[bytes]) -> bool:
        """Return whether `conn` may send the request `args` without a login. Log a refusal."""
        is_discovery = _is_discovery(command, args)
        if not (is_discovery or command in GREETINGS):
            return False
        if "redis" not in self._users.public_members:
            if is_discovery or command == "hello":  # a client of RESP3 gets no further than HELLO
                self._refusals.note(conn.endpoint("peername"), REFUSED)
            return False
        return not is_discovery or self._add_guest(conn)

    def _add_guest(self, conn: "RespConnection") -> bool:
        most = conn.gateway.limits.connections_max // GUESTS_SHARE
        if conn not in self._guests and len(self._guests) >= most:
            why = f"{most} clients are connected without a password; give their sentinels one"
            self._refusals.note(conn.endpoint("peername"), why)
            return False
        self._guests[conn] = None
        return True

    def is_guest(self, conn: "RespConnection") -> bool:
        """Return whether `conn` has looked for a node, and may therefore stay without a login."""
        return conn in self._guests

    def forget(self, conn: "RespConnection") -> None:
        """Free the place of a connection that has closed, logged in or been reset."""
        self._guests.pop(conn, None)

    def _close_outdated(self) -> None:
        if "redis" not in self._users.public_members:
            for conn in list(self._guests):
                conn.abort()
