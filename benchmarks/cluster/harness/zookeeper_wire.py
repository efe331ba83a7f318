"""A minimal ZooKeeper client: just enough of its framed `jute` records for puts and reads.

A put is a `setData` on a znode, followed by a `create` if the znode is missing. ZooKeeper serves
reads from the connected server's local state, so a linearizable read is a `sync` followed by a
`getData`. The two are sent together, because a server answers a session's requests in order.
"""

import struct

from concur.serve.load.wire import MORE, Answer, ErrorReply, Garbled, More, Wire

CREATE, GET_DATA, SET_DATA, SYNC, CLOSE = 1, 4, 5, 9, -11
NO_NODE = -101
CONNECTION_LOSS, OPERATION_TIMEOUT = -4, -7
SESSION_MS = 30_000
ALL_PERMISSIONS = 31
ANY_VERSION = -1

HEADER = struct.Struct(">ii")  # xid, type
REPLY = struct.Struct(">iiqi")  # length, xid, zxid, error
INT = struct.Struct(">i")


def buffer(data: bytes) -> bytes:
    """Prefix `data` with its length, which encodes both a jute buffer and a frame."""
    return INT.pack(len(data)) + data


OPEN_ACL = INT.pack(1) + INT.pack(ALL_PERMISSIONS) + buffer(b"world") + buffer(b"anyone")


class ZooKeeperWire(Wire):
    """One ZooKeeper session."""

    def __init__(self) -> None:
        self.session = False
        self.xid = 0
        self._syncing = False
        self._rest = b""
        self._putting = (b"", b"")
        self._getting = False

    def greeting(self) -> bytes:
        return buffer(struct.pack(">iqiq", 0, 0, SESSION_MS, 0) + buffer(bytes(16)) + b"\0")

    def farewell(self) -> bytes:
        self.xid += 1
        return buffer(HEADER.pack(self.xid, CLOSE)) if self.session else b""

    def put(self, key: bytes, value: bytes) -> bytes:
        self.xid += 1
        self._putting = key, value
        self._getting = False
        path = b"/" + key
        return b"".join((
            struct.pack(">iiii", 20 + len(path) + len(value), self.xid, SET_DATA, len(path)), path,
            INT.pack(len(value)), value, INT.pack(ANY_VERSION),
        ))  # fmt: skip

    def get(self, key: bytes) -> bytes:
        self.xid += 2
        self._syncing = self._getting = True
        path = buffer(b"/" + key)
        size = len(path)
        return b"".join((
            struct.pack(">iii", 8 + size, self.xid - 1, SYNC), path,
            struct.pack(">iii", 9 + size, self.xid, GET_DATA), path, b"\0",
        ))  # fmt: skip

    def receive(self, data: bytes) -> Answer | More:
        if self._rest:
            data, self._rest = self._rest + data, b""
        while True:
            if len(data) < 4 or len(data) < 4 + (size := INT.unpack_from(data)[0]):
                self._rest = data
                return MORE
            if size < 16:
                raise Garbled(f"not a ZooKeeper reply: {data[:40]!r}")
            frame, data = data[: 4 + size], data[4 + size :]
            answer = self._parse_reply(frame)
            if answer is not MORE:
                if data:
                    raise Garbled(f"unexpected bytes after the reply: {data[:40]!r}")
                return answer
            if not data:
                return MORE

    def _parse_reply(self, frame: bytes) -> Answer | More:
        if not self.session:
            self.session = True
            if not INT.unpack_from(frame, 8)[0]:
                return ErrorReply("fail", "ZooKeeper rejected the session")
            return True
        _, xid, _, error = REPLY.unpack_from(frame)
        if self._syncing and xid == self.xid - 1:
            self._syncing = False
            if error:
                raise Garbled(f"sync failed: {error}")
            return MORE
        if xid != self.xid:
            raise Garbled(f"got a reply to request {xid}, expected {self.xid}")
        if error == NO_NODE and not self._getting:
            self.send(self._create())
            return MORE
        if error:
            return _error_reply(error)
        if not self._getting:
            return True
        (size,) = INT.unpack_from(frame, 20)
        return frame[24 : 24 + size]

    def _create(self) -> bytes:
        self.xid += 1
        key, value = self._putting
        return buffer(
            HEADER.pack(self.xid, CREATE)
            + buffer(b"/" + key) + buffer(value) + OPEN_ACL + INT.pack(0)
        )  # fmt: skip


def _error_reply(error: int) -> Answer:
    if error == NO_NODE:
        return None
    if error in (CONNECTION_LOSS, OPERATION_TIMEOUT):
        return ErrorReply("info", f"error {error}")
    return ErrorReply("fatal", f"error {error}")
