"""An RQ queue. Delayed jobs pass through the scheduler of a worker."""

from collections.abc import Callable
from datetime import timedelta

from redis import Redis
from rq import Queue, Retry

from benchmarks.cluster.job_queues import job

queue = Queue(connection=Redis.from_url(job.URL))


def enqueue(name: str, delay_s: int) -> Callable[[], object]:
    if delay_s:
        delay = timedelta(seconds=delay_s + 1)  # RQ rounds the time down to a whole second
        queued = queue.enqueue_in(delay, job.perform, name, job_id=name, retry=Retry(3))
    else:
        queued = queue.enqueue(job.perform, name, job_id=name, retry=Retry(3))

    def result() -> object:
        latest = queued.latest_result(timeout=job.RESULT_S_MAX)
        return latest and latest.return_value

    return result
