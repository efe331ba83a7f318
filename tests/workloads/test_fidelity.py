"""What a trace records reaches the simulation: read sizes, keys, order, and audit events."""

import gzip
import json

import pytest
from msgspec.structs import replace

from concur import Simulation, compare
from concur.errors import BadInput
from concur.machines import kv, machine
from concur.simulate.trace import FileRecorder, replay
from tests.workloads.helpers import ask, commands
from tests.workloads.helpers import read as read

PODS = "/registry/core/pods/shop/"


def event(second, verb, name="web", code=200, query="", ref=(), **more):
    return {
        "apiVersion": "audit.k8s.io/v1", "stage": "ResponseComplete", "verb": verb,
        "requestURI": f"/api/v1/namespaces/shop/pods{query}", "responseStatus": {"code": code},
        "objectRef": {"resource": "pods", "namespace": "shop", "name": name, **dict(ref)},
        "requestReceivedTimestamp": f"2025-03-01T10:00:{second:09.6f}Z", **more,
    }  # fmt: skip


EVENTS = [
    event(0, "create", stage="RequestReceived"),
    event(0.1, "get", "db"),
    event(0, "create", code="201", requestObject={"kind": "Pod"}),
    event(0.2, "patch", requestObject=[]),
    event(0.3, "list", "", query="?limit=500"),
    event(0.3, "list", "", query="?resourceVersion=0"),
    event(0.3, "watch", ""),
    event(0.3, "update", code=403),
    event(0.3, "get", objectRef=None),
    event(0.3, "create", ref={"subresource": "exec"}),
    event(0.3, "create", ref={"apiGroup": "authorization.k8s.io"}),
    event(0.3, "update", query="?dryRun=All"),
    event(0.4, "get", "gone", code=404),
    event(0.5, "delete"),
]
AUDIT = "".join(json.dumps(one) + "\n" for one in EVENTS)
BATCH = json.dumps({"kind": "EventList", "apiVersion": "audit.k8s.io/v1", "items": EVENTS})


@pytest.mark.parametrize(
    "content", [AUDIT, gzip.compress(AUDIT.encode()), BATCH], ids=["lines", "gzip", "list"]
)
def test_an_audit_log_gives_the_requests_that_reach_the_store(read, content):
    load, notes = read(content)
    assert load.machine().name == "coordination"
    assert commands(load.on(machine("kv"))) == [
        kv.Put(PODS + "web", "0.".ljust(14, "-")), kv.Get(PODS + "db"),
        kv.Put(PODS + "web", "2.".ljust(14, "-")), kv.Scan(PODS, 2), kv.Get(PODS + "gone"),
        kv.Delete(PODS + "web"),
    ]  # fmt: skip
    assert [(put.key, len(put.value)) for put in load.preload()] == [(PODS + "db", 2000)]
    assert (
        "left out events: 4 not about stored objects, 1 of stage 'RequestReceived', "
        "1 served from the cache, 1 with verb 'watch', 1 failed"
    ) in notes


def test_an_unusable_audit_log_is_rejected(read):
    with pytest.raises(BadInput, match="cut short"):
        read(gzip.compress(AUDIT.encode())[:-20])
    with pytest.raises(BadInput, match=r"line 15: .*expected an audit event"):
        read(AUDIT + "{}\n")
    with pytest.raises(BadInput, match=r"no operations \(1 with verb 'watch'\)"):
        read(json.dumps(event(0, "watch")))


def test_a_run_of_an_audit_log_replays(read, tmp_path):
    recorder = FileRecorder(tmp_path / "run.trace")
    Simulation("raft", machine="coordination").run(read(AUDIT)[0], seconds=1, recorder=recorder)
    assert replay(recorder.path).divergence == ""


@pytest.mark.parametrize("name", ["kv", "register", "coordination"])
def test_reads_move_their_recorded_size(read, name):
    load, _ = read("f,key,value_bytes\nread,a,50000\nread,b,50000\n")
    (row,) = compare("raft", workload=load, machine=name, clients=2, jobs=1).rows
    assert row.valid is True
    assert 50_000 < row.bytes_per_command < 51_000


def test_sizes_that_cannot_be_replayed_get_a_note(read):
    rows = "get,a,10", "get,a,30", "put,b,5", "get,b,5", "get,b,99", "get,c,0", "delete,b,7"
    load, notes = read("\n".join(("f,key,value_bytes", *rows)))
    assert [(put.key, len(put.value)) for put in load.preload()] == [("a", 20)]
    assert notes == [
        "3 of the reads get their key's current value, not the recorded size",
        "ignored the values of delete, which takes none",
    ]


@pytest.mark.parametrize(("get", "put"), [("read", "write"), ("R", "W"), ("select", "upsert")])
def test_other_names_of_operations_keep_their_keys(read, get, put):
    load, _ = read(json.dumps([{"f": put, "key": 1, "value": 5}, {"f": get, "key": 2}]))
    assert commands(load) == [kv.Put("1", 5), kv.Get("2")]


def test_a_trace_is_sorted_also_when_it_is_cut(read):
    header, rows = "time_s,f,key,region\n", ["2,get,b,x\n", "4,get,c,x\n", "1,get,a,y\n"]
    load, notes = read(header + "".join(rows))
    assert notes == ["sorted the requests by time, which went back by up to 3 s"]
    ordered, _ = read(header + "".join(sorted(rows)), name="sorted.csv")
    assert load.client_regions(3) == ordered.client_regions(3)
    assert load.recording().times == ordered.recording().times
    assert ask(replace(load, first=1, digest="")) == [(0, kv.Get("a"))]
