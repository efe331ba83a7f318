"""What the model checker finds in protocols with one thing broken, and in those with none.

`tests/verify/mutants_found.py` says which, and within which bounds. Those that take seconds are
looked for here with a seed that soon finds them; all of them, with any seed, by
`benchmarks/checkers/verify_mutants.py`, and here with `-m campaign`.
"""

import pytest

from concur.base import Protocol
from concur.verify import Budget, Scenario, explore, verify_scenario
from concur.verify.counterexamples.counterexample import Counterexample
from concur.verify.counterexamples.replay import Replayer
from tests.verify.fast_paxos import MODELS
from tests.verify.mutants_found import BENIGN, DEPTH, MUTANTS, Found

STATES_MAX = 500_000
RIGHT_STATES = 1_000
LOSE_ENTRIES = ("R1", "R2", "V1", "V3")

SOUGHT = [pytest.param(f, marks=() if f.is_quick else pytest.mark.campaign) for f in MUTANTS]
RIGHT: list[tuple[Protocol, dict[str, object]]] = [
    *((found.unbroken, found.bounds) for found in MUTANTS),
    *BENIGN,
]


def by_name(found: Found) -> str:
    return found.name


def found_in(found: Found, budget: Budget) -> Counterexample:
    scenario = found.scenario()
    answer = verify_scenario(
        scenario, strategy=found.way, budget=budget, seed=found.seed, bug_depth=DEPTH
    )
    assert answer.verdict == "violated", answer.covered
    return Counterexample.of(scenario, answer)


@pytest.mark.parametrize("found", SOUGHT, ids=by_name)
def test_a_mutant_is_found_by_a_story_of_which_no_event_can_be_left_out(found: Found) -> None:
    story = found_in(found, Budget(states=STATES_MAX)).minimised(0.0)
    assert story.happens()
    assert story.property == "leader_completeness" or found.number not in LOSE_ENTRIES
    retrace = Replayer(story.scenario)
    for at, event in enumerate(story.events):
        events = story.events[:at] + story.events[at + 1 :]
        ending = retrace.read(events, story.start, strict=True)
        breaks = ending.broken is not None and ending.broken[0] == story.property
        assert not breaks, event


@pytest.mark.parametrize(
    ("protocol", "bounds"),
    RIGHT,
    ids=[f"{protocol.label}-{at}" for at, (protocol, _) in enumerate(RIGHT)],
)
def test_nothing_is_found_in_what_is_right(protocol: Protocol, bounds: dict[str, object]) -> None:
    scenario = Scenario(protocol=protocol, **bounds)  # type: ignore[arg-type]
    answer = verify_scenario(scenario, strategy="walks", budget=Budget(states=RIGHT_STATES))
    assert answer.verdict == "unknown", answer.trace


@pytest.mark.parametrize("bug", MODELS)
def test_the_bugs_of_fast_rounds_are_found_in_models(bug: str) -> None:
    mutant, unbroken, breaks = MODELS[bug]
    assert explore(mutant).property == breaks
    assert explore(unbroken).verdict == "holds"


@pytest.mark.campaign
@pytest.mark.parametrize(
    ("protocol", "bounds"),
    RIGHT,
    ids=[f"{protocol.label}-{at}" for at, (protocol, _) in enumerate(RIGHT)],
)
def test_nothing_is_found_in_what_is_right_in_a_minute(
    protocol: Protocol, bounds: dict[str, object]
) -> None:
    scenario = Scenario(protocol=protocol, **bounds)  # type: ignore[arg-type]
    answer = verify_scenario(scenario, strategy="walks", budget=Budget(60.0))
    assert answer.verdict == "unknown", answer.trace
