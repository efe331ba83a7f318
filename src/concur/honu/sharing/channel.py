"""The local socket between an owner and its guests. A frame is a length and MessagePack.

The socket is abstract, since a socket file would make `shutil.copytree` fail on an open database.
A guest that cannot reach it, as from another container, creates the folder `control`, and the
owner then also listens there. Each end accepts only root, its own user and the directory's owner.
"""

import os
import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import IntEnum
from pathlib import Path
from typing import Any
from weakref import WeakSet

import msgspec

from concur.errors import BadInput, ConcurError
from concur.honu.engines.locks import DESCRIPTORS
from concur.honu.errors import Closed, StorageError
from concur.honu.log import Cursor
from concur.honu.segments import give_to_owner
from concur.protocols.honu.removals import Removed

VERSION = 1
FOLDER = "control"
FOLLOW_S = 0.01
"""How often a process looks for the writes of others, while something waits for them."""
FRAME_BYTES_MAX = 1 << 30

_sockets: WeakSet[socket.socket] = WeakSet()


class Rank(IntEnum):
    """How a process has opened the database. An owner yields to a higher rank."""

    READER = 0
    COMMAND = 1
    SHARED = 2
    REPLICATING = 3
    EXCLUSIVE = 4

    def displaces(self, owner: "Rank") -> bool:
        """Return whether `owner` must yield. An exclusive `open` displaces no application."""
        return self > owner and (self != Rank.EXCLUSIVE or owner < Rank.SHARED)


class Welcome(msgspec.Struct, frozen=True):
    """What an owner tells a new guest."""

    pid: int
    rank: Rank
    head: Cursor
    options: dict[str, str]


class OwnerGone(Closed):
    """The owner has closed the database, or ended."""


ERRORS: dict[str, type[ConcurError]] = {
    each.__name__: each for each in (Removed, BadInput, StorageError, ConcurError)
}
"""The exceptions that keep their type on the way to a guest."""


def own(connection: socket.socket | None = None) -> socket.socket:
    """Return `connection` or a new socket, which a forked child closes."""
    _sockets.add(connection := connection or socket.socket(socket.AF_UNIX))
    return connection


@contextmanager
def address(path: Path, in_folder: bool) -> Iterator[str]:
    """Yield a name of the socket, which is short however long `path` is."""
    if not in_folder:
        yield "\0honu-{0.st_dev:x}-{0.st_ino:x}".format(path.stat())
        return
    folder = os.open(path / FOLDER, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield f"{DESCRIPTORS / str(folder) if DESCRIPTORS.is_dir() else path / FOLDER}/socket"
    finally:
        os.close(folder)


def request_folder(path: Path) -> None:
    """Ask the owner to listen in the database's directory too."""
    with suppress(OSError):
        (path / FOLDER).mkdir(0o700)
        give_to_owner(path / FOLDER, path)


def peer_user(connection: socket.socket) -> int:
    """Return the user at the other end. Without Linux, only the folder's mode restricts it."""
    if sys.platform != "linux":
        return os.geteuid()
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    return int(struct.unpack("3I", credentials)[1])


def is_trusted(connection: socket.socket, path: Path) -> bool:
    """Return whether the user at the other end may use the database in `path`."""
    return (user := peer_user(connection)) in (0, os.geteuid()) or user == path.stat().st_uid


def connect(path: Path, timeout_s: float) -> socket.socket:
    """Return a connection to the owner of `path`. Raises OwnerGone."""
    for in_folder in (False, True):
        connection = own()
        with suppress(OSError), address(path, in_folder) as name:
            connection.settimeout(timeout_s)
            connection.connect(name)
            if is_trusted(connection, path):
                return connection
        connection.close()
    raise OwnerGone(f"{path}: no process answers for it")


def send(connection: socket.socket, *message: object) -> None:
    """Send one frame."""
    data = msgspec.msgpack.encode(message)
    connection.sendall(len(data).to_bytes(4) + data, getattr(socket, "MSG_NOSIGNAL", 0))


def receive(connection: socket.socket) -> list[Any]:
    """Return the next frame. The ends take turns, so no other follows it. Raises OSError."""
    data = bytearray()
    while len(data) < (size := 4 + int.from_bytes(data[:4])):
        if size > FRAME_BYTES_MAX or not (more := connection.recv(1 << 16)):
            raise ConnectionResetError
        data += more
    return msgspec.msgpack.decode(memoryview(data)[4:], type=list)


def _close_inherited() -> None:
    for connection in list(_sockets):
        connection.close()


os.register_at_fork(after_in_child=_close_inherited)
