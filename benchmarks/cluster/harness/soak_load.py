"""The clients of the soak benchmark: writers at a fixed rate, watchers, and holders of leases."""

import asyncio
import os
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Coroutine
from typing import Any

import grpc

from benchmarks.cluster.harness.processes import ClusterError
from concur.serve.etcd.schema import pb
from concur.serve.load.drive import Address

CONNECTIONS, FILLERS = 30, 4
FILL_BYTES, FILL_KEYS_MAX = 256 << 10, 128
TTL_S, COMPACT_S, TIMEOUT_S = 10, 30, 30


class SoakLoad:
    """A store of `keys` keys, each below the prefix of one of `watchers`. Clients use all nodes."""

    def __init__(self, nodes: list[Address], keys: int, value_bytes: int, watchers: int) -> None:
        self.keys, self.value_bytes, self.watchers = keys, value_bytes, watchers
        self.counts: Counter[str] = Counter()
        self.latencies_s: list[float] = []
        self._renewed_s: dict[int, float] = {}
        self._lost: set[int] = set()
        self._revision = 0
        self._streams: list[asyncio.Task[None]] = []
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        self._channels = [
            grpc.aio.insecure_channel("{}:{}".format(*nodes[at % len(nodes)]), options)
            for at in range(CONNECTIONS)
        ]

    async def close(self) -> None:
        for task in self._streams:
            task.cancel()
        for channel in self._channels:
            await channel.close()

    async def _call(self, client: int, method: str, request: Any) -> bytes:
        call = self._channels[client % CONNECTIONS].unary_unary(f"/etcdserverpb.{method}")
        return bytes(await call(request.SerializeToString(), timeout=TIMEOUT_S))

    def _put(self, number: int) -> Any:
        key = b"/soak/%06d/%09d" % (number % self.watchers, number)
        return pb.PutRequest(key=key, value=os.urandom(self.value_bytes))

    async def fill(self) -> None:
        """Put each key once. Raises `ClusterError`."""
        step = max(1, min(FILL_BYTES // self.value_bytes, FILL_KEYS_MAX))
        starts = iter(range(0, self.keys, step))

        async def put_some(client: int) -> None:
            for start in starts:
                puts = map(self._put, range(start, min(start + step, self.keys)))
                request = pb.TxnRequest(success=[{"request_put": put} for put in puts])
                await self._call(client, "KV/Txn", request)

        try:
            await asyncio.gather(*map(put_some, range(FILLERS)))
        except grpc.RpcError as error:
            raise ClusterError(f"filling the store: {error.details()}") from None

    async def attach(self, leases: int) -> None:
        """Start the watchers, and grant leases that are renewed from then on."""
        for client in range(CONNECTIONS):
            self._start(self._watch(client))
            if own := range(1 + client, 1 + leases, CONNECTIONS):
                await asyncio.gather(*(self._grant(client, id) for id in own))
                self._start(self._renew(client, own))
        async with asyncio.timeout(TIMEOUT_S):
            while self.counts["watchers"] < self.watchers:
                await asyncio.sleep(0.1)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        self._streams.append(asyncio.create_task(self._counting_errors(work)))

    async def _counting_errors(self, work: Coroutine[Any, Any, Any]) -> None:
        try:
            await work
        except grpc.RpcError:
            self.counts["errors"] += 1

    async def _watch(self, client: int) -> None:
        call = self._channels[client].stream_stream("/etcdserverpb.Watch/Watch")()
        for number in range(client, self.watchers, CONNECTIONS):
            span = {"key": b"/soak/%06d/" % number, "range_end": b"/soak/%06d0" % number}
            await call.write(pb.WatchRequest(create_request=span).SerializeToString())
        async for data in call:
            response = pb.WatchResponse.FromString(data)
            self.counts["watchers"] += response.created
            self.counts["events"] += len(response.events)

    async def _grant(self, client: int, id: int) -> None:
        await self._call(client, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=id, TTL=TTL_S))
        self._renewed_s[id] = time.monotonic()
        await self._call(client, "KV/Put", pb.PutRequest(key=b"/held/%d" % id, lease=id))

    async def _renew(self, client: int, leases: range) -> None:
        """Follow etcd's Go client, which twice a second renews the leases past a third of TTL."""

        async def requests() -> AsyncIterator[bytes]:
            while True:
                await asyncio.sleep(0.5)
                for id in leases:
                    if time.monotonic() > self._renewed_s[id] + TTL_S / 3:
                        yield pb.LeaseKeepAliveRequest(ID=id).SerializeToString()

        async def stream() -> None:
            method = self._channels[client].stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")
            async for data in method(requests()):
                response = pb.LeaseKeepAliveResponse.FromString(data)
                if response.TTL <= 0 or self._is_overdue(response.ID):
                    self._lost.add(response.ID)
                self._renewed_s[response.ID] = time.monotonic()

        while True:
            await self._counting_errors(stream())
            await asyncio.sleep(0.5)

    def _is_overdue(self, id: int) -> bool:
        return time.monotonic() > self._renewed_s[id] + TTL_S

    def lost_leases(self) -> int:
        """Count the leases that expired, or that their holder had to give up."""
        return len(self._lost.union(filter(self._is_overdue, self._renewed_s)))

    async def rewrite(self, rate: int, seconds: int) -> None:
        """Overwrite `rate` random keys a second, however slow the replies, and compact."""
        begin_s, keys, earlier = time.monotonic(), random.Random(0), 0
        async with asyncio.TaskGroup() as group:
            for number in range(rate * seconds):
                await asyncio.sleep((due_s := begin_s + number / rate) - time.monotonic())
                put = self._rewrite(number, keys.randrange(self.keys), due_s)
                group.create_task(self._counting_errors(put))
                if number % (rate * COMPACT_S) == rate:
                    if earlier:
                        call = self._call(0, "KV/Compact", pb.CompactionRequest(revision=earlier))
                        group.create_task(self._counting_errors(call))
                    earlier = self._revision
        until_s = time.monotonic() + TTL_S
        while self.counts["events"] < len(self.latencies_s) and time.monotonic() < until_s:
            await asyncio.sleep(0.1)

    async def _rewrite(self, client: int, key: int, due_s: float) -> None:
        data = await self._call(client, "KV/Put", self._put(key))
        self._revision = pb.PutResponse.FromString(data).header.revision
        self.latencies_s.append(time.monotonic() - due_s)
