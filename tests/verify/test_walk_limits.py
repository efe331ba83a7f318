"""Random walks end, also if their limit on states is out of reach."""

from concur.verify.budget import Budget
from concur.verify.model import Model
from concur.verify.walks import walk as walks


class Line(Model):
    name = "line"

    def initial(self):
        return [0]

    def steps(self, state):
        return [("next", state + 1)] if state < 3 else []


def test_walks_end_when_they_find_no_more_states(monkeypatch):
    monkeypatch.setattr(walks, "FRUITLESS_MAX", 5)
    found = walks.walk(Line(), Budget(states=100))
    assert (found.verdict, found.unique_states, found.transitions) == ("unknown", 4, 18)
