"""Real stores, and the processes of job queue libraries on them."""

import pytest
import redis

from benchmarks.cluster.harness.peers import Redis
from benchmarks.cluster.harness.processes import NotInstalled
from benchmarks.cluster.job_queues.application import Application
from benchmarks.cluster.job_queues.stores import RaftCluster


@pytest.fixture(
    scope="module", params=["raft", pytest.param("redis-server", marks=pytest.mark.long)]
)
def running_store(request, tmp_path_factory):
    store = (RaftCluster if request.param == "raft" else Redis)(tmp_path_factory.mktemp("store"))
    try:
        store.start()
        yield store
    except NotInstalled as why:
        pytest.skip(str(why))
    finally:
        store.stop()


@pytest.fixture
def endpoints(running_store):
    """Return the addresses of an empty store's nodes."""
    running_store.wait_for_leader()
    with redis.Redis(*running_store.endpoints[0]) as client:
        client.flushall()
    return running_store.endpoints


@pytest.fixture
def app(library, endpoints, tmp_path):
    """Return the application of `library`, with a producer and no workers yet."""
    try:
        app = Application(library, endpoints, tmp_path)
    except NotInstalled as why:
        pytest.skip(str(why))
    yield app
    app.stop()
