"""The public names of `concur.honu`, which `concur._internal.exports` loads on first use."""

from concur.honu.aio import (
    AsyncDatabase as AsyncDatabase, AsyncNamespace as AsyncNamespace, AsyncWatch as AsyncWatch,
    open_async as open_async,
)  # fmt: skip
from concur.honu.database import Database as Database, Status as Status, open as open
from concur.honu.engines import Engine as Engine
from concur.honu.engines.base import Snapshot as Snapshot
from concur.honu.engines.check import check_engine as check_engine
from concur.honu.errors import (
    Closed as Closed, Locked as Locked, PeerTimeout as PeerTimeout, StorageError as StorageError,
    TicketTimeout as TicketTimeout,
)  # fmt: skip
from concur.honu.namespace import Namespace as Namespace
from concur.honu.peers import Peer as Peer
from concur.honu.watch import Change as Change, Watch as Watch
from concur.parts.engine import Table as Table
from concur.protocols.honu.losses import LostWrite as LostWrite
from concur.protocols.honu.records import (
    Conflicts as Conflicts, FeedTruncated as FeedTruncated, Retention as Retention,
    Revision as Revision, Ticket as Ticket, Unmerged as Unmerged, Version as Version,
    VersionUnavailable as VersionUnavailable,
)  # fmt: skip
from concur.protocols.honu.removals import Removed as Removed
