"""The functions on spans agree with slicing, whether or not they are compiled."""

from itertools import combinations_with_replacement, product

import pytest

from concur._internal.spans import compare, part, replaced

STRINGS = b"", b"\0", b"\0\0", b"a", b"a\0", b"ab", b"a\xff", b"\xff", b"\0a\xffb"


def test_every_span_behaves_as_its_slice() -> None:
    for data, other in product(STRINGS, repeat=2):
        for begin, end in combinations_with_replacement(range(len(data) + 1), 2):
            span = data[begin:end]
            assert part(data, begin, end) == span
            assert compare(data, begin, end, other) == (span > other) - (span < other)
            assert replaced(data, begin, end, other) == data[:begin] + other + data[end:]


@pytest.mark.parametrize(("begin", "end"), [(-1, 1), (2, 1), (0, 4), (4, 4)])
def test_a_span_outside_its_data_is_refused(begin: int, end: int) -> None:
    with pytest.raises(IndexError):
        part(b"abc", begin, end)
    with pytest.raises(IndexError):
        compare(b"abc", begin, end, b"")
    with pytest.raises(IndexError):
        replaced(b"abc", begin, end, b"")
