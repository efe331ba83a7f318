"""Under `kill -9`, gRPC clients see a linearizable store, and watches without gaps or repeats."""

import asyncio
import itertools
import os
import queue
import random
import signal
import socket
import threading
import time
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import pytest
from aetcd.rpc import rpc_pb2 as rpc

from concur.histories.check import check
from concur.histories.record import Recorder
from concur.protocols.epaxos import EPaxos
from concur.protocols.raft import Raft
from concur.protocols.virtual_log import VirtualLog
from concur.serve.etcd.members import numeric_id
from concur.serve.local import Cluster, free_ports, make
from tests.polling import until
from tests.serve.etcd.programs import txn
from tests.serve.etcd.remote import EVERYTHING, Remote, create, revision_of

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("processes")]

KEYS = "a", "b", "c", "d", "e"
CLIENTS, CALL_S = 6, 5
NOT_EXECUTED = "etcdserver: no leader", "etcdserver: too many requests", "failed to connect"


def consecutive_ports(count):
    """Return the first of `count` free ports."""
    while True:
        with suppress(OSError), ExitStack() as stack:
            [first] = free_ports(1)
            for port in range(first, first + count):
                stack.enter_context(socket.create_server(("127.0.0.1", port)))
            return first


def change(kv):
    return int(kv["mod_revision"]), b64decode(kv["key"]).decode(), b64decode(kv["value"]).decode()


class Load:
    """Clients that use any node. Each write has its own value."""

    def __init__(self, remotes):
        self.remotes, self.recorder, self.stopped = remotes, Recorder("kv"), threading.Event()
        self.shown = []  # the changes that a write or a read has reported
        self.refused = []  # the values of the writes that were reported as not executed
        self.last_revision = None
        self.watched, self.resumptions = [[] for _ in remotes], []

    def work(self, number):
        draws, known = random.Random(number), dict.fromkeys(KEYS)
        with self.recorder.client():
            for count in itertools.count():
                if self.stopped.wait(draws.uniform(0, 0.02)):
                    return
                remote, key, kind = draws.choice(self.remotes), draws.choice(KEYS), draws.random()
                if kind < 0.1:
                    self._read(remote, key, serializable=True)
                elif kind < 0.5:
                    with self.recorder.operation("get", key=key) as operation:
                        answered, known[key] = self._read(remote, key, serializable=False)
                        operation.ok(known[key]) if answered else operation.fail("no reply")
                else:
                    self._write(remote, key, f"{number}.{count}", kind < 0.75, known[key])

    def _read(self, remote, key, serializable):
        request = rpc.RangeRequest(key=key.encode(), serializable=serializable)
        reply = remote.call(request, timeout_s=CALL_S)
        self.shown += (found := [change(kv) for kv in reply.get("kvs", ())])
        return "code" not in reply, found[0][2] if found else None

    def _write(self, remote, key, value, conditional, old):
        request, f, argument = rpc.PutRequest(key=key.encode(), value=value.encode()), "put", value
        if conditional:
            test = {"target": "VALUE", "value": old.encode()} if old else {"target": "VERSION"}
            request = txn(request, compare=[rpc.Compare(key=request.key, **test)])
            f, argument = "cas", (old, value)
        with self.recorder.operation(f, key=key, value=argument) as operation:
            reply = remote.call(request, timeout_s=CALL_S)
            if "code" in reply and not reply["message"].startswith(NOT_EXECUTED):
                operation.info(reply["message"])
            elif "code" in reply or (conditional and "succeeded" not in reply):
                operation.fail(reply.get("message", "mismatch"))
                self.refused.append(value)
            else:
                operation.ok(argument)
                self.shown.append((revision_of(reply), key, value))

    def watch(self, number):
        """Watch all keys. When the stream ends, resume after its last event on the next node."""
        changes = self.watched[number]
        for remote in itertools.islice(itertools.cycle(self.remotes), number, None):
            start = changes[-1][0] + 1 if changes else 2
            with closing(remote.watch(create(**EVERYTHING, start_revision=start))) as stream:
                while True:
                    if self.last_revision is not None and len(changes) >= self.last_revision - 1:
                        return
                    with suppress(queue.Empty):
                        if (response := stream.responses.get(timeout=0.1)) is None:
                            break
                        assert "canceled" not in response
                        changes += [change(event["kv"]) for event in response.get("events", ())]
                        self.resumptions += [start] * ("created" in response and start > 2)
            time.sleep(0.05)

    def await_progress(self):
        count = len(self.shown) + 100
        until(lambda: len(self.shown) >= count, "the clients are served")


def kill_in_rounds(cluster, remotes, load, rounds):
    """Kill the leader, a follower and all nodes in turn. The supervisor restarts them."""
    names = list(remotes)
    for number in range(rounds):
        load.await_progress()
        asked = remotes[names[number // 3 % len(names)]]
        id = until(lambda r=asked: r.call(rpc.StatusRequest()).get("leader"), "a leader")
        [leader] = [name for name in names if numeric_id(name) == int(id)]
        follower = [name for name in names if name != leader][number % 2]
        killed = {
            name: cluster.processes[name] for name in ([leader], [follower], names)[number % 3]
        }
        for process in killed.values():
            os.kill(process.pid, signal.SIGKILL)
        for name, process in killed.items():
            until(lambda n=name, p=process: cluster.processes[n] is not p, f"{name} restarts")
        for name, remote in remotes.items():
            until(remote.is_healthy, f"{name} serves")
    load.await_progress()


def run_load(cluster, rounds):
    with ExitStack() as stack:
        remotes = {
            config.node: stack.enter_context(closing(Remote(config.listen.etcd)))
            for config in cluster.configs
        }
        load = Load(list(remotes.values()))
        pool = stack.enter_context(ThreadPoolExecutor(CLIENTS + len(remotes)))
        clients = [pool.submit(load.work, number) for number in range(CLIENTS)]
        watchers = [pool.submit(load.watch, number) for number in range(len(remotes))]
        try:
            kill_in_rounds(cluster, remotes, load, rounds)
            load.stopped.set()
            for client in clients:
                client.result()
            last = rpc.PutRequest(key=b"last", value=b"last")
            load.last_revision = revision_of(load.remotes[0].call(last))
            for watcher in watchers:
                watcher.result(60)
        except BaseException:
            load.stopped.set()
            load.last_revision = 0
            raise
    return load


@pytest.mark.parametrize(
    ("kind", "rounds"),
    [pytest.param(kind, n, id=kind.name) for kind, n in ((Raft, 20), (EPaxos, 6), (VirtualLog, 6))],
)
def test_histories_are_linearizable_and_watches_have_no_gaps(kind, rounds, tmp_path):
    complaints = []

    async def main():
        protocol, port = kind(snapshot_every=200), consecutive_ports(3)
        configs = make(tmp_path / "cluster", protocol, 3, "coordination", port)
        cluster = Cluster(configs, complaints.append)
        try:
            await cluster.start()
            await cluster.ready()
            return await asyncio.to_thread(run_load, cluster, rounds)
        finally:
            await cluster.stop()

    load = asyncio.run(main())
    verdict = check(load.recorder.history, "kv")
    assert verdict.valid is True, verdict.reason
    count = load.last_revision - 1
    log = load.watched[0][:count]
    assert [revision for revision, _, _ in log] == list(range(2, load.last_revision + 1))
    assert all(changes[:count] == log for changes in load.watched)
    assert not set(load.shown) - set(log), "a client saw a write that was then lost"
    values = {value for _, _, value in log}
    assert len(values) == len(log), "a write was executed twice"
    assert not values & set(load.refused), "a write that had failed was executed"
    assert len(load.resumptions) >= rounds // 3
    assert [line for line in complaints if "exited (signal 9)" not in line] == []
    operations = len(load.recorder.history.operations())
    print(f"{kind.name}: {operations} operations, {count} events, {len(load.resumptions)} resumed")
