"""Parameters for tests whose larger cases run only in the long suite."""

from collections.abc import Collection
from typing import Any

import pytest


def cases(names: Collection[str], *long: str) -> list[Any]:
    """Return `names` as test parameters, with those in `long` left to the long suite."""
    assert set(long) <= set(names)
    return [pytest.param(name, marks=[pytest.mark.long] * (name in long)) for name in names]
