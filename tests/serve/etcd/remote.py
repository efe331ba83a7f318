"""A blocking client for any server of etcd's API, and the servers that it is pointed at.

Messages are aetcd's, so the gateway's own schema takes no part. Every reply is returned in the form
that it has in the JSON gateway.
"""

import asyncio
import json
import queue
import shutil
import subprocess
import threading
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException

import grpc
import pytest
from aetcd.rpc import rpc_pb2 as rpc
from google.protobuf.json_format import MessageToDict

from concur.serve.local import free_ports
from tests.polling import until
from tests.serve.etcd.clusters import etcd_nodes

GENEROUS_S = 60
EVERYTHING = {"key": b"\0", "range_end": b"\0"}
JSON_PATHS = {
    "Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn",
    "Compact": "kv/compaction", "LeaseGrant": "lease/grant", "LeaseRevoke": "lease/revoke",
    "LeaseKeepAlive": "lease/keepalive", "LeaseTimeToLive": "lease/timetolive",
    "LeaseLeases": "lease/leases", "Status": "maintenance/status",
    "MemberList": "cluster/member/list", "Alarm": "maintenance/alarm",
}  # fmt: skip
METHODS = {
    method.input_type.name: method
    for service in rpc.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
OPTIONS = (
    ("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", -1),
    ("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 200),
)  # fmt: skip


def plain(message):
    return MessageToDict(message, preserving_proto_field_name=True)


def revision_of(reply):
    return int(reply["header"].get("revision", 0))


class Remote:
    """One endpoint. A failed call returns `{"code", "message"}`, and over JSON some more."""

    def __init__(self, address):
        self.address = address
        self.channel = grpc.insecure_channel(address, OPTIONS)
        self._http = HTTPConnection(address, timeout=GENEROUS_S)
        self._streams = []

    def call(self, request, over="grpc", timeout_s=GENEROUS_S):
        method = METHODS[request.DESCRIPTOR.name]
        if over == "json":
            status, reply = self.http(f"/v3/{JSON_PATHS[method.name]}", json.dumps(plain(request)))
            if status != 200:
                return reply | {"status": status}
            return reply["result"] if method.client_streaming else reply
        try:
            if method.client_streaming:
                [reply] = self.stub(method)(iter([request]), timeout=timeout_s)
            else:
                reply = self.stub(method)(request, timeout=timeout_s)
        except grpc.RpcError as error:
            return {"code": error.code().value[0], "message": error.details()}
        return plain(reply)

    def stub(self, method):
        kinds = (
            "stream" if s else "unary" for s in (method.client_streaming, method.server_streaming)
        )
        return getattr(self.channel, "_".join(kinds))(
            f"/{method.containing_service.full_name}/{method.name}",
            lambda request: request.SerializeToString(),
            getattr(rpc, method.output_type.name).FromString,
        )

    def http(self, path, body=None):
        """Return the status and the JSON value of a GET, or with a `body`, of a POST."""
        try:
            self._http.request("GET" if body is None else "POST", path, body)
            response = self._http.getresponse()
            return response.status, json.loads(response.read())
        except BaseException:
            self._http.close()
            raise

    def is_healthy(self):
        """Return whether the node serves. It then has every write that was acknowledged."""
        with suppress(OSError, HTTPException):
            return self.http("/health")[0] == 200
        return False

    def watch(self, *requests, over="grpc"):
        """Open a watch stream. Over JSON, it takes no further requests."""
        self._streams.append(stream := (JsonWatch if over == "json" else GrpcWatch)(self, requests))
        return stream

    def close(self):
        for stream in self._streams:
            stream.close()
        self._http.close()
        self.channel.close()


class GrpcWatch:
    """`responses` gets each response, and None at the end of the stream."""

    def __init__(self, remote, requests):
        self._requests, self.responses = queue.SimpleQueue(), queue.SimpleQueue()
        for request in requests:
            self.send(request)
        self._call = remote.stub(METHODS["WatchRequest"])(iter(self._requests.get, None))
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        with suppress(grpc.RpcError):
            for response in self._call:
                self.responses.put(plain(response))
        self.responses.put(None)

    def send(self, request):
        self._requests.put(request)

    def receive(self):
        return self.responses.get(timeout=GENEROUS_S)

    def close(self):
        self._requests.put(None)
        self._call.cancel()


class JsonWatch:
    def __init__(self, remote, requests):
        self._http = HTTPConnection(remote.address, timeout=GENEROUS_S)
        self._http.request("POST", "/v3/watch", "".join(json.dumps(plain(r)) for r in requests))
        self._response = self._http.getresponse()

    def receive(self):
        return json.loads(self._response.readline())["result"]

    def close(self):
        self._response.close()
        self._http.close()


def create(**fields):
    return rpc.WatchRequest(create_request=rpc.WatchCreateRequest(**fields))


def cancel(watch_id):
    return rpc.WatchRequest(cancel_request=rpc.WatchCancelRequest(watch_id=watch_id))


def take_events(stream, count):
    """Return the next `count` events of `stream`, and any more that came with the last."""
    events = []
    while len(events) < count:
        events += stream.receive().get("events", ())
    return events


def program(name):
    """Return the path of an installed program, or skip the test."""
    return shutil.which(name) or pytest.skip(f"{name} is not installed")


@contextmanager
def real_etcd(directory):
    """Run etcd as a single member on loopback, and yield its `Remote`."""
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    words = [
        program("etcd"), "--data-dir", directory / "etcd", "--initial-cluster", f"default={peer}",
        "--listen-client-urls", client, "--advertise-client-urls", client,
        "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--unsafe-no-fsync",
    ]  # fmt: skip
    with (directory / "etcd.log").open("wb") as log:
        process = subprocess.Popen(words, stdout=log, stderr=log, env={})
    try:
        with closing(Remote(client.removeprefix("http://"))) as remote:
            until(lambda: process.poll() is not None or remote.is_healthy(), "etcd starts")
            assert process.poll() is None, (directory / "etcd.log").read_text()
            yield remote
    finally:
        process.kill()
        process.wait()


class Threaded:
    """A cluster whose event loop runs on another thread, and a `Remote` for each gateway."""

    def __init__(self, loop):
        self.loop, self.nodes, self.remotes = loop, None, {}

    def run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(GENEROUS_S)

    def do(self, function):
        """Call `function` between two turns of the nodes."""

        async def call():
            return function()

        return self.run(call())


@contextmanager
def threaded(directory, protocol=None, replicas=3):
    """Run a cluster beside the blocking code of a test, and yield it once every gateway serves."""
    cluster = Threaded(loop := asyncio.new_event_loop())
    (thread := threading.Thread(target=loop.run_forever, daemon=True)).start()
    with ExitStack() as stack:
        stack.callback(loop.close)
        stack.callback(thread.join)
        stack.callback(loop.call_soon_threadsafe, loop.stop)
        nodes = etcd_nodes(directory, protocol, replicas)
        cluster.nodes = cluster.run(nodes.__aenter__())
        stack.callback(lambda: cluster.run(nodes.__aexit__(None, None, None)))
        for name, server in cluster.nodes.servers.items():
            if "etcd" in server.addresses:
                remote = stack.enter_context(closing(Remote(server.addresses["etcd"])))
                cluster.remotes[name] = remote
                until(remote.is_healthy, f"{name} serves")
        yield cluster


def comparable(value):
    """Return a reply without its ids and terms."""
    if type(value) is dict:
        ignored = "cluster_id", "member_id", "raft_term"
        return {name: comparable(each) for name, each in value.items() if name not in ignored}
    return list(map(comparable, value)) if type(value) is list else value
