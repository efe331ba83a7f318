"""The messages of a pull."""

from typing import Annotated

import msgspec

from concur.messages import COUNT_MAX, Count, Message
from concur.protocols.honu.batches import Batch
from concur.protocols.honu.grants import Grant
from concur.protocols.honu.messages import Digests, Offer, RequestId
from concur.protocols.honu.versions import Dot, Key, ReplicaId, Vector

Checksum = Annotated[str, msgspec.Meta(max_length=32)]
Contents = tuple[tuple[Offer, ...], tuple[Batch, ...]]
"""The offers of one reply, and the atomic batches to which they belong."""


class Probe(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A node of a tree that differs. `held` has the puller's keys under it, if they are few."""

    prefix: Key
    path: bytes
    held: tuple[tuple[Key, tuple[Dot, ...]], ...] | None


class Parcel(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Names encoded offers that are too large for a reply, and that the puller fetches."""

    checksum: Checksum
    size_bytes: Annotated[int, msgspec.Meta(ge=1, le=COUNT_MAX)]
    compressed: bool


class LinkEstimate(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a puller has measured: the least round trip, and bytes per second if they queue."""

    rtt_ns_min: Count = 0
    congested_rate: Count = 0


class Pull(Message, frozen=True):
    """`puller`, which has seen `known`, asks `source` about some nodes, or about none.

    Long `probes` travel compressed in `packed` instead. Offers of more than `inline_bytes_max`
    become a parcel. `settled` lets a link abridge `known`. It and `grants` are as in `Summary`.
    """

    request: RequestId
    puller: ReplicaId
    source: ReplicaId
    known: Vector
    probes: tuple[Probe, ...]
    packed: bytes = b""
    inline_bytes_max: Count = 0
    path: LinkEstimate = LinkEstimate()
    settled: bytes = b""
    grants: tuple[Grant, ...] = ()


class PullReply(Message, frozen=True):
    """For each of the first probes its children's digests, or None if the offers settle it.

    `grants` are those that the source accepts from `puller`. The last covers its offers.
    """

    request: RequestId
    children: tuple[Digests | None, ...]
    offers: tuple[Offer, ...]
    parcel: Parcel | None = None
    batches: tuple[Batch, ...] = ()
    puller: ReplicaId = ""
    grants: tuple[Grant, ...] = ()


class Fetch(Message, frozen=True):
    """Puller -> source: send `blocks` blocks of a parcel, from `first`."""

    request: RequestId
    checksum: Checksum
    first: Count
    blocks: Count
    path: LinkEstimate


class Piece(Message, frozen=True):
    """The blocks that a `Fetch` asked for, or none if the source no longer has the parcel."""

    request: RequestId
    checksum: Checksum
    first: Count
    data: bytes
