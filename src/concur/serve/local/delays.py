"""Delay the traffic of a local cluster as a network of regions would.

A relay in the supervisor's process takes each node's address, and the node listens behind it. The
first frame of a connection names the dialling side, and so its region. Nodes contain no code that
delays anything, so no setting can slow down a production cluster.

Each direction is a queue, which keeps order. Delays are the network's means; its jitter, loss and
bandwidth are not applied.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING

from concur.errors import BadInput
from concur.serve.config import NodeConfig
from concur.serve.local.ports import free_ports, usual_port
from concur.serve.net.addresses import cannot_listen, is_loopback, split_address
from concur.serve.net.frames import CONTROL_BYTES_MAX, Hello, Reader, decode_control

if TYPE_CHECKING:
    from concur.simulate.networks import Network

CHUNK_BYTES_MAX = 64 << 10
CHUNKS_MAX = 1024
"""With this many chunks in flight in one direction, the relay stops reading."""
EARLY_S = 0.0006
"""The event loop rounds each timer up to a millisecond, so a chunk is scheduled this much early."""
UNPLACED_MAX = 100
"""The most names that are reported as having no region."""

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def client_name(region: str) -> str:
    """Return the `name` of a Python client in `region`, which cannot contain ":" or "/"."""
    return region.replace("%", "%25").replace(":", "%3A").replace("/", "%2F")


def check_network(network: "Network") -> None:
    """Raise BadInput if `network` asks for what the relays cannot do."""
    if network.transport:
        raise BadInput(f"network {network.label}: only simulations have a transport; omit it")


class Delays:
    """The relays of one cluster.

    `regions` has the region of each node. `clients` has the region for each `name` of a Python
    client. Other clients are not delayed, and `report` is told once for each name.
    """

    def __init__(
        self,
        network: "Network",
        regions: Mapping[str, str],
        clients: Mapping[str, str],
        report: Callable[[str], None] | None = None,
    ) -> None:
        check_network(network)
        self.network, self.regions, self.clients = network, regions, clients
        self.behind: dict[str, str] = {}
        """The address at which each node must listen for peers."""
        self.chunks, self.late_s = 0, 0.0
        """How many chunks were delayed, and by how much too long in total."""
        self._report = report
        self._unplaced: set[str] = set()
        self._gateways: dict[str, str] = {}
        self._servers: list[asyncio.Server] = []
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self, configs: Sequence[NodeConfig]) -> None:
        """Listen at the nodes' addresses. Raises BadInput."""
        for config, port in zip(configs, free_ports(len(configs)), strict=True):
            node, address = config.node, config.nodes[config.node]
            if config.tls_files() or not is_loopback(split_address(address)[0]):
                raise BadInput(f"{node}: delays need a loopback address, and no [security]")
            self.behind[node] = f"127.0.0.1:{port}"
            if config.listen.redis:
                self._gateways[node] = config.listen.redis
            await self._listen(address, partial(self._relay_peer, node))

    async def redis_address(self, region: str) -> str:
        """Listen for Redis clients in `region`, and relay them to the nearest live node.

        Returns the address, which is the same in the next run if it is still free.
        """
        address = f"127.0.0.1:{usual_port(' '.join((region, *self._gateways.values())))}"
        await self._listen(address, partial(self._relay_redis, region))
        return address

    def round_trip_max_ns(self) -> int:
        """Return the longest round trip between a node and any node or client."""
        servers = set(self.regions.values())
        pairs = ((a, b) for a in servers for b in (*servers, *self.clients.values()))
        return round(1e9 * max(self._delay_s(a, b) + self._delay_s(b, a) for a, b in pairs))

    async def stop(self) -> None:
        """Close all listeners and connections."""
        for server in self._servers:
            server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _listen(self, address: str, relay: Callable[[Streams], Awaitable[None]]) -> None:
        async def run(near: Streams) -> None:
            with closing(near[1]), suppress(OSError, BadInput):
                await relay(near)

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.create_task(run((reader, writer)))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

        try:
            self._servers.append(await asyncio.start_server(accept, *split_address(address)))
        except OSError as error:
            raise cannot_listen("relay", address, error) from None

    async def _relay_peer(self, node: str, near: Streams) -> None:
        frames, received, first = Reader(CONTROL_BYTES_MAX), b"", None
        while first is None:
            if not (chunk := await near[0].read(CHUNK_BYTES_MAX)):
                return
            received += chunk
            first = next((decode_control(body) for _, body in frames.feed(chunk)), None)
        ids = first.hosted if isinstance(first, Hello) else ()
        known = (self.regions.get(id) or self.clients.get(id.partition(":")[0]) for id in ids)
        region = next(filter(None, known), None)
        if region is None and ids:
            self._report_unplaced(ids[0].partition(":")[0])
        far = await asyncio.open_connection(*split_address(self.behind[node]))
        far[1].write(received)
        await self._join(near, region, far, self.regions[node])

    def _report_unplaced(self, name: str) -> None:
        if self._report and name not in self._unplaced and len(self._unplaced) < UNPLACED_MAX:
            self._unplaced.add(name)
            names = ", ".join(map(repr, self.clients))
            self._report(f"{name!r:.80} is in no region and gets no delay; name a client {names}")

    async def _relay_redis(self, region: str, near: Streams) -> None:
        def round_trip_s(node: str) -> float:
            there = self.regions[node]
            return self._delay_s(region, there) + self._delay_s(there, region)

        for node in sorted(self._gateways, key=round_trip_s):
            with suppress(ConnectionRefusedError):
                far = await asyncio.open_connection(*split_address(self._gateways[node]))
                return await self._join(near, region, far, self.regions[node])

    def _delay_s(self, source: str | None, target: str | None) -> float:
        if source is None or target is None:
            return 0.0
        index = self.network.regions.index
        return self.network.one_way_ns[index(source)][index(target)] / 1e9

    async def _join(self, near: Streams, here: str | None, far: Streams, there: str) -> None:
        """Pass data both ways, until both sides have closed."""
        with closing(far[1]):
            async with asyncio.TaskGroup() as group:
                for reader, writer, delay_s in (
                    (near[0], far[1], self._delay_s(here, there)),
                    (far[0], near[1], self._delay_s(there, here)),
                ):
                    queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_MAX)
                    group.create_task(self._receive(reader, queue, delay_s))
                    group.create_task(self._deliver(queue, writer))

    async def _receive(
        self,
        reader: asyncio.StreamReader,
        queue: asyncio.Queue[tuple[float, bytes]],
        delay_s: float,
    ) -> None:
        """Queue each chunk with the time at which it is due, and an empty one at the end."""
        while True:
            try:
                chunk = await reader.read(CHUNK_BYTES_MAX)
            except OSError:
                chunk = b""
            await queue.put((asyncio.get_running_loop().time() + delay_s, chunk))
            if not chunk:
                return

    async def _deliver(
        self, queue: asyncio.Queue[tuple[float, bytes]], writer: asyncio.StreamWriter
    ) -> None:
        now = asyncio.get_running_loop().time
        while True:
            due_s, chunk = await queue.get()
            if (wait_s := due_s - now() - EARLY_S) > 0:
                await asyncio.sleep(wait_s)
                self.chunks, self.late_s = self.chunks + 1, self.late_s + now() - due_s
            with suppress(OSError):  # the other direction sees the same failure, and ends
                if not chunk:
                    writer.write_eof()
                elif not writer.is_closing():
                    writer.write(chunk)
                    await writer.drain()
            if not chunk:
                return
