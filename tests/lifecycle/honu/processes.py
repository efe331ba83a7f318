"""Real processes share a site, with all their threads, and are killed at any instruction.

The site replicates over loopback with a peer in this process. Each worker numbers its rounds, and
publishes in shared memory the last one that was acknowledged. Runs are not reproducible.
"""

import argparse
import contextlib
import logging
import multiprocessing
import os
import time
from collections import Counter
from pathlib import Path
from random import Random

from concur import crdts, honu
from concur.honu import folding, log
from tests.honu.helpers import DEADLINE_S
from tests.honu.sites import ANY_PORT
from tests.lifecycle.files import scratch
from tests.polling import until

WORKERS = 3
KEYS = 8
OPTIONS = {"conflicts": {"count": "siblings"}, "maintenance_interval_s": 0.3, "retention": "one"}


def _value(worker, round):
    return b"%d " % round + Random(f"{worker} {round}").randbytes(round % 7 * 200)


def _read(db, worker, round):
    """Return the last round that has written the key of `round`, and check its value."""
    value = db.get(f"{worker}/{round % KEYS}") or _value(worker, 0)
    found = int(value.partition(b" ")[0])
    assert value == _value(worker, found), f"worker {worker} never wrote {value!r:.40}"
    return found


def _check_reads(db, acknowledged):
    for worker, last in enumerate(acknowledged[:]):
        for round in (last, last - KEYS + 1):
            assert _read(db, worker, round) >= round, f"round {round} of worker {worker} is lost"


def _abort(record):
    """End a worker that reports an error or damage, since the files have none."""
    if record.levelno >= logging.ERROR or "damage" in record.getMessage():
        print(logging.Formatter().format(record), flush=True)
        os._exit(1)


def _work(path, options, worker, acknowledged, closing):
    folding.FOLD_BYTES, log.SEGMENT_BYTES = 20_000, 5_000
    (handler := logging.Handler()).emit = _abort
    logging.getLogger("concur").handlers = [handler]
    with honu.open(path, shared=True, **options) as db:
        while not closing[worker] and multiprocessing.parent_process().is_alive():
            _check_reads(db, acknowledged)
            round = acknowledged[worker] + 1
            db.update_crdt("count", crdts.Counter(), crdts.Counter.add)
            writes = {f"{worker}/last/{round - 1}": None, f"{worker}/last/{round}": b"1"}
            db.batch(writes | {f"{worker}/{round % KEYS}": _value(worker, round)})
            acknowledged[worker] = round


class Workers:
    """The processes of the site in `path`."""

    def __init__(self, path, options):
        self._context = multiprocessing.get_context("forkserver")
        self._context.set_forkserver_preload(
            ["concur.honu.database", "concur.honu.replication.driver", "tests.honu.sites"]
        )
        self.acknowledged, self._closing = (self._context.RawArray("q", WORKERS) for _ in range(2))
        self._arguments, self.processes = (path, options), {}

    def start(self, worker):
        self._closing[worker] = False
        arguments = *self._arguments, worker, self.acknowledged, self._closing
        self.processes[worker] = self._context.Process(target=_work, args=arguments)
        self.processes[worker].start()

    def end(self, worker, kills):
        process = self.processes[worker]
        if kills:
            process.kill()
        self._closing[worker] = True
        process.join(DEADLINE_S)
        assert process.exitcode == -9 * kills, f"worker {worker} ended with {process.exitcode}"

    def await_progress(self):
        goals = [round + 3 for round in self.acknowledged]

        def has_progressed():
            assert all(each.is_alive() for each in self.processes.values()), "a worker has failed"
            return all(round >= goal for round, goal in zip(self.acknowledged, goals, strict=True))

        until(has_progressed)

    def close(self):
        for process in self.processes.values():
            process.kill()
            process.join()


def run(engine, seed, turns):
    """End and replace workers `turns` times, and return what happened. Raises AssertionError."""
    rng, counts, killed = Random(seed), Counter(), 0
    with scratch() as root, honu.open(Path(root, "peer"), listen=ANY_PORT, **OPTIONS) as peer:
        path, options = Path(root, "site"), OPTIONS | {"engine": engine, "peers": [peer.address]}
        with contextlib.closing(Workers(path, options)) as workers:
            victims = range(WORKERS)
            for turn in range(turns):
                for worker in victims:
                    workers.start(worker)
                owner = None
                if rng.random() < 0.7:  # otherwise the next kill may hit an opening or a takeover
                    workers.await_progress()
                    with honu.open(path, read_only=True) as reader:
                        _check_reads(reader, workers.acknowledged)
                        owner = reader.status().owner_pid
                peer.put(f"peer/{turn}", b"1")
                time.sleep(rng.random() / 10)
                for worker in (victims := rng.sample(range(WORKERS), rng.choice((1, 1, 2, 3)))):
                    workers.end(worker, kills := rng.random() < 0.7)
                    role = "owners" if workers.processes[worker].pid == owner else "others"
                    counts[f"{role} {'killed' if kills else 'closed'}"] += 1
                    killed += kills
        counts["rounds"] = rounds = sum(workers.acknowledged)
        with honu.open(path, **options) as db:
            _check_reads(db, workers.acknowledged)
            for worker in range(WORKERS):
                last = max(_read(db, worker, round) for round in range(KEYS))
                shown = [key for key, _ in db.iter(f"{worker}/last/")]
                assert shown == [f"{worker}/last/{last}"] * bool(last), "a batch shows in part"
            db.wait_for_peers(peer.address, timeout_s=DEADLINE_S)
            assert dict(db.iter()) == dict(peer.iter())
            assert len(list(db.iter("peer/"))) == turns
            # A killed worker repeats its round, which may have counted already.
            assert 0 <= db.get_crdt("count", crdts.Counter()).value - rounds <= killed + WORKERS
    return counts


def main():
    parser = argparse.ArgumentParser(
        "python -m tests.lifecycle.honu.processes", description=__doc__
    )
    parser.add_argument("--minutes", type=float, default=1, help="of real time (1)")
    parser.add_argument("--engines", nargs="+", default=["sqlite"], metavar="NAME")
    options, counts = parser.parse_args(), Counter()
    end_s = time.monotonic() + 60 * options.minutes
    while time.monotonic() < end_s:
        engine = options.engines[counts["runs"] % len(options.engines)]
        counts.update(run(engine, counts["runs"], turns=25), runs=1)
    for name, count in sorted(counts.items()):
        print(f"{count:9,}  {name}")


if __name__ == "__main__":
    main()
