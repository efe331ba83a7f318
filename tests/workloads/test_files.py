"""Traces and YCSB files are read in all common forms, and anything ignored gets a note."""

import hashlib
import json
import pickle
import warnings

import pytest

from concur.errors import BadInput, InputWarning
from concur.machines import counter, kv, machine
from concur.workloads import Mix, recorded, workload
from tests.workloads.helpers import ask, commands
from tests.workloads.helpers import read as read

PLAIN = "time_s,f,key,value_bytes\n0,put,é,1414\n1.25,get,b,\n"
REQUESTS = [(0, kv.Put("é", "0.".ljust(1414, "-"))), (1_250_000_000, kv.Get("b"))]
OBJECTS = [
    {"Time (ms)": 0.0, "F": "PUT", "key": "é", "value": None, "value_bytes": 1414.0},
    {"Time (ms)": 1250.0, "F": "GET", "key": "b", "value": None, "value_bytes": None},
]


def timed(column, first, second):
    return f"{column};f;key;value_bytes\n{first};put;é;1414\n{second};get;b;\n"


FORMS = {
    "decimal commas": (PLAIN.replace(",", ";").replace(".", ","),),
    "tabs in utf-16": (PLAIN.replace(",", "\t").replace("\n", "\r\n").encode("utf-16"),),
    "carriage returns": (PLAIN.replace("\n", "\r"),),
    "spaces after commas": (PLAIN.replace(",", ", "),),
    "empty rows": (PLAIN.replace("\n", "\n,,,\n  \n# a comment\n"),),
    "letter case": ("Time S,F,Key,Value Bytes\n0,PUT,é,1414\n1.25,Get,b,\n",),
    "no last comma": (PLAIN.replace("b,\n", "b\n"),),
    "concatenated": (PLAIN.replace("1.25", "time_s,f,key,value_bytes\n1.25"),),
    "markdown": ("|time_s|f|key|value_bytes|\n|-|-|-|-|\n|0|put|é|1414 B|\n|1.25|`get`|b||\n",),
    "pandas": (
        ",time_s,f,key,value_bytes\n0,0.0,put,é,1414.0\n1,1.25e0,get,b,NaN\n",
        "ignored a column without a name",
    ),
    "title": ("Operation log\n\n" + PLAIN, "ignored a line above the header"),
    "extra columns": (
        "status,time_s,f,key,value_bytes,timestamp\n200,0,put,é,1414,x\n404,1.25,get,b,,y\n",
        "ignored columns 'status', 'timestamp'",
    ),
    "rows like Twitter's": (
        "id,time_s,key,value_bytes,client,f,status\n1,0,é,1414,1,put,200\n2,1.25,b,,1,get,200\n",
        "ignored columns 'id', 'status'",
    ),
    "other names": (
        "time_s,op,key,size\n0,SET,é,1414\n1.25,READ,b,\n",
        "read column 'op' as f",
        "read column 'size' as value_bytes",
        "replaying 'SET' as put",
        "replaying 'READ' as get",
    ),
    "thousands": (PLAIN.replace("1414", '"1,414"'), "read '1,414' as 1414, not 1.414"),
    "units in cells": (timed("time", "250 ms", "1.5s"),),
    "iso": (timed("timestamp", "2024-01-31T23:59:59.5Z", "2024-02-01 01:00:00,750+01:00"),),
    "time of day": (timed("time", "09:59:59", "10:00:00.25"),),
    "timedelta": (timed("time", "0 days 23:59:59", "1 days 00:00:00.250000"),),
    "epoch seconds": (timed("ts", "1700000000.1", "1700000001.35"), "as seconds since 1970"),
    "epoch ms": (timed("timestamp", 1700000000000, 1700000001250), "as milliseconds since 1970"),
    "json lines": ("// exported\n" + "\n".join(map(json.dumps, OBJECTS)),),
    "json array": (json.dumps(OBJECTS, indent=1),),
    "json with a type": (
        "\n".join(json.dumps(item | {"type": "request"}) for item in OBJECTS),
        "ignored column 'type'",
    ),
    "a history as a table": (
        "type,time_s,f,key,value_bytes\ninvoke,0,put,é,1414\nok,1,put,é,\ninvoke,1.25,get,b,\n",
    ),
}


@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same_requests(read, form):
    content, *expected = FORMS[form]
    load, notes = read(content)
    assert ask(load) == REQUESTS
    assert len(notes) == len(expected), notes
    assert all(part in note for part, note in zip(expected, notes, strict=True)), notes


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (timed("time", "01/02/2024 10:00", ""), "line 2: time '01/02/2024 10:00', expected"),
        (timed("time", "2024-01-31T10:00Z", "2024-01-31T11:00"), "line 3: .* without a time zone"),
        (timed("time", 1700000000, 1700000001250), "line 3: .* expected seconds since 1970"),
        (timed("time_s", "#DIV/0!", 1), "line 2: time_s '#DIV/0!', expected a number"),
        ("f;key;value_bytes\nput;a;1.000\n", "line 2: '1.000' may be 1.000 or 1000"),
        ('time_ms,f,key\n"1,250",get,a\n', "line 2: '1,250' may be 1.250 or 1250"),
        ("f,key,value_bytes\nput,a,414.5\n", "value_bytes '414.5', expected a whole number"),
        ("op,command,key\nget,get,a\n", "line 1: both op and command, expected one of them"),
        ("f key value value_bytes\nput a 414\n", "line 2: 3 cells, expected 4"),
        ("f,key,region\nget,a,oslo\nget,a,\n", "line 3: no region, unlike the operations before"),
        ('[{"f": "get", "key": "a"},\n\n{"f": "get"}]', "item 2: get without a key"),
        ('{"f": "put", "value": ' + "[" * 5000 + "]" * 5000 + "}", "line 1: nested too deeply"),
        (b"\x28\xb5\x2f\xfd\x00", "compressed, expected text"),
    ],
    ids=lambda text: text[:30],
)
def test_an_ambiguous_trace_is_rejected_with_the_cause(read, content, message):
    with pytest.raises(BadInput, match=message):
        read(content)


def test_plain_files_keep_their_digest_and_their_literal_cells(read):
    head = "\ufeffkey, f, value\r\n#tag,put, 414.0\r\n NaN,put,null\r\n".encode()
    load, notes = read(head + b"\xff is not read\n", ":first=2")
    assert load.digest == hashlib.blake2b(head, digest_size=16).hexdigest()
    assert commands(load) == [kv.Put("#tag", " 414.0"), kv.Put(" NaN", "null")]
    assert notes == ["kept the spaces around keys and values, as in ' NaN'"]


def test_numbers_of_pandas_are_whole_where_the_machine_needs_that(read):
    assert commands(read("f,value\nFETCH_ADD,2.0\n")[0]) == [counter.FetchAdd(2)]


def test_keys_are_not_dropped_without_a_note(read):
    content = "f,key,value\nwrite,a,1\nread,b,\n"
    assert read(content, on=machine("register"))[1] == [
        "ignored the keys, because a register has none; --machine kv keeps them"
    ]
    assert commands(read(content)[0]) == [kv.Put("a", "1"), kv.Get("b")]


def test_a_trace_is_read_once_and_only_the_entry_point_warns(tmp_path, monkeypatch):
    path = tmp_path / "12:30.CSV"
    path.write_text("f,key,status\nget,a,200\n")
    reads, read_trace = [], recorded.read_trace
    monkeypatch.setattr(recorded, "read_trace", lambda *args: reads.append(1) or read_trace(*args))
    for spec in (path, f"{path}:think_s=1"):
        with pytest.warns(InputWarning, match="ignored column 'status'"):
            load = workload(spec)
    assert len(reads) == 1
    monkeypatch.setattr(recorded, "_cache", {})  # as in a worker process
    with warnings.catch_warnings(action="error"):
        assert commands(pickle.loads(pickle.dumps(load))) == [kv.Get("a")]
    assert len(reads) == 2


@pytest.mark.parametrize("header", ["", "timestamp,key,key size,value size,client id,op,TTL\n"])
def test_a_twitter_trace_may_have_a_header_and_commas_in_keys(read, header):
    load, notes = read(header + "0,a,b,3,0,1,gets,0\n0,c,1,4,1,incr,60\n", name="cluster014")
    assert ask(load) == [(0, kv.Get("a,b")), (500_000_000, kv.Put("c", "1.--"))]
    assert notes == ["replaying incr as put", "ignored the TTLs: no key expires"]


def test_toml_is_recognised_by_its_preset(read):
    load, _ = read('preset = "ycsb-b"\r\nkeys = 7\r\n'.encode("utf-16"), ":rate=5")
    assert load == workload("ycsb-b", keys=7, rate=5.0)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("x=" + "[" * 100_000 + "]" * 100_000, "nested too deeply"),
        (".".join("a" * 100_000) + "=1", "a key with over 32 parts"),
        ("preset=[1]", r"preset=\[1\], expected one of ycsb-a"),
    ],
    ids=["deep", "dotted", "list"],
)
def test_toml_is_bounded(read, content, message):
    with pytest.raises(BadInput, match=message):
        read(content, name="load.toml")


def test_ycsb_properties_give_a_mix(read):
    load, notes = read(
        "# Mostly scans\nworkload=site.ycsb.workloads.CoreWorkload\nrecordcount = 50\n"
        "operationcount=9\nreadallfields=true\nreadproportion=0\nupdateproportion: 0\n"
        "scanproportion 0.95\ninsertproportion=\\\n 0.05\nrequestdistribution=zipfian\n"
        "fieldcount=2\nfieldlength=8\nmaxscanlength=7\ntarget=300\ntable=t\n",
        name="workloade",
    )
    shares = {"reads": 0, "updates": 0, "scans": 0.95, "inserts": 0.05}
    sizes = {"keys": 50, "value_bytes": 16, "scan_limit_max": 7}
    assert load == Mix(name=load.name, keys_drawn="zipf", rate_total=300, **shares, **sizes)
    assert notes == ["ignored operationcount (use --seconds), table"]


def test_absent_ycsb_properties_have_ycsbs_defaults(read):
    load, notes = read("recordcount=50\n")
    assert (load.reads, load.updates, load.keys_drawn) == (0.95, 0.05, "uniform")
    assert (load.value_bytes, load.scan_limit_max, load.open_loop, notes) == (1000, 1000, False, [])


def test_ycsb_properties_that_are_adjusted_get_a_note(read):
    load, notes = read("recordcount=5000000\nreadmodifywriteproportion=1\ntarget=10\n")
    assert (load.keys, load.reads, load.modifies, load.open_loop) == (100_000, 0.475, 0.5, False)
    assert [note[:30] for note in notes] == [
        "the proportions add up to 2, w",
        "recordcount=5000000 is over th",
        "ignored target=10: read-modify",
    ]


def test_parameters_override_ycsb_properties(read):
    content = "recordcount=50\ntarget=10\nrequestdistribution=hotspot\n"
    load, _ = read(content, ":rate=2,keys_drawn=zipf")
    assert (load.rate, load.rate_total, load.keys_drawn) == (2, None, "zipf")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("requestdistribution=hotspot", "line 2: requestdistribution=hotspot is not supported"),
        ("readproportion=0,5", "line 2: readproportion=0,5, expected a number"),
        ("fieldlength=big", "line 2: fieldlength=big, expected a whole number"),
        ("workload=site.ycsb.workloads.TimeSeriesWorkload", "expected CoreWorkload"),
        ("readproportion=0\nupdateproportion=0", "all proportions are 0"),
        ("[section]", "line 2: '.section.', expected name=value"),
    ],
)
def test_wrong_ycsb_properties_are_one_clear_line(read, line, message):
    with pytest.raises(BadInput, match=message):
        read(f"recordcount=50\n{line}\n")
