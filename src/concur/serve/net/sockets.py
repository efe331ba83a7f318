"""Options of TCP connections, by name, as not every system has all of them."""

import socket
import sys
from collections.abc import Iterable

SECONDS_MAX = 3600
"""Within what kernels accept."""

Option = tuple[int, str, int]


def keep_alive(silent_s: float) -> list[Option]:
    """Options that end a connection to a machine that has been gone for about twice `silent_s`."""
    seconds = min(max(1, round(silent_s)), SECONDS_MAX)
    idle = "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE"
    return [
        (socket.SOL_SOCKET, "SO_KEEPALIVE", 1),
        (socket.IPPROTO_TCP, idle, seconds),
        (socket.IPPROTO_TCP, "TCP_KEEPINTVL", max(1, seconds // 5)),
        (socket.IPPROTO_TCP, "TCP_KEEPCNT", 5),
    ]


def harden(sock: "socket.socket | None", options: Iterable[Option]) -> None:
    """Set those that this system knows; `sock` is what an event loop says it is."""
    if sock is None:
        return
    for level, name, value in options:
        option = getattr(socket, name, None)
        if option is not None:
            try:
                sock.setsockopt(level, option, value)
            except OSError:  # a platform that knows the name and not the thing
                continue
