"""A Celery worker or, given a file of job names, their producer."""

import os
import sys
from pathlib import Path

from celery import Celery

from benchmarks.cluster.backlog import job

scheme = "sentinel" if job.SERVICE else "redis"
app = Celery("jobs", broker=";".join(f"{scheme}://{host}:{port}" for host, port in job.NODES))
app.conf.task_acks_late = True
app.conf.broker_transport_options = {
    "master_name": job.SERVICE,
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
        app.worker_main(["worker", "--concurrency", "1", "--hostname", f"w{os.getpid()}@jobs"])
