"""The messages of a pull."""

from typing import Annotated, Literal, Self

import msgspec

from concur.messages import COUNT_MAX, Count, Message
from concur.protocols.honu.batches import Batch
from concur.protocols.honu.cursors import Mark
from concur.protocols.honu.deltas import Edits
from concur.protocols.honu.messages import Offer, RequestId
from concur.protocols.honu.settings import Conflicts
from concur.protocols.honu.versions import KEY_BYTES_MAX, Dot, Key, ReplicaId, Vector

Checksum = Annotated[str, msgspec.Meta(max_length=32)]
Contents = tuple[tuple[Offer, ...], tuple[Batch, ...], Edits]
"""The offers of one reply, their atomic batches, and the edits that stand for their values."""
Bound = Annotated[bytes, msgspec.Meta(max_length=2 * KEY_BYTES_MAX)]
Kind = Literal["feed", "coarse", "fine", "keys", "repair"]


class Span(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A part of a pull: some changes of the source's "feed", or a range of keys.

    The puller compares a range by "coarse" or "fine" digests, or by listing its "keys". For a
    "repair" it wants all of them, even those that it has seen.
    """

    kind: Kind
    start: Bound
    stop: Bound

    @classmethod
    def of_feed(cls, after: int, upto: int) -> Self:
        """Return the span of the changes between two positions."""
        return cls("feed", after.to_bytes(8), upto.to_bytes(8))

    @classmethod
    def of_key(cls, key: bytes) -> Self:
        """Return the span of one key."""
        return cls("keys", key, key + b"\0")

    @property
    def positions(self) -> tuple[int, int]:
        """The arguments of `of_feed`."""
        return int.from_bytes(self.start), int.from_bytes(self.stop)


class Probe(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A question about `span`, with the puller's keys in it, or each slice's end and digest."""

    span: Span | None = None
    held: tuple[tuple[Key, tuple[Dot, ...]], ...] = ()
    digests: tuple[tuple[Bound, bytes], ...] = ()


class Parcel(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Names encoded offers that are too large for a reply, and that the puller fetches."""

    checksum: Checksum
    size_bytes: Annotated[int, msgspec.Meta(ge=1, le=COUNT_MAX)]
    compressed: bool
    has_large_batch: bool = False


class LinkEstimate(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a puller has measured: the least round trip, and bytes per second if they queue."""

    rtt_ns_min: Count = 0
    congested_rate: Count = 0


class Pull(Message, frozen=True):
    """`puller`, which has seen `known`, asks the store whose summary had the mark `source`.

    A long `probe` travels compressed in `packed` instead. Offers of more than `inline_bytes_max`
    become a parcel. `mark` is that of the puller's cursor, `conflicts` are its policies, and it has
    just received the large `batches`. `settled` lets a link abridge `known`, as in `Summary`.
    """

    request: RequestId
    puller: ReplicaId
    source: Mark
    known: Vector
    probe: Probe
    packed: bytes = b""
    inline_bytes_max: Count = 0
    path: LinkEstimate = LinkEstimate()
    mark: Mark | None = None
    conflicts: tuple[tuple[Key, Conflicts], ...] = ()
    batches: tuple[bytes, ...] = ()
    settled: bytes = b""


class PullReply(Message, frozen=True):
    """The offers settle the span, except for the `rest` and for keys like `missed`.

    `marks` are those that the source accepts from `puller`; the last covers the offers. With
    `restart`, the cursor is of no use: the feed was cleaned, or has forked.
    """

    request: RequestId
    puller: ReplicaId
    marks: tuple[Mark, ...] = ()
    rest: tuple[Span, ...] = ()
    offers: tuple[Offer, ...] = ()
    batches: tuple[Batch, ...] = ()
    parcel: Parcel | None = None
    missed: Bound | None = None
    restart: bool = False
    edits: Edits = ()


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
