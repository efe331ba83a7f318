"""The past values of a CRDT, as chains of deltas.

A chain begins with a whole value, and each further link is a delta against the one before. A new
chain begins once the deltas outweigh the value, so a chain takes about twice the space of one
value. It depends on no other row, and is deleted with the last past version that refers to it.
"""

from collections.abc import Iterable
from itertools import islice

import msgspec
from msgspec.structs import replace

from concur.messages import COUNT_MAX, digest, encode
from concur.parts.engine import Table, prefix_end, walk
from concur.protocols.honu.deltas import diff, patch

LINKS_MAX = 512
"""Links in a chain. It bounds the time to read a past version."""
CACHE_BYTES_MAX = 8 << 20
CACHE_VALUES_MAX = 256

Link = tuple[int, int]
"""A chain's number among those of its key, and an index in it."""


class Chain(msgspec.Struct, frozen=True, array_like=True):
    """A chain's header. `last` is the hash of its last value."""

    number: int = 0
    length: int = 0
    references: int = 0
    size: int = 0
    last: bytes = b""


_chain = msgspec.msgpack.Decoder(Chain).decode
_last_values: dict[bytes, bytes] = {}
"""Saves `append` from replaying a chain. It is keyed by hash, so all stores can share it."""


def _address(key: bytes, number: int) -> bytes:
    return b"v%b\0%b" % (key, (COUNT_MAX - number).to_bytes(8))


def append(table: Table, key: bytes, value: bytes) -> Link:
    """Store a past `value` of `key`, and return its place."""
    prefix = b"v%b\0" % key
    newest = table.scan(prefix, prefix_end(prefix), 1)
    chain = _chain(newest[0][1]) if newest else Chain()
    base = _last_values.pop(chain.last, None)
    if not newest or chain.length == LINKS_MAX or chain.size > 2 * len(value):
        chain, base = Chain(chain.number + 1), b""
    elif base is None:
        (base,) = read(table, key, [(chain.number, chain.length - 1)]).values()
    address, delta, last = _address(key, chain.number), diff(base, value), digest(value)
    table.put(address + chain.length.to_bytes(2), delta)
    size = chain.size + len(delta)
    table.put(
        address, encode(Chain(chain.number, chain.length + 1, chain.references + 1, size, last))
    )
    cached = _last_values.copy().values()
    if len(cached) > CACHE_VALUES_MAX or sum(map(len, cached)) > CACHE_BYTES_MAX:
        _last_values.clear()
    _last_values[last] = value
    return chain.number, chain.length


def read(table: Table, key: bytes, links: Iterable[Link]) -> dict[Link, bytes]:
    """Return the values at `links`, replaying each chain once."""
    found = dict.fromkeys(sorted(links), b"")
    for number, last in dict(list(found)).items():
        value, deltas = b"", []
        for index, (_, delta) in enumerate(islice(walk(table, _address(key, number)), 1, last + 2)):
            deltas.append(delta)
            if (number, index) in found:
                found[number, index] = value = patch(value, *deltas)
                deltas = []
    return found


def release(table: Table, key: bytes, link: Link) -> None:
    """Drop the reference to `link`, and delete its chain if that was the last."""
    address = _address(key, link[0])
    chain = _chain(table.get(address) or b"")
    if chain.references > 1:
        table.put(address, encode(replace(chain, references=chain.references - 1)))
    else:
        for row, _ in list(walk(table, address)):
            table.delete(row)
