"""The messages of a pull."""

import msgspec

from concur.messages import Message
from concur.protocols.honu.messages import Digests, Offer, RequestId
from concur.protocols.honu.versions import Dot, Key, ReplicaId, Vector


class Probe(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A node of a tree that differs. `held` has the puller's keys under it, if they are few."""

    prefix: Key
    path: bytes
    held: tuple[tuple[Key, tuple[Dot, ...]], ...] | None


class Pull(Message, frozen=True):
    """`puller`, which has seen `known`, asks `source` about some nodes."""

    request: RequestId
    puller: ReplicaId
    source: ReplicaId
    known: Vector
    probes: tuple[Probe, ...]


class PullReply(Message, frozen=True):
    """For each of the first probes its children's digests, or None if `offers` settles it."""

    request: RequestId
    children: tuple[Digests | None, ...]
    offers: tuple[Offer, ...]
