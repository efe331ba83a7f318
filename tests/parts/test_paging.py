"""A page respects its limit, but is never empty while items remain."""

import pytest

from concur.parts.paging import take_until, take_within


@pytest.mark.parametrize(
    ("sizes", "within", "until"),
    [((), 0, 0), ((9, 1), 1, 1), ((2, 3, 1), 2, 2), ((2, 4, 1), 1, 2), ((1, 1), 2, 2)],
)
def test_a_page_ends_at_its_limit(sizes, within, until):
    assert take_within(5, sizes, int) == sizes[:within]
    assert take_until(5, sizes, int) == sizes[:until]
