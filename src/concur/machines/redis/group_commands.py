"""The commands of the Redis machine for consumer groups, which need feature level 4.

Ids are text, as in Redis. `now_ms` is the submitter's Unix time in milliseconds, so these commands
need no `Tick`. A result that describes something alternates names (str) and values.
"""

from typing import Annotated, Literal

import msgspec

from concur.features import QUOTAS
from concur.machines.redis.commands import NOW_MAX, Command, Key, Number
from concur.machines.redis.queue_commands import Count

NAME_LENGTH_MAX = 1 << 10
"""Maximum bytes in the name of a group or consumer, which each pending entry repeats."""

Name = Annotated[bytes, msgspec.Meta(max_length=NAME_LENGTH_MAX)]
Now = Annotated[int, msgspec.Meta(ge=0, le=NOW_MAX)]


class Level4(Command, frozen=True):
    feature_level = QUOTAS


class _OfGroup(Level4, frozen=True):
    key: Key
    group: Name


class GroupSetId(_OfGroup, frozen=True):
    """XGROUP SETID: deliver the entries after `id` next, of which `read` precede. Returns None."""

    id: Key = b"$"
    read: Count | None = None


class GroupCreate(GroupSetId, frozen=True):
    """XGROUP CREATE: like `GroupSetId`, for a new group and, with `make_stream`, a new stream."""

    make_stream: bool = False


class GroupDestroy(_OfGroup, frozen=True):
    """XGROUP DESTROY: remove the group, and return whether it existed."""


class ConsumerCreate(_OfGroup, frozen=True):
    """XGROUP CREATECONSUMER: add `consumer`, and return whether it is new."""

    consumer: Name
    now_ms: Now


class ConsumerDelete(_OfGroup, frozen=True):
    """XGROUP DELCONSUMER: remove `consumer` and its pending entries, and return their number."""

    consumer: Name


class GroupRead(Level4, frozen=True):
    """XREADGROUP: return (key, entries) pairs, or None if there is nothing to deliver.

    The id `b">"` in `after` delivers new entries, which become pending unless `no_ack` is set. Any
    other id delivers the consumer's pending entries again; a deleted one has the fields None.
    """

    keys: tuple[Key, ...]
    after: tuple[Key, ...]
    group: Name
    consumer: Name
    now_ms: Now
    count: Count = 0
    no_ack: bool = False


class GroupReady(Level4, frozen=True):
    """Return whether a `GroupRead` of new entries would find one, or fail. It saves a write."""

    keys: tuple[Key, ...]
    group: Name


class GroupAck(_OfGroup, frozen=True):
    """XACK: remove the ids `items` from the pending entries, and return how many were there."""

    items: tuple[Key, ...]


class _Claim(_OfGroup, frozen=True):
    consumer: Name
    now_ms: Now
    idle_ms_min: Number
    only_ids: bool


class GroupClaim(_Claim, frozen=True):
    """XCLAIM: give the idle pending entries among `items` to `consumer`, and return them.

    The other fields are the options TIME, RETRYCOUNT (unless negative), FORCE and LASTID.
    """

    items: tuple[Key, ...]
    delivered_ms: Number = -1
    deliveries: Number = -1
    force: bool = False
    last: Key = b"0"


class GroupAutoClaim(_Claim, frozen=True):
    """XAUTOCLAIM: claim up to `count` entries from `low` on; return (next id, claimed, deleted)."""

    low: Key = b"-"
    count: Count = 100


class PendingSummary(_OfGroup, frozen=True):
    """XPENDING: return (count, lowest id, highest id, counts by consumer), or None if empty."""


class PendingRange(_OfGroup, frozen=True):
    """XPENDING with a range: return (id, consumer, idle ms, deliveries) for `count` entries."""

    now_ms: Now
    idle_ms_min: Number
    low: Key
    high: Key
    count: Count
    consumer: Name | None = None


class ConsumerInfo(_OfGroup, frozen=True):
    """XINFO CONSUMERS: describe each consumer."""

    now_ms: Now


class StreamInfo(Level4, frozen=True):
    """XINFO STREAM or GROUPS. `count` limits each list of a full description, unless it is 0."""

    key: Key
    part: Literal["stream", "full", "groups"]
    count: Count = 10


class StreamSetId(Level4, frozen=True):
    """XSETID: set the last id, the count of entries `added` and the highest `deleted` id."""

    key: Key
    id: Key
    added: Count | None = None
    deleted: Key = b"0"


READS = (GroupReady, PendingSummary, PendingRange, ConsumerInfo, StreamInfo)
GROWING = (GroupCreate, ConsumerCreate)
WRITES = (
    *GROWING, GroupSetId, GroupDestroy, ConsumerDelete, GroupRead, GroupAck, GroupClaim,
    GroupAutoClaim, StreamSetId,
)  # fmt: skip
