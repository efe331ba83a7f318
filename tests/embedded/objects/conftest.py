import pytest

from tests.embedded.objects.harness import stop_replicas


@pytest.fixture(autouse=True)
def _replicas_end_with_the_test():
    yield
    stop_replicas()
