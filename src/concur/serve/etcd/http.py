"""Serve etcd's JSON gateway, `/version` and the probes on an HTTP/1.1 connection.

A streaming method reads all its requests from the body, and sends each response in a chunk of its
own, as `{"result": ...}`.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

import h11
from msgspec.json import encode

from concur.serve.etcd import errors, probes
from concur.serve.etcd.api import CLUSTER_VERSION, JSON_METHODS, VERSION, Method, unimplemented
from concur.serve.etcd.calls import WRITE_BYTES, Call, Connection
from concur.serve.etcd.errors import Code, Error, Rejected
from concur.serve.etcd.json_codec import JsonCodec, parse

if TYPE_CHECKING:
    from concur.serve.etcd.gateway import Gateway

JSON = "application/json"
HEAD_BYTES_MAX = 16 << 10
FROM_BROWSER = Error(Code.PERMISSION_DENIED, "concur: requests from web pages are not served")
"""Without it, any page that a user of this machine opens could write to a loopback port."""


class Pieces:
    """The data of one chunk. h11 asks only for its length, and passes it through."""

    def __init__(self, pieces: Sequence[bytes]) -> None:
        self.pieces = pieces

    def __len__(self) -> int:
        return sum(map(len, self.pieces))


class JsonCall(Call):
    """A call in one HTTP request."""

    __slots__ = ("_responded", "streams")
    codec = JsonCodec()
    connection: "HttpConnection"

    def __init__(self, connection: "HttpConnection", requires_leader: bool) -> None:
        super().__init__(connection, requires_leader)
        self.streams = self._responded = False

    def send(self, pieces: Sequence[bytes]) -> None:
        if self.streams:
            pieces = (b'{"result":', *pieces, b"}\n")
        self._send(pieces, 200)

    def _send(self, pieces: Sequence[bytes], status: int, kind: str = JSON) -> None:
        if not self.open:
            return
        data = Pieces(pieces)
        if not self._responded:
            self._responded = True
            self.connection.send_head(status, None if self.streams else len(data), kind)
        self.connection.send(h11.Data(data=data))  # type: ignore[arg-type]

    def finish(self, error: Error | None = None) -> None:
        if not self.open:
            return
        if error is not None:
            code, text, status = error.code, error.message, error.code.http_status
            body: Any = {"error": text, "message": text, "code": code}
            if self.streams:
                fields = {"grpc_code": code, "http_code": status, "message": text}
                body = {"error": fields | {"http_status": HTTPStatus(status).phrase}}
            self._send((encode(body), b"\n"), status)
        elif not self._responded:
            self.connection.send_head(200, 0)
        self.close()
        self.connection.send(h11.EndOfMessage())

    def answer(self, status: int, value: Any) -> None:
        """End the call with a plain JSON value, or with a string as text."""
        if isinstance(value, str):
            self._send((value.encode(),), status, "text/plain; charset=utf-8")
        else:
            self._send((encode(value),), status)
        self.finish()

    @property
    def backlog_bytes(self) -> int:
        return self.connection.unsent_bytes


class HttpConnection(Connection):
    """An HTTP/1.1 connection, which carries one call at a time."""

    def __init__(self, gateway: "Gateway", transport: asyncio.Transport) -> None:
        super().__init__(gateway, transport)
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._body_bytes_max = gateway.limits.message_bytes_max * 3 // 2
        self._head: h11.Request | None = None
        self._body = bytearray()
        self._ahead_bytes = 0  # received during a call, as the start of the next request
        self._call: JsonCall | None = None
        self._unsent: deque[bytes] = deque()
        self.unsent_bytes = 0
        self._deadline: asyncio.TimerHandle | None = None
        self._closing = self._half_closed = self._discarding = False

    def data_received(self, data: bytes) -> None:
        if self._discarding:
            return
        if self._call is not None:
            self._ahead_bytes += len(data)
            if self._ahead_bytes > 2 * self._body_bytes_max:
                self.transport.abort()
                return
        else:
            self._start_deadline()
        self._http.receive_data(data)
        self._read()
        self.flush_soon()

    def eof_received(self) -> bool:
        """Stay open to answer the requests so far. A watch ends, since its client may be gone."""
        self._half_closed = True
        self.flush_soon()
        return self.transport.can_write_eof() and not self._discarding  # TLS has no half-close

    def _read(self) -> None:
        try:
            while self._call is None:
                event = self._http.next_event()
                if type(event) is h11.Request:
                    self._head = event
                elif type(event) is h11.Data:
                    self._body += event.data
                    if len(self._body) > self._body_bytes_max:
                        self._refuse(errors.of_machine("request is too large"))
                elif type(event) is h11.EndOfMessage:
                    self._dispatch()
                else:
                    if self._http.they_are_waiting_for_100_continue:
                        self.send(h11.InformationalResponse(status_code=100, headers=[]))
                    return
        except h11.RemoteProtocolError as error:
            error.__traceback__ = None  # h11's frames refer to it, which makes a cycle
            self._refuse(errors.invalid(f"malformed HTTP: {error}"[:200]).error)

    def _refuse(self, error: Error) -> None:
        """Answer a request that cannot be read to its end. The connection then closes."""
        self._closing = True
        self._begin(False).finish(error)

    def _begin(self, requires_leader: bool) -> JsonCall:
        self._cancel_deadline()
        self._body = bytearray()
        self._call = JsonCall(self, requires_leader)
        return self._call

    def _dispatch(self) -> None:
        assert self._head is not None
        head, body = self._head, bytes(self._body)
        headers = dict(head.headers)
        call = self._begin(headers.get(b"grpc-metadata-hasleader") == b"true")
        path, _, query = head.target.decode("ascii").partition("?")
        prefix, _, rest = path.lstrip("/").partition("/")
        method = JSON_METHODS.get(rest) if prefix in ("v3", "v3beta") else None
        if b"origin" in headers:
            call.finish(FROM_BROWSER)
        elif (path == "/version" or path in probes.PATHS) and head.method not in (b"GET", b"HEAD"):
            call.finish(Error(Code.UNIMPLEMENTED, f"concur: {path} expects GET"))
        elif path == "/version":
            call.answer(200, {"etcdserver": VERSION, "etcdcluster": CLUSTER_VERSION})
        elif path in probes.PATHS:
            probes.probe(self.gateway, call, path, query)
        elif method is None:
            call.finish(unimplemented(path))
        elif head.method != b"POST":
            call.finish(Error(Code.UNIMPLEMENTED, f"concur: {path} expects POST"))
        else:
            try:
                self._call_method(call, method, list(parse(body, method.request)))
            except Rejected as rejected:
                call.finish(rejected.error)

    def _call_method(self, call: JsonCall, method: Method, requests: list[Any]) -> None:
        if not method.streams:
            if len(requests) > 1:
                raise errors.invalid(f"{len(requests)} JSON objects, expected one")
            call.streams = method.has_many_responses
            self.gateway.invoke(call, method, requests[0] if requests else method.request())
            return
        if not requests:
            raise errors.invalid("the body is empty, expected a JSON object for each request")
        if len(requests) > (most := self.gateway.limits.stream_requests_max):
            raise errors.invalid(f"{len(requests)} JSON objects, expected at most {most}")
        call.streams = True
        if self.gateway.open_stream(call, method):
            for request in requests:
                self.gateway.feed(call, request)
            if call.stream is not None:
                call.stream.on_half_close()

    def send_head(self, status: int, length: int | None, kind: str = JSON) -> None:
        """Begin a response. Without a `length`, it is chunked."""
        headers = [("Content-Type", kind), ("X-Content-Type-Options", "nosniff")]
        if length is not None:
            headers.append(("Content-Length", str(length)))
        if self._closing:
            headers.append(("Connection", "close"))
        reason = HTTPStatus(status).phrase
        self.send(h11.Response(status_code=status, headers=headers, reason=reason))

    def send(self, event: h11.Event) -> None:
        if type(event) is h11.Data and self._head is not None and self._head.method == b"HEAD":
            return
        for data in self._http.send_with_data_passthrough(event) or ():
            self._unsent.extend(data.pieces if isinstance(data, Pieces) else (data,))
            self.unsent_bytes += len(data)
        self.flush_soon()

    def write(self) -> int:
        pieces, size = [], 0
        while self._unsent and size < WRITE_BYTES and not self.paused:
            pieces.append(self._unsent.popleft())
            size += len(pieces[-1])
        if pieces:
            self.unsent_bytes -= size
            self.transport.write(b"".join(pieces))
        if self._unsent:
            if pieces:
                self.flush_soon()
        elif self._call is not None and not self._call.open:
            self._next_request()
        elif self._half_closed and self._is_idle():
            self.transport.close()
        return self.unsent_bytes + len(self._body) + self._ahead_bytes

    def _is_idle(self) -> bool:
        call = self._call
        return call is None or (call.stream is not None and not call.stream.pending)

    def _next_request(self) -> None:
        unread = self._http.their_state in (h11.SEND_BODY, h11.ERROR) and not self._half_closed
        if unread and self.transport.can_write_eof():
            # Closing now would reset the connection, and the client would lose the error.
            if not self._discarding:
                self._discarding = True
                self._start_deadline()
                self.transport.write_eof()
        elif self._closing or set(self._http.states.values()) != {h11.DONE}:
            self.transport.close()
        else:
            self._http.start_next_cycle()
            self._call = self._head = None
            self._ahead_bytes = len(self._http.trailing_data[0])
            if self._ahead_bytes:
                self._start_deadline()
            self._read()
            if self._half_closed:
                self.flush_soon()

    def shut_down(self) -> None:
        self._closing = True
        if self._call is None or self._discarding:
            self.transport.close()

    def _start_deadline(self) -> None:
        if self._deadline is None:
            limit_s = self.gateway.limits.request_s
            self._deadline = self.gateway.loop.call_later(limit_s, self.transport.abort)

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def connection_lost(self, error: Exception | None) -> None:
        self._cancel_deadline()
        if self._call is not None:
            self._call.close()
            self._call = None
        super().connection_lost(error)
