"""`KeyTable`: the immutable map from keys to values in a Redis database, compact when it is large.

A Python object for each key and value would more than double their size, and saving, loading,
freeing and garbage collection would have to visit every one. The table therefore assigns each key
to one of `PAGES` pages by checksum. A page is one byte string (`concur.machines.redis.pages`).
Snapshots hold the pages as they are, and SCAN visits them in a fixed order.

A read searches a page and a write copies it, which is slower than a `Map`. The values of the first
`LOOSE_MAX` keys are therefore *loose*: ordinary objects in a `Map`. So are long strings and
collections. Which values are loose follows from the log, and no result shows it.
"""

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any
from zlib import crc32

import msgspec

from concur.machines.redis.pages import LOOSE, Expiring, exchange, find, keys_of
from concur.machines.redis.values import Value
from concur.values import Map

PAGES = 1 << 16
"""Number of pages, of which the empty ones take no space. It is part of the snapshot format."""

SCAN_BUCKETS = 4096
"""Number of scan buckets, each of which is a set of pages. With a million keys a bucket holds about
250, which is then the smallest step of a scan.
"""

LOOSE_MAX = 1 << 14
"""Number of loose values from which new short strings are stored in their pages."""

PACKED_BYTES_MAX = 512
"""Longest string that is stored in a page. Every write to the page copies it."""

KEY_BYTES, EXPIRY_BYTES = 5, 8
"""What a key and an expiry time count for besides the key's length: what they take in a page."""

COLLECTION_BYTES = 384
"""What a collection counts for besides its elements."""

Stored = Value | Expiring


def page_of(key: bytes) -> int:
    """Return the number of the page that holds `key`."""
    return crc32(key) % PAGES


def size_of(value: Any) -> int:
    """Return the bytes that a stored value counts for, whether it is loose or not."""
    if type(value) is bytes:
        return len(value)
    if type(value) is Expiring:
        return EXPIRY_BYTES + size_of(value.value)
    return int(COLLECTION_BYTES + value.items.volume + value.order.volume)


def _growth(key: bytes, value: Stored, old: Stored | None) -> int:
    return size_of(value) + (KEY_BYTES + len(key) if old is None else -size_of(old))


def _growth_of_all(pairs: dict[bytes, Any], old: list[Any]) -> int:
    try:
        return sum(map(len, pairs.values())) - sum(map(len, old))
    except TypeError:  # they are not all plain strings that replace others
        return sum(map(_growth, pairs, pairs.values(), old))


class KeyTable(msgspec.Struct, frozen=True, array_like=True):
    """A map with `count` keys in `size` bytes. Its methods behave like those of a `Map`."""

    loose: Map[bytes, Stored] = Map()
    pages: Map[int, bytes] = Map()
    count: int = 0
    size: int = 0

    def get(self, key: bytes) -> Stored | None:
        value = self.loose.get(key)
        if value is not None:
            return value
        packed: Stored | None = find(self.pages.get(crc32(key) % PAGES, b""), key)
        return packed

    def get_all(self, keys: Iterable[bytes]) -> list[Stored | None]:
        if self.count == len(self.loose):
            return self.loose.get_all(keys)
        return list(map(self.get, keys))

    def put(self, key: bytes, value: Stored) -> "KeyTable":
        if (old := self.loose.get(key)) is not None:
            size = self.size + size_of(value) - size_of(old)
            return KeyTable(self.loose.put(key, value), self.pages, self.count, size)
        loose, pages, (old,) = self._changes({key: value})
        return KeyTable(
            self.loose.put(key, value) if loose else self.loose,
            self.pages.put(*pages.popitem()),
            self.count + (old is None),
            self.size + _growth(key, value, old),
        )

    def exchange(self, pairs: dict[bytes, Any]) -> "tuple[KeyTable, list[Stored | None]]":
        if self.count < 2 * len(self.loose):  # otherwise the lookups would rarely pay off
            old = self.loose.get_all(pairs)
            if all(old):  # quicker than looking for None; an empty string takes the long way
                size = self.size + _growth_of_all(pairs, old)
                return KeyTable(self.loose.exchange(pairs)[0], self.pages, self.count, size), old
        loose, pages, old = self._changes(pairs)
        table = KeyTable(
            self.loose.exchange(loose)[0] if loose else self.loose,
            self.pages.exchange(pages)[0] if pages else self.pages,
            self.count + old.count(None),
            self.size + _growth_of_all(pairs, old),
        )
        return table, old

    def _changes(
        self, pairs: dict[bytes, Stored]
    ) -> tuple[dict[bytes, Stored], dict[int, bytes], list[Stored | None]]:
        """Return the loose values and the pages that storing `pairs` changes, and the old
        values.
        """
        loose: dict[bytes, Stored] = {}
        pages: dict[int, bytes] = {}
        before: list[Stored | None] = []
        room = LOOSE_MAX - len(self.loose)
        numbers = [crc32(key) % PAGES for key in pairs]
        found = self.pages.get_all(numbers)
        for (key, value), number, page in zip(pairs.items(), numbers, found, strict=True):
            string = value.value if type(value) is Expiring else value
            packed = room <= 0 and type(string) is bytes and len(string) <= PACKED_BYTES_MAX
            page, old = exchange(pages.get(number) or page or b"", key, value if packed else LOOSE)
            if old is LOOSE:  # it stays loose, so its page does not change
                loose[key], old = value, self.loose[key]
            else:
                pages[number] = page
                if not packed:
                    loose[key] = value
                    room -= 1
            before.append(old)
        return loose, pages, before

    def remove(self, key: bytes) -> "KeyTable":
        number = page_of(key)
        page, old = exchange(self.pages[number], key, None)
        if old is None:
            raise KeyError(key)
        pages = self.pages.put(number, page) if page else self.pages.remove(number)
        size = self.size - _growth(key, self.loose[key] if old is LOOSE else old, None)
        return KeyTable(self.loose.discard(key), pages, self.count - 1, size)

    def settle(self) -> None:
        self.loose.settle()
        self.pages.settle()

    def keys_in(self, number: int) -> list[bytes]:
        """Return the sorted keys of the page `number`, which must not be empty."""
        return keys_of(self.pages[number])

    def buckets(self, cursor: int) -> Iterator[tuple[int, list[bytes]]]:
        """Yield the number and the sorted keys of each non-empty scan bucket from `cursor` on."""
        numbers: Iterable[int] = range(cursor, SCAN_BUCKETS)
        if len(self.pages) < SCAN_BUCKETS // 4:  # most buckets are empty
            numbers = sorted({n % SCAN_BUCKETS for n in self.pages if n % SCAN_BUCKETS >= cursor})
        for number in numbers:
            pages = filter(None, self.pages.get_all(range(number, PAGES, SCAN_BUCKETS)))
            if keys := sorted(chain.from_iterable(map(keys_of, pages))):
                yield number, keys

    def __getitem__(self, key: bytes) -> Stored:
        value = self.get(key)
        if value is None:
            raise KeyError(key)
        return value

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[bytes]:
        return iter(sorted(chain.from_iterable(map(self.keys_in, self.pages))))
