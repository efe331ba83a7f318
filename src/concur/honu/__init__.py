"""Honu: an embedded, versioned, replicated key-value store. docs/guides/honu.md is the guide.

`open` returns a `Database`, and `open_async` its counterpart for asyncio.
"""

import importlib
from typing import TYPE_CHECKING, Any

from concur.honu.database import Database, Status, open
from concur.honu.engines import Engine
from concur.honu.errors import Closed, Locked, PeerTimeout, StorageError, TicketTimeout
from concur.honu.namespace import Namespace
from concur.honu.peers import Peer
from concur.honu.watch import Change, Watch
from concur.parts.engine import Table
from concur.protocols.honu.records import (
    Conflicts,
    FeedTruncated,
    Retention,
    Revision,
    Ticket,
    Unmerged,
    Version,
    VersionUnavailable,
)
from concur.protocols.honu.removals import Removed

if TYPE_CHECKING:
    from concur.honu.aio import AsyncDatabase, AsyncNamespace, AsyncWatch, open_async
    from concur.honu.engines.check import check_engine

_LAZY = {
    "AsyncDatabase": "concur.honu.aio",
    "AsyncNamespace": "concur.honu.aio",
    "AsyncWatch": "concur.honu.aio",
    "check_engine": "concur.honu.engines.check",
    "open_async": "concur.honu.aio",
}

__all__ = [
    "AsyncDatabase",
    "AsyncNamespace",
    "AsyncWatch",
    "Change",
    "Closed",
    "Conflicts",
    "Database",
    "Engine",
    "FeedTruncated",
    "Locked",
    "Namespace",
    "Peer",
    "PeerTimeout",
    "Removed",
    "Retention",
    "Revision",
    "Status",
    "StorageError",
    "Table",
    "Ticket",
    "TicketTimeout",
    "Unmerged",
    "Version",
    "VersionUnavailable",
    "Watch",
    "check_engine",
    "open",
    "open_async",
]


def __getattr__(name: str) -> Any:
    if name not in _LAZY:
        raise AttributeError(f"module 'concur.honu' has no attribute {name!r}")
    return getattr(importlib.import_module(_LAZY[name]), name)
