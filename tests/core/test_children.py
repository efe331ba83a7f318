"""Two children run the same work under different hash seeds."""

import sys
from functools import partial

import pytest

from concur._internal.children import ChildFailed, under_hash_seeds


def noisy_hash() -> int:
    print("this is no result")
    return hash("text")


def test_results_differ_by_hash_seed_and_survive_printing() -> None:
    one, other = under_hash_seeds(noisy_hash, int, 60)
    assert one != other


def test_a_child_that_exits_is_reported_with_its_last_line() -> None:
    with pytest.raises(ChildFailed, match=r"status 1 before it could report: goodbye$"):
        under_hash_seeds(partial(sys.exit, "goodbye"), int, 60)
