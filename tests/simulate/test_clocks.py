"""Synchronised wall clocks differ by up to the network's clock skew."""

from itertools import pairwise

from msgspec.structs import replace

from concur.protocols.unreplicated import Unreplicated
from concur.simulate.clocks import CORRECTED_EVERY_NS, ClockError
from concur.simulate.networks import network
from concur.simulate.simulation import Simulation

SKEW_NS = 1_000_000


def test_two_clocks_differ_by_no_more_than_their_skew_and_by_some_of_it() -> None:
    clocks = [ClockError(7, f"r{i}", SKEW_NS) for i in range(20)]
    apart = [
        max(errors) - min(errors)
        for time in range(0, 3 * CORRECTED_EVERY_NS, CORRECTED_EVERY_NS // 50)
        if (errors := [clock.error_ns(time) for clock in clocks])
    ]
    assert max(apart) <= SKEW_NS
    assert min(apart) > SKEW_NS // 4


def test_between_corrections_a_clock_runs_evenly_and_then_is_set() -> None:
    clock = ClockError(7, "r1", SKEW_NS)
    step = CORRECTED_EVERY_NS // 10
    errors = [clock.error_ns(time) for time in range(0, 2 * CORRECTED_EVERY_NS, step)]
    moves = [b - a for a, b in pairwise(errors)]
    assert errors[:10] == errors[10:]
    assert sum(abs(move) > 5 * min(map(abs, moves)) for move in moves) == 2


def test_hosts_of_a_run_have_such_clocks() -> None:
    where = replace(network("lan"), clock_skew_ns=SKEW_NS)
    run = Simulation(Unreplicated(), clients=5, network=where, seed=3).run(seconds=0.01)
    places = run.world_.places.values()
    errors = {place.now() - place.host.clock for place in places}
    assert len(errors) == len(places)
    assert max(errors) - min(errors) <= SKEW_NS
    assert {abs(place.interval()[0] - place.now()) > SKEW_NS // 2 for place in places} == {True}
