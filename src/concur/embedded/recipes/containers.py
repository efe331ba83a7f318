"""A replicated dict, set and counter.

Every method is one atomic, linearizable operation. It raises `BadInput` or `DefiniteError` if
nothing changed, and `IndefiniteError` if the change may have happened.
"""

import enum
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from concur.embedded import codec
from concur.embedded.recipes.base import Recipe
from concur.embedded.store import Event, Item
from concur.embedded.watch import AsyncWatch
from concur.errors import BadInput, DefiniteError, whole
from concur.machines.base import INT_MAX, INT_MIN
from concur.machines.coordination import Add, Compare, Delete, Put, Range, Txn, prefix_end
from concur.machines.coordination.commands import OPERATIONS_MAX

if TYPE_CHECKING:
    from concur.embedded.handle import AsyncNode


class _Missing(enum.Enum):
    MISSING = "MISSING"


MISSING = _Missing.MISSING
"""Stands for an absent key in `cas`, since None is a value."""


class Change(NamedTuple):
    """`key` was set to `value` in `revision`, or `deleted`, in which case `value` is None."""

    key: Any
    value: Any
    revision: int
    deleted: bool


class Snapshot(NamedTuple):
    """The `contents` of a container at `revision`. Watch with `since=revision` to follow them."""

    contents: Any
    revision: int


class _Keyed(Recipe):
    """A container with one key in the store for each of its keys or members."""

    def _key(self, key: Any, is_new: bool = False) -> bytes:
        return self.prefix + codec.encode_key(key, is_new)

    def _decode(self, data: bytes) -> Any:
        return None

    def _change(self, event: Event) -> Change:
        value = self._decode(event.item.value) if event.item else None
        key = codec.decode_key(event.key[len(self.prefix) :])
        return Change(key, value, event.revision, event.item is None)

    async def _read(self, local: bool, *, keys_only: bool) -> tuple[list[tuple[Any, Any]], int]:
        """Return the pairs and their revision. A Python dict would merge keys such as 1 and 1.0."""
        page = await self._store.range(prefix=self.prefix, local=local, keys_only=keys_only)
        skip = len(self.prefix)
        pairs = [
            (codec.decode_key(item.key[skip:]), None if keys_only else self._decode(item.value))
            for item in page.items
        ]
        return pairs, page.revision

    async def contains(self, key: Any, *, local: bool = False) -> bool:
        """Return whether `key` is present. With `local`, the answer may be stale."""
        return await self._store.get(self._key(key), local=local) is not None

    async def size(self) -> int:
        """Return the number of entries."""
        count = Range(self.prefix, prefix_end(self.prefix), count_only=True)
        total: int = (await self._store.txn(then=[count])).results[0].total
        return total

    async def clear(self) -> None:
        """Remove all entries."""
        await self._store.delete(prefix=self.prefix)

    def watch(self, key: Any = MISSING, *, since: int | None = None) -> AsyncWatch[Change]:
        """Return an iterator over the changes of `key`, or of all keys, after revision `since`.

        By default it starts now. See `AsyncWatch`.
        """
        if key is MISSING:
            return self._store.watch_as(self._change, prefix=self.prefix, since=since)
        return self._store.watch_as(self._change, self._key(key), since=since)


class AsyncDict(_Keyed):
    """A replicated dict: `node.dict(name)`.

    A value that is read is a copy: to change it, put it back. Keys are compared by type as well as
    by value, so 1 and 1.0 are two keys.

    Examples
    --------
    >>> async def example(node):
    ...     config = node.dict("config")
    ...     await config.put("mode", "old")
    ...     assert await config.cas("mode", "old", "new")
    """

    kind = "dict"

    def __init__(self, node: "AsyncNode", name: str, type: Any = None) -> None:
        super().__init__(node, name)
        self._type = type

    def _decode(self, data: bytes) -> Any:
        return codec.decode(data, self._type)

    def _value(self, item: Item | None, default: Any) -> Any:
        return default if item is None else self._decode(item.value)

    async def get(self, key: Any, default: Any = None, *, local: bool = False) -> Any:
        """Return the value of `key`, or `default`. With `local`, the value may be stale."""
        return self._value(await self._store.get(self._key(key), local=local), default)

    async def put(self, key: Any, value: Any, *, guard: Compare | None = None) -> int:
        """Set `key` to `value`, and return the revision.

        With the `guard` of a held lock, raise DefiniteError unless the lock is still held.
        """
        if guard is not None:
            return await self.update({key: value}, guard=guard)
        put = Put(self.prefix + codec.encode_key(key), codec.encode(value, self._type))
        revision: int = await self._node.connection.propose(put)
        return revision

    async def update(self, entries: Mapping[Any, Any], *, guard: Compare | None = None) -> int:
        """Put up to 128 `entries` in one revision, and return it. `guard` is as for `put`."""
        if len(entries) > OPERATIONS_MAX:
            raise BadInput(f"{self}: {len(entries)} entries, expected at most {OPERATIONS_MAX}")
        if not isinstance(guard, Compare | None):
            raise BadInput(f"guard: a {type(guard).__name__}, expected `held.guard` of a held lock")
        puts = [
            Put(self._key(k, is_new=True), codec.encode(v, self._type)) for k, v in entries.items()
        ]
        result = await self._store.txn([guard] if guard else [], puts)
        if not result.succeeded:
            raise DefiniteError(f"{self}: nothing was written, because the guard no longer holds")
        return result.revision

    async def delete(self, key: Any) -> bool:
        """Remove `key`, and return whether it was present."""
        return await self._store.delete(self._key(key)) > 0

    async def pop(self, key: Any, default: Any = None) -> Any:
        """Remove `key`, and return its value, or `default` if it was absent."""
        (deleted,) = (await self._store.txn(then=[Delete(self._key(key), previous=True)])).results
        return self._value(deleted[0] if deleted else None, default)

    async def setdefault(self, key: Any, default: Any = None) -> Any:
        """Set `key` to `default` if it is absent, and return its value."""
        stored = self._key(key, is_new=True)
        put = Put(stored, codec.encode(default, self._type))
        result = await self._store.txn([_absent(stored)], [put], [Range(stored)])
        return default if result.succeeded else self._decode(result.results[0].items[0].value)

    async def cas(self, key: Any, expected: Any, value: Any) -> bool:
        """Set `key` to `value` if its value equals `expected`, and return whether it did.

        `MISSING` as `expected` requires an absent key, and as `value` deletes the key.
        """
        stored = self._key(key, is_new=True)
        write = Delete(stored) if value is MISSING else Put(stored, codec.encode(value, self._type))
        if expected is MISSING:
            return (await self._store.txn([_absent(stored)], [write])).succeeded
        data = codec.encode(expected, self._type, is_new=False)
        while True:
            same = Compare(stored, "value", "==", data)
            result = await self._store.txn([same], [write], [Range(stored)])
            if result.succeeded:
                return True
            # Equal values can have different encodings, such as dicts in different orders.
            items = result.results[0].items
            if not items or self._decode(items[0].value) != self._decode(data):
                return False
            data = items[0].value

    async def keys(self, *, local: bool = False) -> list[Any]:
        """Return the keys. Strings come first, in order."""
        return [key for key, _ in (await self._read(local, keys_only=True))[0]]

    async def values(self, *, local: bool = False) -> list[Any]:
        """Return the values, in the order of `keys`."""
        return [value for _, value in await self.items(local=local)]

    async def items(self, *, local: bool = False) -> list[tuple[Any, Any]]:
        """Return the (key, value) pairs, in the order of `keys`."""
        return (await self._read(local, keys_only=False))[0]

    async def snapshot(self, *, local: bool = False) -> Snapshot:
        """Return a copy of the dict, and its revision."""
        pairs, revision = await self._read(local, keys_only=False)
        return Snapshot(dict(pairs), revision)


class AsyncSet(_Keyed):
    """A replicated set: `node.set(name)`. In its changes, `key` is the member."""

    kind = "set"

    async def add(self, member: Any) -> bool:
        """Add `member` if it is absent. Of several concurrent callers, exactly one gets True."""
        key = self._key(member, is_new=True)
        return (await self._store.txn([_absent(key)], [Put(key, b"")])).succeeded

    async def discard(self, member: Any) -> bool:
        """Remove `member`, and return whether it was present."""
        return await self._store.delete(self._key(member)) > 0

    async def members(self, *, local: bool = False) -> list[Any]:
        """Return the members. Strings come first, in order."""
        return [member for member, _ in (await self._read(local, keys_only=True))[0]]

    async def snapshot(self, *, local: bool = False) -> Snapshot:
        """Return a copy of the set, and its revision."""
        pairs, revision = await self._read(local, keys_only=True)
        return Snapshot({member for member, _ in pairs}, revision)


class AsyncCounter(Recipe):
    """A replicated signed 64-bit integer that starts at 0: `node.counter(name)`."""

    kind = "counter"

    async def get(self, *, local: bool = False) -> int:
        """Return the value. With `local`, it may be stale."""
        item = await self._store.get(self.prefix, local=local)
        return int(item.value) if item else 0

    async def add(self, amount: int = 1) -> int:
        """Add `amount`, and return the new value. The replicas add, so callers never conflict."""
        whole("amount", amount, INT_MIN, INT_MAX)
        total: int = (await self._node.connection.propose(Add(self.prefix, amount)))[1]
        return total

    async def set(self, value: int) -> None:
        """Replace the value."""
        await self._store.put(self.prefix, _decimal("value", value))

    async def cas(self, expected: int, value: int) -> bool:
        """Replace the value if it equals `expected`, and return whether it did."""
        same = Compare(self.prefix, "value", "==", _decimal("expected", expected))
        put = Put(self.prefix, _decimal("value", value))
        if_new = [Txn((_absent(self.prefix),), (put,))] if expected == 0 else []
        result = await self._store.txn([same], [put], if_new)
        return result.succeeded or any(nested.succeeded for nested in result.results)

    def watch(self, *, since: int | None = None) -> AsyncWatch[Change]:
        """Return an iterator over the changes after revision `since`; by default from now on."""
        return self._store.watch_as(self._change, self.prefix, since=since)

    def _change(self, event: Event) -> Change:
        value = int(event.item.value) if event.item else 0
        return Change(self.name, value, event.revision, False)


def _absent(key: bytes) -> Compare:
    return Compare(key, "version", "==", 0)


def _decimal(name: str, number: int) -> bytes:
    whole(name, number, INT_MIN, INT_MAX)
    return b"%d" % number
