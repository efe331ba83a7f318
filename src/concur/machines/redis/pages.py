"""Pages: byte strings that hold a few keys of a Redis database, in order, with their values.

A page is a sequence of records, and part of the snapshot format. Integers are big-endian.

| bytes | contents |
| --- | --- |
| 3 | the length of the key |
| 2 | the length of the value's field, plus `_EXPIRES` if it has a TTL; or just `_LOOSE` |
| any | the key |
| any | the value's field: the expiry time in 8 signed bytes if there is one, and the string |

A *loose* value is stored outside its page. Functions take and return it as `LOOSE`.
"""

from typing import Any

import msgspec

from concur.machines.redis.values import Value

LOOSE: Any = object()

_HEAD = 5
_EXPIRES = 0x8000
_LOOSE = 0x4000
_LENGTH = 0x3FFF


class Expiring(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A value that expires at `at_ms`."""

    value: Value
    at_ms: int


def _key_end(page: bytes, at: int) -> int:
    """Return where the key of the record at offset `at` ends."""
    return at + _HEAD + (page[at] << 16 | page[at + 1] << 8 | page[at + 2])


def _flags(page: bytes, at: int) -> int:
    return page[at + 3] << 8 | page[at + 4]


def _end(page: bytes, at: int) -> int:
    return _key_end(page, at) + (_flags(page, at) & _LENGTH)


def _value(page: bytes, at: int) -> Any:
    flags, begin, end = _flags(page, at), _key_end(page, at), _end(page, at)
    if flags & _EXPIRES:
        return Expiring(page[begin + 8 : end], int.from_bytes(page[begin : begin + 8], signed=True))
    return LOOSE if flags & _LOOSE else page[begin:end]


def _seek(page: bytes, key: bytes) -> int:
    """Return the offset of the first record whose key is at least `key`, or else the length."""
    at = 0
    # In Cython 3.3, an empty string can be less than another.
    while key and at < len(page) and page[at + _HEAD : _key_end(page, at)] < key:
        at = _end(page, at)
    return at


def _holds(page: bytes, at: int, key: bytes) -> bool:
    return at < len(page) and page[at + _HEAD : _key_end(page, at)] == key


def find(page: bytes, key: bytes) -> Any:
    """Return the value of `key`, or None if it is absent."""
    at = _seek(page, key)
    return _value(page, at) if _holds(page, at, key) else None


def exchange(page: bytes, key: bytes, value: Any) -> tuple[bytes, Any]:
    """Return the page with `key` set to `value`, or removed if that is None, and the old value."""
    at = end = _seek(page, key)
    old = None
    if _holds(page, at, key):
        old, end = _value(page, at), _end(page, at)
    if value is None:
        return page[:at] + page[end:], old
    if value is LOOSE:
        value, flags = b"", _LOOSE
    elif type(value) is Expiring:
        value = value.at_ms.to_bytes(8, signed=True) + value.value  # type: ignore[operator]
        flags = _EXPIRES | len(value)
    else:
        flags = len(value)
    head: Any = len(key) << 16 | flags
    return b"".join((page[:at], head.to_bytes(_HEAD), key, value, page[end:])), old


def keys_of(page: bytes) -> list[bytes]:
    """Return the keys in order."""
    at, keys = 0, []
    while at < len(page):
        keys.append(page[at + _HEAD : _key_end(page, at)])
        at = _end(page, at)
    return keys


def survey(page: bytes) -> tuple[int, int, list[int]]:
    """Return the number of keys and of loose values, and the expiry times of the other values.

    Raises IndexError if the page is truncated.
    """
    at = count = loose = 0
    times = []
    while at < len(page):
        count += 1
        if _flags(page, at) & _EXPIRES:
            times.append(_value(page, at).at_ms)
        elif _flags(page, at) & _LOOSE:
            loose += 1
        at = _end(page, at)
    if at > len(page):
        raise IndexError("the last record is incomplete")
    return count, loose, times
