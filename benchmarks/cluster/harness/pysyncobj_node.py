"""One PySyncObj node with a built-in load generator, controlled by JSON lines on standard input.

    python -m benchmarks.cluster.harness.pysyncobj_node best|default SELF OTHER OTHER

A PySyncObj client lives in the process of a node. The load therefore runs in the leader's process,
where it is fastest: there is no socket and no encoding, and a reply is a callback. Reads are
replicated commands, because the library's own reads are local.

`best` selects the fastest settings found by experiment: a tick loop in place of the library's
thread, entries sent in batches every 0.3 ms, no journal (which the library never syncs anyway) and
no compaction during the run.
"""

import importlib
import json
import logging
import queue
import sys
import threading
import time
from typing import Any

from benchmarks.cluster.harness import workload
from benchmarks.cluster.harness.workload import SWEEP_CLIENTS, WORKLOADS, KeyTable, Run, Workload
from benchmarks.common import used_cpu_s
from concur.serve.load.measurements import Latencies
from concur.serve.load.wire import Answer, ErrorReply, More, Wire

pysyncobj: Any = importlib.import_module("pysyncobj")
"""Imported dynamically, because the package is optional and has no type hints."""

PERIOD_S = 0.0003
TICK_S = 0.0001
IDLE_TICK_S = 0.02
"""A tick returns as soon as a message arrives, so this timeout does not delay a follower."""


class Store(pysyncobj.SyncObj):  # type: ignore[misc]
    def __init__(self, me: str, others: list[str], conf: Any) -> None:
        self.held: dict[bytes, bytes] = {}
        super().__init__(me, others, conf)

    @pysyncobj.replicated  # type: ignore[untyped-decorator]
    def put(self, key: bytes, value: bytes) -> bool:
        self.held[key] = value
        return True

    @pysyncobj.replicated  # type: ignore[untyped-decorator]
    def get(self, key: bytes) -> bytes | None:
        return self.held.get(key)


class Calls(Wire):
    """A `Wire` that stores each request's arguments instead of encoding them."""

    key = value = b""

    def put(self, key: bytes, value: bytes) -> bytes:
        self.key, self.value = key, value
        return b"put"

    def get(self, key: bytes) -> bytes:
        self.key = key
        return b"get"

    def receive(self, data: bytes) -> Answer | More:
        raise NotImplementedError("replies arrive as callbacks")


class Loop:
    """A closed loop that keeps one request outstanding per source."""

    def __init__(self, store: Store, sources: list[Workload]) -> None:
        self.store = store
        self.calls = Calls()
        self.stopping = False
        self.open = len(sources)
        for source in sources:
            self.next(source)

    def next(self, source: Workload) -> None:
        now = time.perf_counter_ns()
        what = None if self.stopping else source.next_request(self.calls, now)
        if what is None:
            self.open -= 1
            return

        def on_reply(result: Any, error: int) -> None:
            answer = ErrorReply("info", f"error {error}") if error else result
            source.on_reply(answer, now, time.perf_counter_ns())
            self.next(source)

        if what == b"put":
            self.store.put(self.calls.key, self.calls.value, callback=on_reply)
        else:
            self.store.get(self.calls.key, callback=on_reply)


class Node:
    def __init__(self, setting: str, me: str, others: list[str]) -> None:
        self.ticks = setting == "best"
        conf = pysyncobj.SyncObjConf()
        if self.ticks:
            conf = pysyncobj.SyncObjConf(
                autoTick=False,
                appendEntriesPeriod=PERIOD_S,
                logCompactionMinEntries=10**9,
                logCompactionMinTime=10**9,
            )
        self.store = Store(me, others, conf)
        self.table: KeyTable | None = None

    def idle(self) -> None:
        if self.ticks:
            self.store.doTick(IDLE_TICK_S)
        else:
            time.sleep(IDLE_TICK_S)

    def tick(self, until: float | None = None, loop: Loop | None = None) -> None:
        """Tick until the time `until`, or until `loop` has no outstanding requests."""
        while until is None or time.perf_counter() < until:
            if loop is not None and loop.open == 0:
                return
            self.store.doTick(TICK_S)

    def sweep(self, kind: type[Workload], table: KeyTable) -> None:
        sources = [kind(table, Latencies(), i, SWEEP_CLIENTS) for i in range(SWEEP_CLIENTS)]
        self.tick(None, Loop(self.store, sources))

    def load(self, run: Run) -> None:
        if self.table is None:
            table = KeyTable()
            self.sweep(workload.PutEachKey, table)
            self.table = table
        table, latencies = self.table, Latencies()
        count = run.connections
        kind = WORKLOADS[run.workload]
        loop = Loop(self.store, [kind(table, latencies, i, count) for i in range(count)])
        self.tick(time.perf_counter() + run.warmup_s)
        begin, used = time.perf_counter_ns(), used_cpu_s()
        emit({"mark": "begin"})
        self.tick(time.perf_counter() + run.seconds)
        end, used = time.perf_counter_ns(), used_cpu_s() - used
        emit({"mark": "end"})
        loop.stopping = True
        self.tick(None, loop)
        metrics = latencies.figures(begin, end) | {"generator_cpu_s": used}
        if run.workload == "puts":
            self.sweep(workload.GetEachKey, table)
        emit(metrics | {"refusals": table.refusals, "span_s": (end - begin) / 1e9})

    def probe(self, request: dict[str, Any]) -> None:
        """Issue a put at intervals until one that was issued after `after` is acknowledged."""
        found: list[float] = []

        def next_request() -> None:
            issued = time.monotonic()

            def on_reply(result: Any, error: int) -> None:
                if not error and issued >= request["after"]:
                    found.append(time.monotonic())

            self.store.put(b"probe", b"v", callback=on_reply)

        deadline = time.monotonic() + request["seconds_max"]
        while not found and time.monotonic() < deadline:
            next_request()
            time.sleep(request["interval_s"])
        emit({"served": found[0] if found else None})


def emit(what: dict[str, Any]) -> None:
    print(json.dumps(what), flush=True)


def main() -> None:
    logging.disable()
    node = Node(sys.argv[1], sys.argv[2], sys.argv[3:])
    requests: queue.SimpleQueue[dict[str, Any] | None] = queue.SimpleQueue()

    def listen() -> None:
        for line in sys.stdin:
            requests.put(json.loads(line))
        requests.put(None)

    threading.Thread(target=listen, daemon=True).start()
    while True:
        node.idle()
        try:
            request = requests.get_nowait()
        except queue.Empty:
            continue
        if request is None:
            return
        if request["do"] == "status":
            emit({"leads": node.store._isLeader()})
        elif request["do"] == "load":
            node.load(Run(*request["run"]))
        else:
            node.probe(request)


if __name__ == "__main__":
    main()
