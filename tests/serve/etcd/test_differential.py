"""The gateway gives the same replies as a real etcd, apart from ids and terms.

`Pair` sends each request to both. Its exemptions are the functions in the section of that name and
two lines marked "exempt". The last test shows what each server does in those cases.
"""

import json
from base64 import b64decode
from bisect import bisect_left
from collections import Counter, defaultdict
from contextlib import contextmanager
from copy import deepcopy

import pytest
from aetcd.rpc import rpc_pb2 as rpc

from tests.serve.etcd.programs import Program, flattened, operations, txn
from tests.serve.etcd.remote import (
    EVERYTHING,
    cancel,
    comparable,
    create,
    plain,
    real_etcd,
    revision_of,
    take_events,
    threaded,
)

pytestmark = pytest.mark.xdist_group("processes")

Put, Range, Delete = rpc.PutRequest, rpc.RangeRequest, rpc.DeleteRangeRequest
TRANSPORTS = "grpc", "json"
DUPLICATE = "etcdserver: duplicate key given in txn request"
NO_KEY, NO_LEASE = "etcdserver: key not found", "etcdserver: requested lease not found"
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
FUTURE = "etcdserver: mvcc: required revision is a future revision"


def selects(request, key):
    low, end = request.key or b"\0", request.range_end
    return low <= key and (end == b"\0" or key < end) if end else key == low


def modified(event):
    return int(event["kv"]["mod_revision"])


def of_kind(kind, request):
    return [each for each in flattened(request) if type(each) is kind]


# --- exemptions -----------------------------------------------------------------------------------


def as_documented(request):
    """Return the request for which etcd does what its API reference says of `request`."""
    request = deepcopy(request)
    for each in of_kind(Range, request):
        if each.sort_target and each.limit > 0 and not each.sort_order:
            each.sort_order = Range.ASCEND  # else etcd sorts only the first `limit + 1` keys
        if each.revision < 0 and each is not request:
            each.revision = 0  # in a transaction, etcd takes it for a compacted one
    return request


def etcd_overlooks_overlap(request):
    """Return whether a branch puts a key and deletes it, in a way that etcd's check misses.

    It misses a deletion without an upper bound, and one in a nested transaction if the put is in
    an earlier nested transaction.
    """
    branches = [
        b for each in of_kind(rpc.TxnRequest, request) for b in (each.success, each.failure)
    ]
    return any(
        delete.range_end == b"\0" or (i < j and type(putter) is type(deleter) is rpc.TxnRequest)
        for branch in map(operations, branches)
        for i, putter in enumerate(branch)
        for j, deleter in enumerate(branch)
        for put in of_kind(Put, putter)
        for delete in of_kind(Delete, deleter)
        if i != j and selects(delete, put.key)
    )


def has_both_faults(request, ours, theirs, program):
    """Return whether two errors both apply. Which one is then reported is unspecified."""
    if type(request) is Put:
        return (ours, theirs) == (NO_KEY, NO_LEASE) and request.ignore_value
    revisions = [each.revision for each in of_kind(Range, request) if each.revision > 0]
    return theirs in (NO_KEY, NO_LEASE) and (
        (ours == COMPACTED and any(each < program.compacted for each in revisions))
        or (ours == FUTURE and any(each > program.revision for each in revisions))
    )


def without_lease_details(request, reply):
    """Sort the lists that have no specified order, and remove the time that a lease has left."""
    if type(request) is rpc.LeaseLeasesRequest:
        reply.get("leases", []).sort(key=lambda lease: lease["ID"])
    elif type(request) is rpc.LeaseTimeToLiveRequest and "grantedTTL" in reply:
        reply.get("keys", []).sort()
        assert 0 <= int(reply["grantedTTL"]) - int(reply.pop("TTL")) < 3600
    return reply


def as_etcd_keeps(events, compacted):
    """Remove what etcd 3.4.23 loses of the revision `compacted`: deletions and previous values."""
    return [
        {"kv": event["kv"]} if modified(event) == compacted else event
        for event in events
        if modified(event) != compacted or "type" not in event
    ]


# --- the comparison -------------------------------------------------------------------------------


class Inbox:
    """A watch stream's responses. Events are kept by watcher, since their grouping may differ."""

    def __init__(self, stream):
        self.stream, self.events, self._replies = stream, defaultdict(list), []

    def _read(self):
        response = self.stream.receive()
        if events := response.pop("events", None):
            known = self.events[int(response.pop("watch_id", 0))]
            assert not known or modified(known[-1]) < modified(events[0]), "a revision is split"
            assert revision_of(response) >= modified(events[-1])
            assert list(response) == ["header"]
            known += events
        else:
            self._replies.append(comparable(response))

    def reply(self):
        while not self._replies:
            self._read()
        return self._replies.pop(0)

    def read_events(self, id, count):
        while len(self.events[id]) < count:
            assert not self._replies
            self._read()
        return self.events[id]


class Streams:
    """A watch stream to each server, on which both get the same requests."""

    def __init__(self, pair, over, first):
        self.pair, self.over, self.node, self.watchers = pair, over, pair.node, {}
        remotes = pair.remotes[self.node], pair.etcd
        request = rpc.WatchRequest(create_request=first)
        self.inboxes = [Inbox(remote.watch(request, over=over)) for remote in remotes]
        self._on_created(first)

    def _send(self, request):
        self.pair.move_to(self.node)
        for inbox in self.inboxes:
            inbox.stream.send(request)

    def _reply(self):
        ours, theirs = [inbox.reply() for inbox in self.inboxes]
        assert ours == theirs
        return ours

    def create(self, request):
        self._send(rpc.WatchRequest(create_request=request))
        self._on_created(request)

    def _on_created(self, request):
        reply, program = self._reply(), self.pair.program
        self.pair.seen[reply.get("cancel_reason", "watch")] += 1
        if "canceled" in reply:
            return
        id, start = int(reply.get("watch_id", 0)), request.start_revision or program.revision + 1
        if start < (program.compacted or -1):
            assert "compact_revision" in self._reply()
            self.pair.seen["compacted watch"] += 1
            if self.over == "grpc":  # exempt: etcd keeps the watcher's ID until it is canceled
                self.inboxes[1].stream.send(cancel(id))
                assert self.inboxes[1].reply()["canceled"]
        else:
            self.watchers[id] = request, start, program.compacted

    def compare_events(self, log):
        for id, (request, start, compacted) in self.watchers.items():
            due = [
                event
                for event in log[log.index_of(start) :]
                if selects(request, b64decode(event["kv"]["key"]))
                and ("type" in event) not in request.filters
            ]
            ours = self.inboxes[0].read_events(id, len(due))
            assert ours == [
                {name: each for name, each in event.items() if name != "prev_kv" or request.prev_kv}
                for event in due
            ]
            if start <= compacted:
                ours = as_etcd_keeps(ours, compacted)
                theirs = as_etcd_keeps(self.inboxes[1].read_events(id, len(ours)), compacted)
            else:
                theirs = self.inboxes[1].read_events(id, len(ours))
            assert ours == theirs, request

    def cancel(self, id):
        """Cancel a watcher whose events were just compared, and expect no more of them."""
        counts = [len(inbox.events[id]) for inbox in self.inboxes]
        self._send(cancel(404))  # there is no such watcher, and no reply
        self._send(cancel(id))
        assert self._reply()["canceled"]
        assert [len(inbox.events.pop(id)) for inbox in self.inboxes] == counts
        self.pair.seen["events"] += counts[0]
        del self.watchers[id]

    def close(self):
        for inbox in self.inboxes:
            inbox.stream.close()


class Log(list):
    """All of etcd's events. They tell how many a watcher must wait for."""

    def __init__(self, etcd):
        self._stream = etcd.watch(create(**EVERYTHING, prev_kv=True))
        assert self._stream.receive()["created"]

    def read_to(self, revision):
        while (modified(self[-1]) if self else 1) < revision:
            self += self._stream.receive()["events"]

    def index_of(self, revision):
        return bisect_left(self, revision, key=modified)


class Pair:
    """A real etcd and a cluster, both empty at first, that get the same requests."""

    def __init__(self, etcd, remotes, seed):
        self.etcd, self.remotes, self.program = etcd, remotes, Program(seed)
        self.node, self.streams, self.log = next(iter(remotes)), [], Log(etcd)
        self.seen = Counter()

    def move_to(self, node):
        """Use another node. Its serializable reads and watches may lag, so let it catch up."""
        if node != self.node:
            self.node = node
            assert self.remotes[node].is_healthy()

    def call(self, request, over="grpc"):
        """Compare the replies to `request`, and return the gateway's."""
        reply, program = self.remotes[self.node].call(request, over), self.program
        error = reply.get("message")
        if error == DUPLICATE and etcd_overlooks_overlap(request):
            self.seen["exempt: overlap"] += 1
            return reply
        given = as_documented(request)
        self.seen["exempt: as documented"] += given != request
        if type(request) is rpc.LeaseGrantRequest and not (request.ID or error):
            given.ID = int(reply["ID"])  # the servers would pick different ones
        expected = self.etcd.call(given, over)
        if has_both_faults(request, error, expected.get("message"), program):
            self.seen["exempt: two faults"] += 1
            return reply
        ours, theirs = (without_lease_details(request, comparable(r)) for r in (reply, expected))
        assert ours == theirs, f"{over} to {self.node}: {json.dumps(plain(request)):.2000}"
        self.seen.update(("compared", over, self.node, error or request.DESCRIPTOR.name))
        if not error:
            program.revision = revision_of(reply)
            if type(request) is rpc.LeaseGrantRequest:
                program.leases.append(int(reply["ID"]))
            elif type(request) is rpc.LeaseRevokeRequest:
                program.leases.remove(request.ID)
            elif type(request) is rpc.CompactionRequest:
                program.compacted = request.revision
        return reply

    def compare_events(self):
        self.log.read_to(self.program.revision)
        for streams in self.streams:
            streams.compare_events(self.log)

    def step(self):
        program = self.program
        over, draw = program.choice(TRANSPORTS), program.random()
        if program.chance(0.1):
            self.move_to(program.choice(list(self.remotes)))
        if draw < 0.05:
            self._watch(over)
        elif draw < 0.06:
            self.compare_events()  # a compaction would overtake a watcher of only one server
            request = program.compaction()
            if request.revision or program.compacted:  # exempt: etcd's first may be at 0
                self.call(request, over)
            self._end_some_watchers()
        else:
            self.call(program.request(), over)

    def _watch(self, over):
        request = self.program.watch()
        usable = [each for each in self.streams if each.over == over == "grpc"]
        if usable and self.program.chance(0.8):
            self.program.choice(usable).create(request)
        else:
            self.streams.append(Streams(self, over, request))

    def _end_some_watchers(self):
        for streams in list(self.streams):
            for id in list(streams.watchers) if streams.over == "grpc" else ():
                if self.program.chance(0.5):
                    streams.cancel(id)
            if self.program.chance(0.4):
                self.streams.remove(streams)
                streams.close()


@contextmanager
def paired(directory, seed=0):
    with real_etcd(directory) as etcd, threaded(directory) as cluster:
        yield Pair(etcd, cluster.remotes, seed)


@pytest.mark.parametrize(
    ("seed", "requests"),
    [(0, 400), *(pytest.param(seed, 5000, marks=pytest.mark.long) for seed in range(1, 5))],
)
def test_random_programs_get_the_same_replies(seed, requests, tmp_path):
    with paired(tmp_path, seed) as pair:
        while pair.seen["compared"] < requests:
            pair.step()
        pair.compare_events()
        pair.call(Range(**EVERYTHING))
    print(json.dumps(pair.seen, indent=1, sort_keys=True))
    expected = *TRANSPORTS, *pair.remotes, "events", "CompactionRequest", DUPLICATE, NO_KEY, FUTURE
    assert [name for name in expected if not pair.seen[name]] == []


@pytest.mark.long
def test_long_lists_large_requests_and_expiry_are_the_same(tmp_path):
    with paired(tmp_path) as pair:
        lease = int(pair.call(rpc.LeaseGrantRequest(TTL=100_000))["ID"])
        for start in range(0, 1200, 120):
            numbers = range(start, start + 120)
            pair.call(txn(*(
                Put(key=b"k%d" % n, value=b"%d" % (n * 7 % 1201), lease=lease * (n % 2))
                for n in numbers
            )))  # fmt: skip
        pair.streams.append(Streams(pair, "grpc", rpc.WatchCreateRequest(**EVERYTHING)))
        for over in TRANSPORTS:
            pair.call(Range(**EVERYTHING, keys_only=True, revision=10), over)
            pair.call(Range(**EVERYTHING, limit=1100, sort_order=2, sort_target="VALUE"), over)
            pair.call(Put(key=b"large", value=bytes(1_600_000)), over)
        pair.call(Put(key=b"large", value=bytes(3_000_000)))
        pair.call(rpc.LeaseTimeToLiveRequest(ID=lease, keys=True))
        pair.call(rpc.LeaseRevokeRequest(ID=lease))
        pair.call(Delete(key=b"k", range_end=b"k5", prev_kv=True))
        pair.compare_events()

        for ttl_s in (-1, 0, 1):
            assert pair.call(rpc.LeaseGrantRequest(TTL=ttl_s))["TTL"] == "2"
        pair.call(rpc.LeaseGrantRequest(TTL=10, ID=100))
        pair.call(txn(Put(key=b"z", lease=100), Put(key=b"y", lease=100)))
        pair.program.revision += 1
        pair.compare_events()
        assert [event.get("type") for event in pair.log[-4:]] == [None, None, "DELETE", "DELETE"]
        pair.call(rpc.LeaseKeepAliveRequest(ID=100))


@pytest.mark.long
def test_each_exemption_is_needed(tmp_path):
    """Each assertion has the gateway's answer first, and etcd's second."""
    with real_etcd(tmp_path) as etcd, threaded(tmp_path) as cluster:
        remotes = cluster.remotes["r1"], etcd
        if etcd.http("/version")[1]["etcdserver"] != "3.4.23":
            pytest.skip("the differences are those from etcd 3.4.23")

        def errors(request):
            return [remote.call(request).get("message") for remote in remotes]

        assert errors(rpc.CompactionRequest(revision=0)) == [COMPACTED, None]
        for key, value in (b"a", b"3"), (b"b", b"2"), (b"c", b"1"), (b"d", b"4"):
            errors(Put(key=key, value=value))
        least = Range(**EVERYTHING, sort_target="VALUE", limit=1)
        assert [b64decode(r.call(least)["kvs"][0]["key"]) for r in remotes] == [b"c", b"b"]
        assert errors(txn(Range(key=b"a", revision=-1))) == [None, COMPACTED]
        assert errors(Put(key=b"x", ignore_value=True, lease=9)) == [NO_KEY, NO_LEASE]
        assert errors(txn(Range(key=b"a", revision=99), Put(key=b"a", lease=9))) == [
            FUTURE, NO_LEASE,
        ]  # fmt: skip

        errors(txn(Put(key=b"a"), Delete(key=b"d")))
        errors(rpc.CompactionRequest(revision=6, physical=True))
        streams = [r.watch(create(**EVERYTHING, start_revision=6, prev_kv=True)) for r in remotes]
        assert [list(map(sorted, take_events(stream, 1))) for stream in streams] == [
            [["kv", "prev_kv"], ["kv", "prev_kv", "type"]], [["kv"]],
        ]  # fmt: skip
        for stream in streams:
            stream.send(create(key=b"a", start_revision=2, watch_id=9))
            assert "created" in stream.receive()
            assert "compact_revision" in stream.receive()
            stream.send(create(key=b"q", watch_id=9))
        assert ["canceled" in stream.receive() for stream in streams] == [False, True]
        for stream in streams:
            stream.send(create(key=b"q", watch_id=-1))
        assert ["canceled" in stream.receive() for stream in streams] == [True, False]

        put = Put(key=b"b")
        assert errors(txn(put, Delete(key=b"a", range_end=b"\0"))) == [DUPLICATE, None]
        assert errors(txn(txn(put), txn(Delete(key=b"b")))) == [DUPLICATE, None]
        trailing = '{"key": "YQ=="} x'
        assert [remote.http("/v3/kv/put", trailing)[0] for remote in remotes] == [400, 200]
        unknown = "concur: a comparison has an unknown target or result"
        assert errors(txn(compare=[rpc.Compare(key=b"a", result=9)])) == [unknown, None]
