"""A dramatiq application that uses the store as its broker and its result backend."""

from collections.abc import Callable

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends.redis import RedisBackend

from benchmarks.cluster.job_queues import job

broker = RedisBroker(url=f"{job.URL}?socket_timeout=30")  # as the guide to job queues advises
broker.add_middleware(Results(backend=RedisBackend(url=job.URL), store_results=True))
dramatiq.set_broker(broker)
perform = dramatiq.actor(job.perform, min_backoff=100, max_backoff=1000)


def enqueue(name: str, delay_s: int) -> Callable[[], object]:
    message = perform.send_with_options(args=(name,), delay=delay_s * 1000 or None)
    return lambda: message.get_result(block=True, timeout=job.RESULT_S_MAX * 1000)
