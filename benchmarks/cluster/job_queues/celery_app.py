"""A Celery application that uses the store as its broker and its result backend."""

from collections.abc import Callable

from celery import Celery

from benchmarks.cluster.job_queues import job

app = Celery("jobs", broker=job.URL, backend=job.URL)
app.conf.task_acks_late = True
app.conf.broker_transport_options = {
    "visibility_timeout": 10,
    "unacked_restore_interval": 1,
    "unacked_mutex_expire": 10,
}
perform = app.task(name="perform", autoretry_for=[RuntimeError], default_retry_delay=0)(job.perform)


def enqueue(name: str, delay_s: int) -> Callable[[], object]:
    result = perform.apply_async([name], task_id=name, countdown=delay_s or None)
    return lambda: result.get(timeout=job.RESULT_S_MAX)
