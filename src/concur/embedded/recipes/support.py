"""Keys, waiting and background work that several recipes share."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from typing import Any

from concur._internal.loggers import get_logger
from concur.embedded.background import Background
from concur.embedded.errors import Compacted
from concur.embedded.store import Item, as_bytes
from concur.embedded.watch import AsyncWatch
from concur.errors import BadInput
from concur.machines.coordination import Compare, Range, Txn, prefix_end
from concur.machines.coordination.commands import Operation

log = get_logger("concur.recipes")

NAME_LENGTH_MAX = 256

WRITES_MAX = 3000
"""The most records and other writes in one transaction."""

NESTED_WRITES = 64


def segment(what: str, name: str) -> bytes:
    """Return `name` as one part of a key, without slashes. Raises BadInput if it is not a name."""
    if not isinstance(name, str) or not 0 < len(name) <= NAME_LENGTH_MAX:
        raise BadInput(f"{what}: {name!r:.60}, expected 1 to {NAME_LENGTH_MAX} characters")
    return as_bytes(name.replace("%", "%25").replace("/", "%2F"))


def below(key: bytes, **options: Any) -> Range:
    """Return the read of all keys that start with `key` and a slash."""
    return Range(key + b"/", prefix_end(key + b"/"), **options)


def number_of(item: Item) -> int:
    """Return the number at the end of an item's key."""
    return int(item.key.rpartition(b"/")[2])


def absent(key: bytes) -> Compare:
    """Return the condition that `key` does not exist."""
    return Compare(key, "version", "==", 0)


def unchanged(item: Item) -> Compare:
    """Return the condition that `item` has been neither rewritten nor deleted."""
    return Compare(item.key, "mod", "==", item.mod_revision)


def nested(writes: list[Operation]) -> list[Txn]:
    """Group `writes`, since one list of a transaction holds only 128 operations."""
    if len(writes) > WRITES_MAX:
        raise BadInput(f"{len(writes)} writes in one transaction, expected at most {WRITES_MAX}")
    starts = range(0, len(writes), NESTED_WRITES)
    return [Txn(then=tuple(writes[at : at + NESTED_WRITES])) for at in starts]


def check_callable(what: str, function: Any) -> None:
    """Raise BadInput unless `function` can be called."""
    if not callable(function):
        raise BadInput(f"{what}: {function!r:.60}, expected a function")


async def any_change(*watches: AsyncWatch[Any]) -> None:
    """Wait until one of `watches` has an event, or may have missed one."""
    await until_first(*(watch.__anext__() for watch in watches))


async def until_first(*waits: Coroutine[Any, Any, Any]) -> None:
    """Run `waits` until one of them ends. Raises its error, unless that is `Compacted`."""
    tasks = [asyncio.create_task(wait) for wait in waits]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        with suppress(Compacted):
            next(task for task in tasks if task.done()).result()
    finally:
        for task in tasks:
            task.cancel()


@asynccontextmanager
async def in_background(
    background: Background, work: Callable[[], Coroutine[Any, Any, None]]
) -> AsyncIterator[None]:
    """Run `work()` for the duration of a block. If it fails, log that, and raise at the end."""

    async def logged() -> None:
        try:
            await work()
        except Exception:
            log.exception("a recipe's background task failed")
            raise

    task = background.spawn(logged())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
    if not task.cancelled():
        task.result()
