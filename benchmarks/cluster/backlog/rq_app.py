"""An RQ worker or, given a file of job names, their producer."""

# The recipe of docs/guides/job-queues.md has no type hints.
# mypy: disable-error-code="no-untyped-call, no-untyped-def, arg-type"

import sys
from pathlib import Path

import redis
from redis.sentinel import SentinelManagedConnection
from rq import Queue, Retry, Worker

from benchmarks.cluster.backlog.job import NODES, SERVICE, perform


class FailoverConnection(SentinelManagedConnection):
    """Asks the sentinels before each resend. redis-py would retry at the old address."""

    def send_packed_command(self, command, check_health=True):
        self.connect()
        super().send_packed_command(command, check_health)


retry = redis.retry.Retry(redis.backoff.ConstantBackoff(1), -1)
options = {"retry": retry, "socket_timeout": 15, "socket_connect_timeout": 2}
sentinel = redis.Sentinel(NODES, sentinel_kwargs={"retry": None, "socket_timeout": 2})
connection = sentinel.master_for(SERVICE, connection_class=FailoverConnection, **options)
if not SERVICE:
    connection = redis.Redis(*NODES[0], **options)
queue = Queue(connection=connection)

if __name__ == "__main__":
    if sys.argv[1:]:
        for name in Path(sys.argv[1]).read_text().split():
            queue.enqueue(perform, name, job_id=name, retry=Retry(3), result_ttl=0)
    else:
        worker = Worker(["default"], connection=connection, worker_ttl=20, maintenance_interval=5)
        worker.work(with_scheduler=True)
