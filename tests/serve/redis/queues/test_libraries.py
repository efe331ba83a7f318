"""Unmodified job queue libraries do the same on three Raft nodes as on redis-server."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis_lock

from benchmarks.cluster.harness.processes import wait_for
from benchmarks.cluster.job_queues.application import LIBRARIES
from benchmarks.cluster.job_queues.trial import SCRIPT_ERRORS
from tests.scale import scaled

pytestmark = pytest.mark.xdist_group("processes")

DEADLINE_S = 300
SHORT = ("celery", "rq", "dramatiq")
ERRORS = (*SCRIPT_ERRORS, "ResponseError", "ReplyError")


def wait_until_run(app, names):
    def all_ran():
        time.sleep(len(names) / 4000)  # many jobs make long logs, which are slow to read
        return app.attempts().keys() >= set(names) or bool(app.log_lines(*ERRORS))

    wait_for("the jobs", all_ran, DEADLINE_S, app.workers)
    assert app.log_lines(*ERRORS) == []


@pytest.mark.parametrize(
    "library", [pytest.param(n, marks=() if n in SHORT else pytest.mark.long) for n in LIBRARIES]
)
def test_immediate_delayed_and_retried_jobs_run_once(app):
    app.start_workers(scaled(1, 3))
    names = ["a-immediate", "b-retried", "c-delayed"]
    assert app.enqueue("a-immediate")
    assert app.enqueue("b-retried")
    enqueued_at = time.time()
    assert app.enqueue("c-delayed", delay_s=1)
    wait_until_run(app, names)
    assert app.result("a-immediate") == "A-IMMEDIATE"
    assert app.result("c-delayed") == "C-DELAYED"
    done, failed = app.attempts(), app.attempts("failed")
    assert {name: len(times) for name, times in done.items()} == dict.fromkeys(names, 1)
    assert {name: len(times) for name, times in failed.items()} == {"b-retried": 1}
    assert done["c-delayed"][0] >= enqueued_at + 0.99  # libraries round to milliseconds


@pytest.mark.long
@pytest.mark.parametrize(
    ("library", "jobs"), [("huey", 4200), ("dramatiq", 4200), ("bullmq", 1050)]
)
def test_a_backlog_of_delayed_jobs_runs(app, jobs):
    """These libraries move due jobs in one script: huey all, dramatiq 3,996, BullMQ 1,000."""
    names = [f"job-{number}-delayed" for number in range(jobs)]
    for name in names:
        assert app.enqueue(name, delay_s=1)
    app.start_workers(2)
    wait_until_run(app, names)


def test_a_lock_excludes_contenders_on_all_nodes(endpoints):
    contenders, rounds = 6, scaled(5, 50)

    def increment(number):
        with redis.Redis(*endpoints[number % len(endpoints)], socket_timeout=DEADLINE_S) as client:
            for _ in range(rounds):
                with redis_lock.Lock(client, "counter", expire=DEADLINE_S):
                    client.set("counter", int(client.get("counter") or 0) + 1)

    with redis.Redis(*endpoints[0]) as client, ThreadPoolExecutor(contenders) as pool:
        with redis_lock.Lock(client, "counter"):
            running = [pool.submit(increment, number) for number in range(contenders)]
            wait_for("a waiter", lambda: client.info()["blocked_clients"] > 0, DEADLINE_S, [])
        for contender in running:
            contender.result()
        assert int(client.get("counter")) == contenders * rounds
