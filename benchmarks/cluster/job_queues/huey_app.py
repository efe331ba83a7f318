"""A huey application, whose consumer blocks in BRPOP or, as `huey-polling`, polls with RPOP."""

import os
from collections.abc import Callable

from huey import RedisHuey

from benchmarks.cluster.job_queues import job

huey = RedisHuey("jobs", url=job.URL, blocking=os.environ["JOBS_LIBRARY"] != "huey-polling")
perform = huey.task(retries=3)(job.perform)


def enqueue(name: str, delay_s: int) -> Callable[[], object]:
    result = perform.schedule((name,), delay=delay_s) if delay_s else perform(name)
    return lambda: result.get(blocking=True, timeout=job.RESULT_S_MAX)
