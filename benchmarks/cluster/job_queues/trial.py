"""Run jobs through one library while the store's leader is killed, and account for each job."""

import shutil
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

from benchmarks.cluster.harness.processes import ClusterError, wait_for
from benchmarks.cluster.harness.system import START_S_MAX
from benchmarks.cluster.job_queues.application import Application, require
from benchmarks.cluster.job_queues.stores import Store, keys_that_mention, script_retries

WORKERS = 4
KINDS = ("immediate",) * 8 + ("delayed", "retried")
SCRIPT_ERRORS = ("the script was", "user_script", "called from script")


@dataclass
class Outcome:
    """What became of the jobs of one trial."""

    acknowledged: int
    run: int
    """Acknowledged jobs that ran to their end at least once."""
    lost: dict[str, list[str]]
    """The other acknowledged jobs, each with the keys that still mention it."""
    failed: set[str]
    """The jobs that had an attempt that failed."""
    repeated: int
    script_failures: list[str]
    """Lines in which the library logged a script's error."""
    script_retries: int
    worker_restarts: int
    jobs_per_s: float
    """From the first enqueue until 95% of the jobs that ran had done so, outages included."""


def on_new_store(
    library: str,
    kind: Callable[[Path], Any],
    parent: Path,
    jobs: int,
    kills: int,
    patience_s: float,
    keep: bool = False,
) -> Outcome:
    """Run a `trial` on a new store of `kind` under `parent`. Remove its files unless `keep`."""
    require(library)
    folder = Path(tempfile.mkdtemp(prefix=f"{library}-", dir=parent))
    store = kind(folder / "store")
    try:
        store.start()
        return trial(library, store, folder, jobs, kills, patience_s)
    finally:
        store.stop()
        if not keep:
            shutil.rmtree(folder, ignore_errors=True)


def trial(
    library: str, store: Store, folder: Path, jobs: int, kills: int, patience_s: float
) -> Outcome:
    """Enqueue until `jobs` are acknowledged, and kill the leader `kills` times meanwhile.

    A job counts as lost if it has not run when no other has for `patience_s` seconds.
    """
    app = Application(library, store.endpoints, folder)
    try:
        app.start_workers(WORKERS)
        if not app.enqueue("warm-up"):
            raise ClusterError(f"the first enqueue failed: {app.producer.last_log_line()}")
        wait_for("the first job", lambda: bool(app.attempts()), START_S_MAX, app.workers)
        began = time.time()
        acknowledged, retries = _enqueue_through_kills(app, store, jobs, kills)
        _drain(app, acknowledged, patience_s)
        done = app.attempts()
        ends = sorted(done[name][0] for name in acknowledged if name in done)
        most = ends[: len(ends) - len(ends) // 20]
        return Outcome(
            acknowledged=len(acknowledged),
            run=len(ends),
            lost=keys_that_mention(store.endpoints[0], sorted(acknowledged - done.keys())),
            failed=set(app.attempts("failed")),
            repeated=sum(len(times) > 1 for times in done.values()),
            script_failures=app.log_lines(*SCRIPT_ERRORS),
            script_retries=retries + sum(map(script_retries, store.endpoints)),
            worker_restarts=app.restarts,
            jobs_per_s=len(most) / (most[-1] - began) if most else 0.0,
        )
    finally:
        app.stop()


def _enqueue_through_kills(
    app: Application, store: Store, jobs: int, kills: int
) -> tuple[set[str], int]:
    """Return the acknowledged jobs, and the script retries of the killed nodes."""
    acknowledged: set[str] = set()
    numbers, rng, retries = count(), Random(0), 0

    def enqueue_until(total: float) -> None:
        deadline = time.monotonic() + START_S_MAX
        while len(acknowledged) < total:
            kind = rng.choice(KINDS)  # in a fixed order, every kill would meet the same kind
            name = f"job-{next(numbers)}-{kind}"  # a failed enqueue may still take effect
            app.restart_exited_workers()
            if app.enqueue(name, delay_s=int(kind == "delayed")):
                acknowledged.add(name)
                deadline = time.monotonic() + START_S_MAX
            elif time.monotonic() > deadline:
                raise ClusterError(f"every enqueue fails: {app.producer.last_log_line()}")
            else:
                time.sleep(0.1)

    with ThreadPoolExecutor(1) as pool:
        for kill in range(kills):  # each in the middle of its share of the jobs
            enqueue_until(jobs * (kill + 0.5) / kills)
            failing_over = pool.submit(store.fail_over)
            enqueue_until(jobs * (kill + 1) / kills)
            retries += failing_over.result()
    enqueue_until(jobs)
    return acknowledged, retries


def _drain(app: Application, names: set[str], patience_s: float) -> None:
    left, deadline = len(names), time.monotonic() + patience_s
    while left and time.monotonic() < deadline:
        time.sleep(0.25)
        app.restart_exited_workers()
        if (now_left := len(names - app.attempts().keys())) < left:
            left, deadline = now_left, time.monotonic() + patience_s
