"""A minimal HTTP/1.1 server for the admin endpoint: one request per connection, all bounded.

h11 parses the input. A client whose request is malformed, too large or too slow gets at most one
response and is disconnected. At the connection limit, the oldest connection that is not waiting for
a response is closed, so idle connections cannot lock operators out.
"""

import asyncio
import os
import re
import ssl
from collections import Counter
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Any, BinaryIO, cast
from urllib.parse import parse_qsl, urlsplit

import h11
import msgspec

from concur._internal.loggers import get_logger
from concur.serve.net.addresses import cannot_listen, join_address, split_address
from concur.serve.net.resolve import bindable
from concur.serve.system.environment import env

log = get_logger("concur.serve.admin")

HEAD_BYTES_MAX = 16 << 10
"""Size limit of the request line and the headers together."""
BODY_BYTES_MAX = 4 << 10
"""No admin request needs a body."""
FIELDS_MAX = 16
"""Limit on the number of query parameters."""
PIECE_BYTES = 256 << 10
"""How much of a file is sent at a time. The client has `response_s` to accept each piece."""

_REDIS_REQUEST = re.compile(rb"\*\d+\r\n\$")


class Limits(msgspec.Struct, frozen=True):
    """Connection limits. A request must arrive within `request_s`, and the client must read the
    response and disconnect within `response_s`.
    """

    connections_max: int = 100
    request_s: float = 10.0
    response_s: float = 10.0


class Request(msgspec.Struct, frozen=True):
    """A parsed request. Header names are in lower case, and repeated headers are omitted.

    `local` is the local IP address of the connection, and `peer` is the remote one.
    """

    method: str
    path: str
    query: dict[str, str]
    headers: dict[str, str]
    local: str
    peer: str


class Response(msgspec.Struct, frozen=True):
    """A response. If it has a `file`, that is sent in place of `body`, and then closed."""

    status: int
    body: bytes
    kind: str = "application/json"
    headers: tuple[tuple[str, str], ...] = ()
    file: BinaryIO | None = None

    @classmethod
    def json(cls, status: int, value: Any, *headers: tuple[str, str]) -> "Response":
        body = msgspec.json.format(msgspec.json.encode(value, enc_hook=str), indent=2) + b"\n"
        return cls(status, body, headers=headers)

    @classmethod
    def error(cls, status: int, why: str, *headers: tuple[str, str]) -> "Response":
        return cls.json(status, {"error": why}, *headers)


class HttpServer:
    """Accepts connections, and calls `handler` for the response to each request."""

    def __init__(
        self,
        handler: Callable[[Request], Awaitable[Response]],
        *,
        limits: Limits = Limits(),  # noqa: B008  # frozen
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.handler = handler
        self.limits = limits
        self.tls = tls
        self.counters: Counter[str] = Counter()
        self.connections: dict[Connection, None] = {}
        self._server: asyncio.Server | None = None

    async def listen(self, address: str) -> str:
        """Listen, and return the bound address, with port 0 resolved. Raises BadInput."""
        host, port = split_address(address, "admin")
        try:
            self._server = await asyncio.get_running_loop().create_server(
                lambda: Connection(self), await bindable(host), port, ssl=self.tls,
                ssl_handshake_timeout=None if self.tls is None else self.limits.request_s,
            )  # fmt: skip
        except OSError as error:
            raise cannot_listen("admin", address, error) from None
        return join_address(*self._server.sockets[0].getsockname()[:2])

    async def close(self) -> None:
        """Stop listening and abort all connections."""
        if self._server is not None:
            self._server.close()
        for connection in list(self.connections):
            connection.abort()
        if self._server is not None:
            await self._server.wait_closed()


class Connection(asyncio.Protocol):
    """One client connection, which carries a single request and its response."""

    def __init__(self, server: HttpServer) -> None:
        self.server = server
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._transport: asyncio.Transport
        self._deadline: asyncio.TimerHandle | None = None
        self._head: h11.Request | None = None
        self._body_bytes = 0
        self._request_ended = False  # the request is complete or rejected: ignore further input
        self._eof = False  # the client has half-closed the connection
        self._responded = False
        self._writable = asyncio.Event()
        self._writable.set()
        self._handler_task: asyncio.Task[None] | None = None

    # --- reading ----------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        server = self.server
        server.connections[self] = None
        server.counters["connections"] += 1
        self._set_deadline(server.limits.request_s)
        if len(server.connections) > server.limits.connections_max:
            server.counters["dropped: too many connections"] += 1
            idle = next(
                each for each in server.connections if each._responded or not each._request_ended
            )
            del server.connections[idle]
            idle.abort()

    def data_received(self, data: bytes) -> None:
        if self._request_ended:
            return
        if self._head is None and _REDIS_REQUEST.match(data):
            self._transport.write(b"-ERR this is an admin port, expected the node's Redis port\r\n")
            self._transport.close()
            return
        try:
            self._http.receive_data(data)
            while not self._request_ended:
                event = self._http.next_event()
                if event is h11.NEED_DATA:
                    if self._http.they_are_waiting_for_100_continue:
                        self._send(h11.InformationalResponse(status_code=100, headers=[]))
                    return
                self._on_event(event)
        except h11.RemoteProtocolError as error:
            self._reject(error.error_status_hint, str(error))

    def _on_event(self, event: Any) -> None:
        if type(event) is h11.Request:
            self._head = event
            # h11 limits only incomplete heads, and this one arrived in one piece.
            if len(event.target) + sum(len(n) + len(v) for n, v in event.headers) > HEAD_BYTES_MAX:
                self._reject(431, f"expected a head of at most {HEAD_BYTES_MAX} bytes")
        elif type(event) is h11.Data:
            self._body_bytes += len(event.data)
            if self._body_bytes > BODY_BYTES_MAX:
                self._reject(413, f"expected a body of at most {BODY_BYTES_MAX} bytes")
        elif type(event) is h11.EndOfMessage:
            self._dispatch()
        else:  # the client closed the connection without a request
            self._request_ended = True
            self._transport.close()

    def eof_received(self) -> bool:
        """Keep a half-closed connection open while a response is pending. TLS cannot do that."""
        self._eof = True
        return self.server.tls is None and self._request_ended and not self._responded

    def connection_lost(self, error: Exception | None) -> None:
        self._cancel_deadline()
        self.server.connections.pop(self, None)
        if self._handler_task is not None:
            self._handler_task.cancel()

    def abort(self) -> None:
        self._transport.abort()

    # --- responding -------------------------------------------------------------------------------

    def _dispatch(self) -> None:
        self._request_ended = True
        self._cancel_deadline()
        assert self._head is not None
        try:
            request = self._request(self._head)
        except ValueError as error:
            self._reject(400, f"malformed target: {error}")
            return
        self._handler_task = asyncio.get_running_loop().create_task(self._run_handler(request))

    def _request(self, head: h11.Request) -> Request:
        target = urlsplit(head.target.decode("ascii"))
        fields = parse_qsl(
            target.query, keep_blank_values=True, strict_parsing=bool(target.query),
            max_num_fields=FIELDS_MAX,
        )  # fmt: skip
        headers: dict[str, str] = {}
        repeated = set()
        for name, value in head.headers:
            key = name.decode("ascii")
            repeated |= {key} & headers.keys()
            headers[key] = value.decode("latin-1")
        return Request(
            head.method.decode("ascii"),
            target.path,
            dict(fields),
            {name: value for name, value in headers.items() if name not in repeated},
            self._address("sockname"),
            self._address("peername"),
        )

    def _address(self, which: str) -> str:
        found = self._transport.get_extra_info(which)
        return str(found[0]) if found else ""

    async def _run_handler(self, request: Request) -> None:
        try:
            response = await self.server.handler(request)
        except Exception:
            log.exception("%s %s", request.method, request.path)
            response = Response.error(500, "internal error; see the node's log")
        if response.file is None:
            self._respond(response)
            return
        try:
            await self._stream(response, response.file)
        except OSError as error:
            log.error("%s %s: %s", request.method, request.path, error)
            self.abort()
        finally:  # freeing a large, unlinked file would stall the event loop
            asyncio.get_running_loop().run_in_executor(None, response.file.close)

    async def _stream(self, response: Response, file: BinaryIO) -> None:
        self._send_head(response, os.fstat(file.fileno()).st_size)
        while piece := await env.in_thread(file.read, PIECE_BYTES):
            self._send(h11.Data(data=piece))
            self._set_deadline(self.server.limits.response_s)
            await self._writable.wait()
            self._cancel_deadline()
        self._end_response()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def _reject(self, status: int, why: str) -> None:
        self._request_ended = True
        self.server.counters["refused"] += 1
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            self._respond(Response.error(status, why))
        else:
            self.abort()

    def _respond(self, response: Response) -> None:
        self._send_head(response, len(response.body))
        if self._head is None or self._head.method != b"HEAD":
            self._send(h11.Data(data=response.body))
        self._end_response()

    def _send_head(self, response: Response, length: int) -> None:
        self._cancel_deadline()
        reason = HTTPStatus(response.status).phrase
        headers = [
            ("Content-Type", response.kind),
            ("Content-Length", str(length)),
            ("Cache-Control", "no-store"),
            ("X-Content-Type-Options", "nosniff"),
            ("Connection", "close"),
            *response.headers,
        ]
        self._send(h11.Response(status_code=response.status, headers=headers, reason=reason))

    def _end_response(self) -> None:
        self._responded = True
        self._send(h11.EndOfMessage())
        self._set_deadline(self.server.limits.response_s)
        if self._transport.can_write_eof() and not self._eof:
            # Let the client close. Closing here while it is still sending would reset the
            # connection and discard the unread response.
            self._transport.write_eof()
        else:
            self._transport.close()

    def _send(self, event: Any) -> None:
        data = self._http.send(event)
        if data:
            self._transport.write(data)

    # --- timeouts ---------------------------------------------------------------------------------

    def _set_deadline(self, seconds: float) -> None:
        self._deadline = asyncio.get_running_loop().call_later(seconds, self._on_deadline)

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()

    def _on_deadline(self) -> None:
        self.server.counters["dropped: too slow"] += 1
        self.abort()
