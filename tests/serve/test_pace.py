"""How long a batch lingers. For whom it does is in the tests of the gateway."""

from collections.abc import Callable

import pytest

from concur.serve.batch_pacer import REACHED_MIN, Lane


@pytest.mark.parametrize(
    ("arrivals", "size", "waited_ms"),
    [
        pytest.param([100, 60, 40], 200, 4, id="a crowd that streams in stays whole"),
        pytest.param([199, 1], 199, 3, id="a straggler gets no grace"),
        pytest.param([100, 3, 97], 103, 4, id="nor does a trickle get a second"),
        pytest.param([10] * 20, 80, 10, id="a slow stream is cut off"),
    ],
)
def test_a_batch_lingers_on_only_while_its_crowd_streams_in(
    arrivals: list[int], size: int, waited_ms: int
) -> None:
    """Of a crowd of 200, so many come before each timer rings."""
    timers: list[tuple[float, Callable[[], None]]] = []
    batches: list[int] = []
    lane: Lane[int] = Lane(
        lambda: batches.append(len(lane.waiting)),
        lambda go: go(),
        lambda after_s, ring: timers.append((after_s, ring)),
        limit=1,
    )
    for _ in range(REACHED_MIN):
        lane.expect(200)
    waited_s, coming = 0.0, iter(arrivals)
    while not batches:
        for client in range(next(coming)):
            lane.join(client)
        if not batches:
            after_s, ring = timers.pop()
            waited_s += after_s
            ring()
    assert (batches, round(waited_s * 1000)) == ([size], waited_ms)
