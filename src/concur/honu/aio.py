"""The asyncio API.

Engine calls run in the loop's default executor. Waiting, for a ticket or a change, happens on the
loop, so it takes no thread and can be cancelled. A cancelled write may still be applied.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any, Self

from concur.errors import between
from concur.honu.access import Access
from concur.honu.database import PEER_TIMEOUT_S, Database, Status, _PeerWait, open
from concur.honu.errors import Closed
from concur.honu.namespace import TICKET_TIMEOUT_S, C, Namespace, VersionId, ticket_timeout
from concur.honu.watch import TIMEOUT_S_MAX, Change, Watch
from concur.protocols.honu.losses import LostWrite
from concur.protocols.honu.records import Revision, Ticket, Version, qualify


async def _wait(store: Access, attempt: Callable[[], bool], timeout_s: float | None) -> bool:
    """Call `attempt` now and after each write, until it returns True or the time is up."""
    loop, changed = asyncio.get_running_loop(), asyncio.Event()
    deadline = None if timeout_s is None else loop.time() + timeout_s

    def wake() -> None:
        with contextlib.suppress(RuntimeError):  # a closed loop must not fail the writer
            loop.call_soon_threadsafe(changed.set)

    store.listeners.add(wake)
    try:
        while not await asyncio.to_thread(attempt):
            if deadline is not None and loop.time() >= deadline:
                return False
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await changed.wait()
            changed.clear()
        return True
    finally:
        store.listeners.discard(wake)


class AsyncWatch:
    """A `Watch` for `async for`. Cancelling a wait loses no change."""

    def __init__(self, watch: Watch) -> None:
        self._watch = watch

    @property
    def position(self) -> int:
        """See `Watch`."""
        return self._watch.position

    async def poll(self, timeout_s: float | None = 0) -> Change | None:
        """See `Watch.poll`."""
        if timeout_s is not None:
            between("timeout_s", timeout_s, 0, TIMEOUT_S_MAX)
        watch = self._watch
        return watch._take() if await _wait(watch._store, watch._fill, timeout_s) else None

    def close(self) -> None:
        """See `Watch.close`."""
        self._watch.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        try:
            await _wait(self._watch._store, self._watch._fill, None)
        except Closed:
            raise StopAsyncIteration from None
        return self._watch._take()


class AsyncNamespace:
    """A `Namespace` whose methods are coroutines. Update and merge functions run in a thread."""

    def __init__(self, namespace: Namespace) -> None:
        self._keys = namespace

    async def get(
        self, key: str, *, ticket: Ticket | None = None, timeout_s: float = TICKET_TIMEOUT_S
    ) -> bytes | None:
        """See `Namespace.get`."""
        await self._await(ticket, qualify(key, self._keys._name), timeout_s)
        return await asyncio.to_thread(self._keys.get, key)

    async def iter(
        self, prefix: str = "", *, ticket: Ticket | None = None, timeout_s: float = TICKET_TIMEOUT_S
    ) -> AsyncIterator[tuple[str, bytes]]:
        """See `Namespace.iter`. Use it with `async for`."""
        name = qualify(prefix, self._keys._name)
        pages = self._keys._pages(name)
        await self._await(ticket, name, timeout_s, is_prefix=True)
        while (page := await asyncio.to_thread(lambda: next(pages, None))) is not None:
            for pair in page:
                yield pair

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        seen: Sequence[Version] | None = None,
        ticket: Ticket | None = None,
        timeout_s: float = TICKET_TIMEOUT_S,
    ) -> Ticket:
        """See `Namespace.put`."""
        await self._await(ticket, [qualify(key, self._keys._name)], timeout_s)
        return await asyncio.to_thread(self._keys.put, key, value, seen=seen)

    async def delete(
        self,
        key: str,
        *,
        seen: Sequence[Version] | None = None,
        ticket: Ticket | None = None,
        timeout_s: float = TICKET_TIMEOUT_S,
    ) -> Ticket:
        """See `Namespace.delete`."""
        await self._await(ticket, [qualify(key, self._keys._name)], timeout_s)
        return await asyncio.to_thread(self._keys.delete, key, seen=seen)

    async def batch(
        self,
        writes: Mapping[Any, bytes | None],
        *,
        atomic: bool = False,
        ticket: Ticket | None = None,
        timeout_s: float = TICKET_TIMEOUT_S,
    ) -> Ticket:
        """See `Namespace.batch`."""
        if ticket is not None:
            await self._await(ticket, self._keys._names(writes), timeout_s)
        return await asyncio.to_thread(self._keys.batch, writes, atomic=atomic)

    async def update(
        self,
        key: str,
        function: Callable[[bytes | None], bytes | None],
        *,
        ticket: Ticket | None = None,
        timeout_s: float = TICKET_TIMEOUT_S,
    ) -> Ticket:
        """See `Namespace.update`."""
        await self._await(ticket, [qualify(key, self._keys._name)], timeout_s)
        return await asyncio.to_thread(self._keys.update, key, function)

    async def get_crdt(
        self,
        key: str,
        empty: C,
        *,
        ticket: Ticket | None = None,
        timeout_s: float = TICKET_TIMEOUT_S,
    ) -> C:
        """See `Namespace.get_crdt`."""
        await self._await(ticket, qualify(key, self._keys._name), timeout_s)
        return await asyncio.to_thread(self._keys.get_crdt, key, empty)

    async def update_crdt(
        self,
        key: str,
        empty: C,
        function: Callable[[C, str], C],
        *,
        ticket: Ticket | None = None,
        timeout_s: float = TICKET_TIMEOUT_S,
    ) -> Ticket:
        """See `Namespace.update_crdt`."""
        await self._await(ticket, [qualify(key, self._keys._name)], timeout_s)
        return await asyncio.to_thread(self._keys.update_crdt, key, empty, function)

    async def history(self, key: str, limit: int | None = None) -> list[Revision]:
        """See `Namespace.history`."""
        return await asyncio.to_thread(self._keys.history, key, limit)

    async def siblings(self, key: str) -> list[Revision]:
        """See `Namespace.siblings`."""
        return await asyncio.to_thread(self._keys.siblings, key)

    async def lost_writes(self, prefix: str = "") -> list[LostWrite]:
        """See `Namespace.lost_writes`."""
        return await asyncio.to_thread(self._keys.lost_writes, prefix)

    async def get_at(self, key: str, version: VersionId) -> bytes | None:
        """See `Namespace.get_at`."""
        return await asyncio.to_thread(self._keys.get_at, key, version)

    async def mark(self, key: str, version: VersionId) -> None:
        """See `Namespace.mark`."""
        await asyncio.to_thread(self._keys.mark, key, version)

    async def watch(self, prefix: str = "", *, after: int | None = None) -> AsyncWatch:
        """See `Namespace.watch`."""
        return AsyncWatch(await asyncio.to_thread(self._keys.watch, prefix, after=after))

    async def _await(
        self,
        ticket: Ticket | None,
        name: bytes | list[bytes],
        timeout_s: float,
        is_prefix: bool = False,
    ) -> None:
        if ticket is not None:
            satisfied = self._keys._ticket_test(ticket, name, timeout_s, is_prefix)
            if not await _wait(self._keys._store, satisfied, timeout_s):
                raise ticket_timeout(timeout_s)


class AsyncDatabase(AsyncNamespace):
    """A `Database` whose methods are coroutines. `open_async` creates it, and has an example.

    Parameters
    ----------
    sync : Database
        The database to wrap. Threads may go on using it, through the attribute of the same name.
    """

    def __init__(self, sync: Database) -> None:
        super().__init__(sync)
        self.sync = sync

    @property
    def replica(self) -> str:
        """See `Database.replica`."""
        return self.sync.replica

    @property
    def address(self) -> str:
        """See `Database.address`."""
        return self.sync.address

    def namespace(self, name: str) -> AsyncNamespace:
        """See `Database.namespace`."""
        return AsyncNamespace(self.sync.namespace(name))

    async def status(self) -> Status:
        """See `Database.status`."""
        return await asyncio.to_thread(self.sync.status)

    async def wait_for_peers(self, *addresses: str, timeout_s: float = PEER_TIMEOUT_S) -> None:
        """See `Database.wait_for_peers`."""
        waiting = _PeerWait(self.sync._site, addresses, timeout_s)
        if not await _wait(self.sync._store, waiting.done, timeout_s):
            raise waiting.timeout()

    async def remove_member(self, replica: str) -> None:
        """See `Database.remove_member`."""
        await asyncio.to_thread(self.sync.remove_member, replica)

    async def accept_peer(self, address: str) -> None:
        """See `Database.accept_peer`."""
        await asyncio.to_thread(self.sync.accept_peer, address)

    async def rejoin(self) -> None:
        """See `Database.rejoin`."""
        await asyncio.to_thread(self.sync.rejoin)

    async def maintain(self) -> None:
        """See `Database.maintain`."""
        await asyncio.to_thread(self.sync.maintain)

    async def backup(self, path: str | os.PathLike[str]) -> None:
        """See `Database.backup`. The backup goes on even if this call is cancelled."""
        await asyncio.to_thread(self.sync.backup, path)

    async def close(self) -> None:
        """See `Database.close`. The database closes even if this call is cancelled."""
        await asyncio.shield(asyncio.get_running_loop().run_in_executor(None, self.sync.close))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()


async def open_async(path: str | os.PathLike[str], **options: Any) -> AsyncDatabase:
    """Open a database for use with asyncio.

    Parameters
    ----------
    path, **options
        As for `open`.

    Examples
    --------
    >>> import tempfile
    >>> async def main(path):
    ...     async with await open_async(path) as db:
    ...         await db.put("users/ann", b"admin")
    ...         return [pair async for pair in db.iter("users/")]
    >>> with tempfile.TemporaryDirectory() as path:
    ...     asyncio.run(main(path))
    [('users/ann', b'admin')]
    """
    loop = asyncio.get_running_loop()
    opening = loop.run_in_executor(None, lambda: open(path, **options))
    try:
        return AsyncDatabase(await asyncio.shield(opening))
    except asyncio.CancelledError:  # the thread goes on, and would leave the directory locked
        with contextlib.suppress(Exception):
            await AsyncDatabase(await opening).close()
        raise
