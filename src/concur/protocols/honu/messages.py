"""The messages of Honu's anti-entropy, and those between its simulated clients and replicas."""

from typing import Literal

import msgspec

from concur.messages import Count, Message
from concur.parts.routing import Enqueue
from concur.protocols.honu.cursors import Mark
from concur.protocols.honu.forks import Tips
from concur.protocols.honu.removals import Removal
from concur.protocols.honu.settings import Settings
from concur.protocols.honu.stability import AUDITS_MAX, Audits, State
from concur.protocols.honu.tickets import Ticket
from concur.protocols.honu.versions import Key, ReplicaId, Revision

RequestId = tuple[Count, Count]
"""The sender's incarnation, and a number that it has not used before in that incarnation."""
Offer = tuple[Key, tuple[Revision, ...]]
"""A key with its current versions, or with none if the sender lacks it."""


class Summary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A store at the wall time `time_ns`. Its feed ends at `head`, with the hash `chain`.

    `invitation` and `vacant` decide whether unknown peers join, and `settled` and `cached` let a
    link abridge `state`; the embedded database uses these four. `marks` has that of the sender's
    cursor into the receiver's feed. Of the receiver's tips, those in `aligned` belong to the
    sender's history, and the audit in `unproven` would settle the rest. The initiator has
    `requested` such audits, which only this pair runs.
    """

    settings: Settings
    state: State
    head: Count = 0
    chain: int = 0
    damaged: bool = False
    invitation: Literal["none", "first", "repeated"] = "none"
    vacant: bool = False
    settled: bytes = b""
    cached: bytes = b""
    aligned: Tips = ()
    marks: tuple[Mark, ...] = ()
    time_ns: int = 0
    unproven: Audits = ()
    requested: Audits = ()

    @property
    def audits(self) -> Audits:
        """The audits of the cluster, and those of this pair."""
        return self.state.audits + self.requested[:AUDITS_MAX]

    @property
    def mark(self) -> Mark:
        """The end of the store's feed."""
        return Mark(self.settings.writer, self.head, self.chain)


class Hello(Message, frozen=True):
    """Begin the exchange `exchange`: the receiver pulls from the sender, and answers."""

    exchange: RequestId
    summary: Summary


class HelloReply(Message, frozen=True):
    """The initiator now pulls too. If the sender is `pulling`, it will report with `Pulled`.

    `unaudited` are the summary's audits for which it has not compared its keys with the initiator.
    """

    exchange: RequestId
    summary: Summary
    pulling: bool
    unaudited: Audits = ()


class Refusal(Message, frozen=True):
    """The sender does not replicate with `replica`. Within a cluster, it adds its `removals`."""

    replica: ReplicaId
    reason: str
    removals: tuple[Removal, ...] = ()


class Pulled(Message, frozen=True):
    """The responder's pull has ended. The initiator computes its reward from this."""

    exchange: RequestId
    versions: Count
    size_bytes: Count


class Locate(Message, frozen=True):
    """Client -> all replicas: answer."""


class Located(Message, frozen=True):
    """The first replica to answer is the nearest."""


class Request(Message, frozen=True):
    """Client -> replica: run the command `body` once the replica satisfies `ticket`."""

    request: RequestId
    body: bytes
    ticket: Ticket


class EnqueueCommand(Enqueue, frozen=True):
    """A `Request` for the replica's backlog (`concur.parts.routing`)."""

    request: Request


class Response(Message, frozen=True):
    """The machine's result and, for a write, its ticket."""

    request: RequestId
    result: bytes
    ticket: Ticket


class Behind(Message, frozen=True):
    """The replica did not run the command, because it could not satisfy the ticket in time."""

    request: RequestId
