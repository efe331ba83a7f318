"""TCP in memory and on virtual time: listeners, ordered streams, delays and partitions."""

import asyncio
import errno
import heapq
import io
import itertools
import os
import socket
from collections import deque
from random import Random
from types import SimpleNamespace
from zlib import crc32

from concur.embedded.simulated.loop import VirtualLoop
from concur.node import SECOND


class Clock:
    """Virtual time in nanoseconds, and the events that are due. `VirtualLoop` runs on it."""

    def __init__(self):
        self.now = 0
        self._events = []
        self._numbers = itertools.count()

    def at(self, at_ns, function, argument=None):
        heapq.heappush(self._events, (at_ns, next(self._numbers), function, argument))

    def run(self, seconds, until=None):
        """Run events for `seconds`, or until `until()` holds."""
        end_ns, events = self.now + int(seconds * SECOND), self._events
        while until is None or not until():
            if not events or events[0][0] > end_ns:
                self.now = end_ns
                return
            self.now, _, function, argument = heapq.heappop(events)
            function(argument)


def error(number):
    return OSError(number, os.strerror(number))


class Network:
    """Connects processes. A partition delays data, as retransmission does, until it heals."""

    def __init__(self, clock, seed):
        self.clock = clock
        self.rng = Random(f"network {seed}")
        self.delay_ns_max = self.rng.choice((200_000, 2_000_000, 10_000_000))
        self.listeners = {}
        self.isolated = frozenset()
        """The hosts on one side of the partition."""
        self.checksum = 0
        """Of the time and contents of all that nodes have sent each other."""
        self.ports = itertools.count(30_000)
        self.rates = {}
        """Bytes per second in each direction, for the hosts that have a slow link."""
        self._busy_ns = {}
        self._stalled = {}

    def reaches(self, a, b):
        """Return whether two hosts reach each other. The operator's host, "", reaches all."""
        return not a or not b or (a in self.isolated) == (b in self.isolated)

    def partition(self, isolated):
        self.isolated = frozenset(isolated)
        stalled, self._stalled = self._stalled, {}
        for stream in stalled:
            self.after_delay(stream.arrive, len(stream.in_flight))

    def stall(self, stream):
        self._stalled[stream] = None

    def transmit(self, source, target, size):
        """Queue `size` bytes on the slow links of two hosts. Return how long they take, in ns."""
        end_ns = now_ns = self.clock.now
        for link in ((source, "out"), (target, "in")):
            if rate := self.rates.get(link[0]):
                self._busy_ns[link] = (
                    max(now_ns, self._busy_ns.get(link, 0)) + size * SECOND // rate
                )
                end_ns = max(end_ns, self._busy_ns[link])
        return end_ns - now_ns

    def after_delay(self, function, argument=None, queued_ns=0):
        delay_ns = queued_ns + 50_000 + int(self.rng.random() * self.delay_ns_max)
        self.clock.at(self.clock.now + delay_ns, function, argument)

    def accept(self, owner, address):
        """Connect `owner` to the listener at `address`, and return its end. Raises OSError."""
        listener = self.listeners.get(address)
        if listener is None:
            raise error(errno.ECONNREFUSED)
        source = (owner.ip, next(self.ports))
        near, far = Stream(self, owner, source), Stream(self, listener.owner, address)
        near.peer, far.peer = far, near
        far.owner.call_soon(lambda: far.attach(listener.factory()))
        return near


class NetworkLoop(VirtualLoop):
    """The event loop of a process at `ip`, whose sockets belong to `network`."""

    def __init__(self, network, ip):
        super().__init__(network.clock)
        self.network, self.ip, self.sockets = network, ip, {}

    def call_exception_handler(self, context):
        """Ignore what the garbage collector reports, since its timing varies."""

    async def getaddrinfo(self, host, port, **options):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, port))]

    async def create_server(self, factory, host, port, **options):
        if self.stopped:
            raise error(errno.EBADF)
        return Listener(self.network, self, factory, (host, port))

    async def create_connection(self, factory, host, port, **options):
        await asyncio.sleep(self.network.rng.random() * self.network.delay_ns_max / SECOND)
        while not self.network.reaches(self.ip, host):
            await asyncio.sleep(1)  # the kernel repeats its SYN
        stream = self.network.accept(self, (host, port))
        stream.attach(factory())
        return stream, stream.protocol


class Listener(asyncio.AbstractServer):
    def __init__(self, network, owner, factory, address):
        if address[0] != owner.ip:
            raise error(errno.EADDRNOTAVAIL)
        if address in network.listeners:
            raise error(errno.EADDRINUSE)
        self.network, self.owner, self.factory, self.address = network, owner, factory, address
        self.sockets = [SimpleNamespace(getsockname=lambda: address)]
        network.listeners[address] = owner.sockets[self] = self

    def close(self):
        if self.owner.sockets.pop(self, None):
            del self.network.listeners[self.address]

    abort = close

    async def wait_closed(self):
        pass


_END, _RESET = object(), object()


class Stream(asyncio.Transport):
    """One end of a connection. Its `owner` has an `ip`, its `sockets` and `call_soon`."""

    def __init__(self, network, owner, address):
        super().__init__()
        self.network, self.owner, self.address = network, owner, address
        self.peer = self.protocol = None
        self.in_flight = deque()
        self.closed = self._paused = False
        owner.sockets[self] = self

    def attach(self, protocol):
        if not self.closed:
            self.protocol = protocol
            protocol.connection_made(self)

    def write(self, data):
        if data and not self.closed:
            network, data = self.network, bytes(data)
            if self.owner.ip and self.peer.owner.ip:
                network.checksum = crc32(data, (network.checksum + network.clock.now) % 2**32)
            self._send(data)

    def _send(self, item):
        self.peer.in_flight.append(item)
        size = len(item) if isinstance(item, bytes) else 0
        queued_ns = self.network.transmit(self.owner.ip, self.peer.owner.ip, size)
        self.network.after_delay(self.peer.arrive, 1, queued_ns)

    def arrive(self, count):
        if not self.network.reaches(self.owner.ip, self.peer.owner.ip):
            self.network.stall(self)
            return
        for _ in range(0 if self._paused else min(count, len(self.in_flight))):
            self.owner.call_soon(self._receive, self.in_flight.popleft())

    def pause_reading(self):
        self._paused = True

    def resume_reading(self):
        self._paused = False
        self.arrive(len(self.in_flight))

    def _receive(self, item):
        if self.closed:
            return
        if item is _RESET:
            self._close(None, error(errno.ECONNRESET))
        elif item is not _END:
            self.protocol.data_received(item)
        elif not self.protocol.eof_received():
            self.close()

    def write_eof(self):
        self._send(_END)

    def close(self):
        self._close(_END)

    def abort(self):
        self._close(_RESET)

    def _close(self, last, why=None):
        if self.closed:
            return
        self.closed = True
        del self.owner.sockets[self]
        if last is not None:
            self._send(last)
        if self.protocol is not None:
            self.owner.call_soon(self.protocol.connection_lost, why)

    def is_closing(self):
        return self.closed

    def get_extra_info(self, name, default=None):
        return {"sockname": self.address, "peername": self.peer.address}.get(name, default)

    def can_write_eof(self):
        return True

    def get_write_buffer_size(self):
        return 0

    def set_write_buffer_limits(self, high=None, low=None):
        """Accept any limit: the network takes all data at once."""


class Socket(asyncio.Protocol, io.RawIOBase):
    """A socket of the operator or a client. While it blocks, the simulation runs."""

    ip = ""

    def __init__(self, network, address, timeout_s):
        self.sockets = {}
        self._clock, self._timeout_s = network.clock, timeout_s
        self._data, self._ended, self._users = b"", False, 1
        self._stream = network.accept(self, address)
        self._stream.attach(self)

    def call_soon(self, function, *arguments):
        function(*arguments)

    def data_received(self, data):
        self._data += data

    def connection_lost(self, why):
        self._ended = True

    def sendall(self, data):
        self._stream.write(data)

    def recv(self, size):
        if self._timeout_s:
            self._clock.run(self._timeout_s, lambda: self._data or self._ended)
        if not (self._data or self._ended):
            raise TimeoutError("timed out") if self._timeout_s else BlockingIOError
        data, self._data = self._data[:size], self._data[size:]
        return data

    def makefile(self, mode):
        self._users += 1
        return io.BufferedReader(self)

    def readable(self):
        return True

    def readinto(self, buffer):
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def close(self):
        self._users -= 1
        if not self._users:
            self._stream.close()

    def __del__(self):
        """Do not close, which would let the garbage collector send data."""
