"""Run a request on a database: directly, or through the `concur honu serve` that has it open.

The server listens on a Unix socket in a folder of the database's directory that only its owner can
enter. A connection carries one request and one reply, in MessagePack.
"""

import os
import socket
import socketserver
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import chdir, contextmanager, suppress
from pathlib import Path
from typing import Any, Literal

import msgspec

from concur import crdts, honu
from concur.errors import BadInput, ConcurError
from concur.honu.directory import MANIFEST, expand_home
from concur.messages import decode, encode
from concur.protocols.honu.records import VALUE_BYTES_MAX

FOLDER = "control"
SOCKET = "socket"
REQUEST_BYTES_MAX = 2 * VALUE_BYTES_MAX
SOCKET_PATH_BYTES_MAX = 100
SILENCE_S = 60.0
"""How long either end waits for the other, beyond the time that a request allows for waiting."""
LOCKED_S = 2.0
"""How long a command waits for a directory that another command has open."""


class Undecided(ConcurError):
    """A request timed out or got no reply. A write may have been applied."""


class Request(msgspec.Struct, frozen=True):
    """An operation with its arguments.

    For "remove", `key` is a replica's id, and for "accept" an address. For "backup",
    `value` is the absolute path of the destination.
    """

    operation: Literal[
        "get", "put", "delete", "history", "status", "remove", "accept", "rejoin", "backup"
    ]
    key: str = ""
    namespace: str = ""
    value: bytes = b""
    ticket: str | None = None
    timeout_s: float = 0.0
    limit: int | None = None


class Reply(msgspec.Struct, frozen=True):
    """The result of a request, or why it failed."""

    result: Any = None
    error: str = ""
    undecided: bool = False


def execute(db: honu.Database, request: Request) -> Reply:
    """Run `request` on `db`."""
    try:
        return Reply(_result(db, request))
    except honu.Unmerged:
        return Reply(error=f"key {request.key!r}: has concurrent values; see concur honu history")
    except ConcurError as error:
        text = str(error).encode(errors="backslashreplace").decode()  # a path may not be UTF-8
        return Reply(error=text, undecided=isinstance(error, honu.TicketTimeout))


def _result(db: honu.Database, request: Request) -> Any:
    keys, key = db.namespace(request.namespace), request.key
    match request.operation:
        case "get":
            ticket = None if request.ticket is None else honu.Ticket.decode(request.ticket)
            return keys.get(key, ticket=ticket, timeout_s=request.timeout_s)
        case "put":
            held = [each.value for each in keys.siblings(key)]
            if any(map(_is_crdt, held)) and not _is_crdt(request.value):
                raise BadInput(
                    f"key {key!r}: holds a CRDT, which a plain value would destroy; change it with "
                    "`update_crdt`, or delete the key first"
                )
            return keys.put(key, request.value).encode()
        case "delete":
            return keys.delete(key).encode()
        case "history":
            return msgspec.to_builtins(keys.history(key, request.limit), builtin_types=[bytes])
        case "status":
            return msgspec.to_builtins(db.status())
        case "remove":
            return db.remove_member(key)
        case "accept":
            return db.accept_peer(key)
        case "rejoin":
            db.rejoin()
            return db.replica
        case "backup":
            return db.backup(os.fsdecode(request.value))


def _is_crdt(value: bytes) -> bool:
    with suppress(BadInput):
        crdts.decode(value)
        return True
    return False


def run(path: Path, request: Request) -> Any:
    """Return the result of `request` on the database at `path`. Raises BadInput or Undecided."""
    try:
        data = encode(request)
        path = expand_home(path)
        is_new = not (path / MANIFEST).exists()
        if is_new and request.operation != "put":
            raise BadInput(f"{path}: holds no Honu database; `put` and `serve` create one")
        reply = _reply(path, request, data)
        if is_new and not reply.error:
            print(f"concur: created a new database in {str(path)!r}", file=sys.stderr)
    except UnicodeEncodeError as error:
        raise BadInput(f"{error.object!r:.60}: expected UTF-8 text") from None
    except OSError as error:
        raise BadInput(f"{path}: {error.strerror or error}") from None
    except honu.StorageError as error:
        raise BadInput(str(error)) from None
    if reply.error:
        raise (Undecided if reply.undecided else BadInput)(reply.error)
    return reply.result


def _reply(path: Path, request: Request, data: bytes) -> Reply:
    deadline = time.monotonic() + LOCKED_S
    timeout_s = None if request.operation == "backup" else request.timeout_s + SILENCE_S
    while True:
        with suppress(honu.Locked), honu.open(path, maintenance_interval_s=None) as db:
            # No write can arrive here, so a ticket is not worth waiting for.
            reply = execute(db, msgspec.structs.replace(request, timeout_s=0.0))
            why = f"{path}: lacks the ticket's writes, and gets none until concur honu serve runs"
            return Reply(error=why, undecided=True) if reply.undecided else reply
        with suppress(FileNotFoundError, ConnectionRefusedError):
            return _ask(path, data, timeout_s)
        if time.monotonic() > deadline:
            raise BadInput(
                f"{path}: is open in a program other than concur honu serve; close it there first"
            )
        time.sleep(0.05)


def _ask(path: Path, data: bytes, timeout_s: float | None) -> Reply:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        with _socket_path(path) as address:
            connection.connect(address)
        try:
            connection.sendall(data)
            connection.shutdown(socket.SHUT_WR)
            with connection.makefile("rb") as stream:
                reply: Reply = decode(stream.read(), Reply)
        except (OSError, BadInput):
            raise Undecided(f"{path}: the server did not reply; the outcome is unknown") from None
    return reply


@contextmanager
def _socket_path(path: Path) -> Iterator[str]:
    """Yield a name for the socket that is short enough for the kernel."""
    if len(os.fsencode(path / FOLDER / SOCKET)) <= SOCKET_PATH_BYTES_MAX:
        yield str(path / FOLDER / SOCKET)
    else:
        with chdir(path / FOLDER):
            yield SOCKET


@contextmanager
def listening(db: honu.Database) -> Iterator[socketserver.BaseServer]:
    """Yield a server for requests on `db`, which the caller runs."""

    class Handler(socketserver.StreamRequestHandler):
        timeout = SILENCE_S

        def handle(self) -> None:
            with suppress(OSError):  # the command was interrupted
                try:
                    reply = execute(db, decode(self.rfile.read(REQUEST_BYTES_MAX), Request))
                except BadInput as error:
                    reply = Reply(error=str(error))
                self.wfile.write(encode(reply))

    class Server(socketserver.ThreadingUnixStreamServer):
        daemon_threads = True
        request_queue_size = 128

    path = Path(db.status().path)
    folder = path / FOLDER
    with suppress(FileExistsError):
        folder.mkdir(0o700)
    found = folder.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid():
        raise BadInput(f"{folder}: expected a directory of this user; remove it")
    folder.chmod(0o700)
    (folder / SOCKET).unlink(missing_ok=True)  # of a killed server: `db` holds the lock now
    with _socket_path(path) as address:
        server = Server(address, Handler)
    try:
        yield server
    finally:
        server.server_close()
        (folder / SOCKET).unlink(missing_ok=True)
