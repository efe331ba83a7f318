"""A campaign catches each mutant, and the correct protocol passes the same campaign.

`python -m tests.mutants.hunt` found the stored seeds, and these tests check that they still work.
`-m campaign` adds the search from seed 0, and all seeds of the directed campaigns.
"""

from collections.abc import Collection
from typing import Any

import pytest

from concur.simulate.case import failures
from concur.simulate.shrink import shrink
from concur.testing import killed_by
from tests.mutants.base import RUNS_MAX, Mutant, SwarmMutant, alarms, caught_with, hunt, smallest
from tests.mutants.hunt import MUTANTS, table
from tests.mutants.raft import JOINTLY

by_name = pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
directed = pytest.mark.parametrize(
    "mutant",
    [m for m in (*MUTANTS, JOINTLY) if m.unbroken_seeds],
    ids=lambda mutant: f"{mutant.name}-{mutant.unbroken.name}",
)
SEEDED = [m for m in MUTANTS if m.seed is not None and m.unbroken]
# The short suite catches one mutant for each protocol and set of broken properties. It runs each
# correct protocol on the seed of its first mutant, unless that run takes seconds.
CAUGHT = {(m.unbroken.name, m.breaks): m.name for m in reversed(SEEDED)}
FIRST = {m.unbroken.name: m.name for m in reversed(SEEDED)}
SLOW = {
    f"mutant-{name}" for name in ("g1", "j1", "j3", "nezha-believes-one", "r1", "r1-direct", "v1")
}


def seeded(short: Collection[str]) -> list[Any]:
    """Return the mutants with a seed as test parameters, marked `long` unless named in `short`."""
    return [
        pytest.param(m, id=m.name, marks=() if m.name in short else pytest.mark.long)
        for m in SEEDED
    ]


def test_every_mutant_names_its_properties_and_its_base_protocol() -> None:
    names = [mutant.name for mutant in MUTANTS]
    assert len(set(names)) == len(names)
    for mutant in MUTANTS:
        assert mutant.breaks, mutant.name
        assert mutant.unbroken is not None, mutant.name
        assert mutant.protocol.get_params() == mutant.unbroken.get_params(), mutant.name


@pytest.mark.parametrize("mutant", seeded(CAUGHT.values()))
def test_mutant_is_caught_with_its_seed(mutant: Mutant) -> None:
    assert mutant.seed is not None
    assert caught_with(mutant, mutant.seed), f"{mutant.name}: {' '.join(mutant.breaks)} held"


@pytest.mark.parametrize("mutant", seeded(set(FIRST.values()) - SLOW))
def test_the_unbroken_protocol_raises_no_alarm_on_that_seed(mutant: Mutant) -> None:
    assert mutant.seed is not None
    assert alarms(mutant, [mutant.seed]) == ()


def test_joint_consensus_passes_the_schedule_that_catches_r1() -> None:
    assert JOINTLY.seed is not None
    assert JOINTLY.unbroken is not None
    assert JOINTLY.unbroken.name == "raft"
    assert alarms(JOINTLY, [JOINTLY.seed]) == ()


def test_the_suite_alone_kills_some() -> None:
    mutant = next(m for m in MUTANTS if m.name == "mutant-p1")
    assert killed_by(mutant, effort=0.1, first=True) == ("invariants_hold_in_every_state",)


def test_a_hunt_counts_only_what_the_mutant_breaks() -> None:
    mutant = next(m for m in MUTANTS if m.name == "mutant-p7")
    catch = hunt(mutant, 1)
    assert catch is not None
    assert (catch.seed, catch.runs) == (0, 1)
    assert catch.property in mutant.breaks
    other = Mutant(mutant.protocol, mutant.replicas, ("something_else",), unbroken=mutant.unbroken)
    assert hunt(other, 1) is None


def test_the_original_case_of_a_shrink_can_be_run_again() -> None:
    """`--faults all` also targets spares, so a schedule that names them must keep them."""
    mutant = next(m for m in MUTANTS if m.name == "mutant-r3-term")
    assert mutant.seed is not None
    shrunk = shrink(mutant.case(mutant.seed), runs_max=1)
    assert shrunk.failure.property in dict(failures(shrunk.original.run()))


def test_a_table_has_straight_columns() -> None:
    assert table([("a", "bb"), ("ccc", "d")]) == "a    bb\nccc  d"


@pytest.mark.campaign
@by_name
def test_the_hunt_catches_it_and_shrinks_the_trace(mutant: Mutant) -> None:
    catch = hunt(mutant)
    assert catch is not None, f"{mutant.name} got away with {RUNS_MAX} runs"
    shrunk = smallest(mutant, catch)
    print(f"{mutant.name}: seed {catch.seed}, {catch.runs} runs, {catch.property}\n{shrunk}")
    assert len(shrunk.schedule.faults) <= (10 if isinstance(mutant, SwarmMutant) else 6)
    assert shrunk.failure.property in dict(failures(shrunk.case.run()))


@pytest.mark.campaign
@directed
def test_the_unbroken_protocol_passes_the_directed_campaign(mutant: Mutant) -> None:
    assert alarms(mutant, mutant.unbroken_seeds) == ()
