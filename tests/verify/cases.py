"""Parameters for tests whose larger cases run only in the long suite."""

from collections.abc import Collection
from typing import Any

import pytest


def cases(names: Collection[str], *long: str) -> list[Any]:
    """Return `names` as test parameters, with those in `long` left to the long suite."""
    assert set(long) <= set(names)
    return [pytest.param(name, marks=[pytest.mark.long] * (name in long)) for name in names]


def protocol_cases(kinds: Collection[Any], *long: str) -> list[Any]:
    """Return protocol classes as test parameters, with those named in `long` marked so."""
    assert set(long) <= {kind.name for kind in kinds}
    return [pytest.param(k, id=k.name, marks=[pytest.mark.long] * (k.name in long)) for k in kinds]
