"""The counter model: read, add and fetch-and-add. `counter` and `fetch-add` both name it."""

from typing import Any

from concur.histories.models.base import Model
from concur.machines.counter import Counter


class CounterModel(Model, Counter):
    """A counter: `read`, `add` with an amount, and `fetch-add`, which returns the previous total.

    `initial` is an integer, by default 0. See `Model` for the parameters.
    """

    name = "counter"
    starts = 0
    blind = ("add",)

    def starting(self, initial: Any) -> int:
        if type(initial) is not int:
            raise self.wrong_initial(initial, "an integer")
        return initial


class FetchAddModel(CounterModel):
    """`CounterModel` under the name "fetch-add"."""

    name = "fetch-add"
