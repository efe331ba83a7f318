"""Job queues through five kills of the leader: the only jobs that do not run were in hand."""

import pytest

from benchmarks.cluster.harness.processes import NotInstalled
from benchmarks.cluster.job_queues.application import LIBRARIES, require
from benchmarks.cluster.job_queues.stores import STORES
from benchmarks.cluster.job_queues.trial import WORKERS, trial

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("processes")]

JOBS, KILLS, PATIENCE_S = 2000, 5, 90


def run(library, name, folder, jobs):
    store = STORES[name](folder / "store")
    try:
        require(library)
        store.start()
        return trial(library, store, folder, jobs, KILLS, PATIENCE_S)
    except NotInstalled as why:
        pytest.skip(str(why))
    finally:
        store.stop()


@pytest.mark.parametrize("library", LIBRARIES)
def test_acknowledged_jobs_survive_the_leaders_death(library, tmp_path):
    outcome = run(library, "raft", tmp_path, JOBS)
    assert outcome.acknowledged == JOBS
    assert outcome.script_failures == []
    gone = [name for name, keys in outcome.lost.items() if not keys]
    if library == "bullmq":
        assert outcome.lost == {}
    elif library in ("rq", "dramatiq"):  # they keep the jobs, but are slow to hand them out again
        if library == "dramatiq":  # it acknowledges a failed job whose retry it could not enqueue
            gone = [name for name in gone if name not in outcome.failed]
        assert gone == []
        assert outcome.run >= 0.95 * JOBS
    elif library == "celery":  # a worker has one job between its pop and the record of it
        assert len(outcome.lost) <= KILLS * WORKERS
    else:  # huey's scheduler also holds all delayed jobs that are due
        assert len([name for name in gone if not name.endswith("-delayed")]) <= KILLS * WORKERS
        assert outcome.run >= 0.95 * JOBS


def test_the_redis_replica_takes_over_in_each_fail_over(tmp_path):
    outcome = run("huey", "redis", tmp_path, 200)
    assert outcome.acknowledged == 200
    assert outcome.run > 100
    logs = "".join(path.read_text() for path in tmp_path.glob("store/r*/log"))
    assert logs.count("MASTER MODE enabled") == KILLS
