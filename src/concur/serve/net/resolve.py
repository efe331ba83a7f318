"""Connect to a host name, also after the program's main thread has returned."""

import socket
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from concur._internal.threads import in_thread

T = TypeVar("T")


async def dial(connect: Callable[..., Awaitable[T]], host: str, port: int, **options: Any) -> T:
    """Return `await connect(host, port, **options)`, where `connect` is one of asyncio's."""
    try:
        return await connect(host, port, **options)
    except RuntimeError:  # asyncio resolves names in an executor, which has shut down
        found = await in_thread(socket.getaddrinfo, host, port, 0, socket.SOCK_STREAM)
    if options.get("ssl"):
        options.setdefault("server_hostname", host)
    failure = OSError(f"{host} has no address")
    for *_, address in found:
        try:
            return await connect(address[0], port, **options)
        except OSError as error:
            failure = error
    raise failure
