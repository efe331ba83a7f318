"""An RQ worker or, given a file of job names, their producer."""

import sys
from pathlib import Path

import redis
from redis.backoff import ConstantBackoff
from rq import Queue, Retry, Worker

from benchmarks.cluster.backlog import job

retry = redis.retry.Retry(ConstantBackoff(1), -1)  # a worker exits on any error that reaches it
if job.SERVICE:
    sentinel = redis.Sentinel(job.NODES, sentinel_kwargs={"retry": None})  # type: ignore[no-untyped-call]
    connection = sentinel.master_for(job.SERVICE, retry=retry, socket_timeout=150)  # type: ignore[no-untyped-call]
else:
    connection = redis.Redis(*job.NODES[0], retry=retry, socket_timeout=150)
queue = Queue(connection=connection)

if __name__ == "__main__":
    if sys.argv[1:]:
        for name in Path(sys.argv[1]).read_text().split():
            queue.enqueue(job.perform, name, job_id=name, retry=Retry(3), result_ttl=0)
    else:
        worker = Worker([queue], connection=connection, maintenance_interval=5, worker_ttl=20)
        worker.work(with_scheduler=True, logging_level="WARNING")
