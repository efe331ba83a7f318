"""Leader completeness, event by event. test_mutants.py tests it on whole protocols."""

from functools import reduce
from itertools import permutations

import pytest

from concur.logs import Leadership, Log
from concur.properties import Broken
from concur.verify.nodes.leaders import Committed, Inherited, LeaderLogs, leadership_events

B_AT_2 = Committed(ballot=5, index=2, entry="b")


@pytest.mark.parametrize("later", [Inherited(6, 0, ("a",)), Inherited(6, 1, ("c", "b"))])
def test_a_later_leader_must_have_what_was_committed_before_or_after(later: Inherited) -> None:
    for facts in permutations((B_AT_2, Committed(7, 2, "b"), later)):
        with pytest.raises(Broken, match="leader of 5 committed b at index 2, but the leader of 6"):
            reduce(LeaderLogs.after, facts, LeaderLogs())


@pytest.mark.parametrize(
    "other",
    [Inherited(6, 1, ("b",)), Inherited(6, 2, ()), Inherited(5, 0, ()), Inherited(4, 1, ("c",))],
    ids=["has it", "in a snapshot", "the same leader", "an earlier one"],
)
def test_the_order_of_consistent_events_does_not_matter(other: Inherited) -> None:
    assert LeaderLogs().after(B_AT_2).after(other) == LeaderLogs().after(other).after(B_AT_2)


def test_a_leader_answers_only_for_what_it_commits_while_it_leads() -> None:
    began = Leadership(5, Log("abc"), 1)
    assert list(leadership_events(None, began)) == [Inherited(5, 0, ("a", "b", "c"))]
    assert list(leadership_events(began, began._replace(committed=2))) == [B_AT_2]
    assert list(leadership_events(began, began)) == list(leadership_events(began, None)) == []
