"""How long a batch lingers. For whom it does is in the tests of the gateway."""

import pytest

from concur.serve.pace import Pace


@pytest.mark.parametrize(("crowd", "wait_s"), [(8, 0.003), (128, 0.0064), (10_000, 0.01)])
def test_a_larger_crowd_is_given_longer_up_to_a_bound(crowd: int, wait_s: float) -> None:
    waits: list[float] = []
    pace = Pace(lambda: None, lambda go: None, lambda after_s, go: waits.append(after_s), most=1)
    pace.linger(crowd)
    assert waits == [pytest.approx(wait_s)]
