"""A Celery worker or, given a file of job names, their producer."""

import os
import sys
from pathlib import Path

from celery import Celery

from benchmarks.cluster.backlog import job
from benchmarks.cluster.backlog.job import NODES, SERVICE

app = Celery("jobs", broker=";".join(f"sentinel://{host}:{port}" for host, port in NODES))
app.conf.broker_transport_options = {
    "master_name": SERVICE,
    "sentinel_kwargs": {"retry": None, "socket_timeout": 2},
    "socket_timeout": 5,
    "socket_connect_timeout": 2,
    "health_check_interval": 5,
}
if not SERVICE:
    app.conf.broker_url = app.conf.broker_url.replace("sentinel:", "redis:")
# Hand out abandoned jobs again before the trial ends.
app.conf.task_acks_late = True
app.conf.broker_transport_options |= {
    "visibility_timeout": 10,
    "unacked_restore_interval": 1,
    "unacked_mutex_expire": 10,
}
perform = app.task(name="perform")(job.perform)

if __name__ == "__main__":
    if sys.argv[1:]:
        for name in Path(sys.argv[1]).read_text().split():
            perform.apply_async([name], task_id=name)
    else:
        hostname = f"--hostname=w{os.getpid()}@jobs"
        app.worker_main(["worker", "--without-mingle", "--concurrency=1", hostname])
