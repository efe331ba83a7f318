import pytest

from tests.embedded.objects.harness import Replica, stop_replicas


@pytest.fixture(autouse=True)
def _replicas_end_with_the_test():
    yield
    stop_replicas()


@pytest.fixture(params=["cluster", "local"])
def start(request):
    return lambda cls: cls() if request.param == "local" else Replica({"it": cls})["it"]
