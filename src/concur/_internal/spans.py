"""Read, compare and replace the span `data[begin:end]` of a byte string.

The compiled versions in `concur/compiled` make no intermediate copies. Each function raises
IndexError unless the span lies within `data`.
"""


def part(data: bytes, begin: int, end: int) -> bytes:
    """Return the span."""
    if not 0 <= begin <= end <= len(data):
        raise IndexError("the data is truncated")
    return data[begin:end]


def compare(data: bytes, begin: int, end: int, other: bytes) -> int:
    """Return -1, 0 or 1 if the span is less than, equal to or greater than `other`."""
    span = part(data, begin, end)
    return -1 if span < other else int(span != other)


def replaced(data: bytes, begin: int, end: int, new: bytes) -> bytes:
    """Return `data` with `new` in place of the span."""
    if not 0 <= begin <= end <= len(data):
        raise IndexError("the data is truncated")
    return b"".join((data[:begin], new, data[end:]))
