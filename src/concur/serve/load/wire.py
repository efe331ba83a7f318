"""The sans-I/O interface between the load generator and a server's wire protocol.

A connection has at most one request outstanding, so a `Wire` needs no queue: whatever it receives
belongs to the last request. It handles every byte of a measurement and must do little work.
"""

import enum
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Literal

import msgspec

from concur.errors import ConcurError


class Garbled(ConcurError):
    """The server sent data that is not valid in this protocol."""


class ErrorReply(msgspec.Struct, frozen=True):
    """An error reply.

    `kind` is "fail" if the request was not executed and may be retried, "info" if its outcome is
    unknown, and "fatal" if it was not executed and a retry cannot succeed.
    """

    kind: Literal["fail", "info", "fatal"]
    text: str


class More(enum.Enum):
    """Marks a reply that is still incomplete."""

    MORE = enum.auto()


MORE = More.MORE

Answer = bytes | int | None | ErrorReply
"""For a get, the value, or None if the key is absent. For a put, True."""


class Wire(ABC):
    """Encodes the requests and decodes the replies of one connection."""

    send: Callable[[bytes], None]
    """Set by the owner of the socket, for messages that the protocol sends on its own."""

    def greeting(self) -> bytes:
        """Return the first message to send, if any. Its reply precedes all other replies."""
        return b""

    def farewell(self) -> bytes:
        """Return the message to send before closing the connection, if any."""
        return b""

    @abstractmethod
    def put(self, key: bytes, value: bytes) -> bytes:
        """Encode a request that sets `key` to `value`."""

    @abstractmethod
    def get(self, key: bytes) -> bytes:
        """Encode a linearizable read of `key`."""

    @abstractmethod
    def receive(self, data: bytes) -> Answer | More:
        """Consume `data` and return the reply, or MORE if it is incomplete. Raises Garbled."""
