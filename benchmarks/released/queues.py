"""BullMQ's jobs a second, with one producer and four workers."""

import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from benchmarks.cluster.harness.processes import ClusterError, wait_for
from benchmarks.cluster.harness.system import HOST, START_S_MAX
from benchmarks.cluster.job_queues.application import Application, require
from benchmarks.cluster.job_queues.trial import WORKERS
from benchmarks.released.loads import Checkout, Rates, cluster

WARM_UP_JOBS, JOBS = 50, 200
NODES = {"BullMQ, one node": 1, "BullMQ, three nodes": 3}
"""The nodes over which the clients are spread. The first is the leader."""


@contextmanager
def queue_loads(side: Checkout) -> Iterator[Rates]:
    require("bullmq")
    with cluster(side, "redis") as port:
        yield {name: partial(_job_rate, range(port, port + n)) for name, n in NODES.items()}


def _job_rate(ports: range) -> float:
    with tempfile.TemporaryDirectory() as folder:
        app = Application("bullmq", [(HOST, port) for port in ports], Path(folder))
        try:
            app.start_workers(WORKERS)
            _run_jobs(app, WARM_UP_JOBS)
            return JOBS / _run_jobs(app, JOBS)
        finally:
            app.stop()


def _run_jobs(app: Application, count: int) -> float:
    """Enqueue `count` jobs one by one, and return the seconds until the last has run."""
    began, total = time.time(), len(app.attempts()) + count
    for number in range(count):
        if not app.enqueue(f"job-{began}-{number}"):
            raise ClusterError(f"an enqueue failed: {app.producer.last_log_line()}")
    wait_for("the jobs", lambda: len(app.attempts()) >= total, START_S_MAX, app.workers)
    return max(times[0] for times in app.attempts().values()) - began
