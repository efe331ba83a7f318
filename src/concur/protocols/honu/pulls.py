"""One direction of an exchange: a replica pulls the versions that it lacks from a peer."""

from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar

import msgspec
from msgspec.structs import replace

from concur.effects import Timer
from concur.messages import size
from concur.node import invariant, on, seconds
from concur.parts.engine import EngineNode, transaction
from concur.parts.swim import Swim
from concur.protocols.honu import reconcile
from concur.protocols.honu.messages import (
    Hello,
    HelloReply,
    Offer,
    Pulled,
    RequestId,
    Summary,
)
from concur.protocols.honu.pull_messages import Pull, PullReply
from concur.protocols.honu.reconcile import PROBES_MAX, TreeNode
from concur.protocols.honu.records import Records
from concur.protocols.honu.settings import (
    shared_scope,
)
from concur.protocols.honu.versions import Revision, Vector
from concur.values import Map

if TYPE_CHECKING:
    from concur.protocols.honu import Honu  # noqa: F401

PULLS_MAX = 16
"""Pulls in flight at one replica. It skips its half of any further exchange."""
ATTEMPTS_MAX = 4
"""A pull is abandoned after this many unanswered requests in a row. What it applied stays."""
BYTES_PER_TIMEOUT = 64 << 10
"""After a late reply, a pull waits another `resend_s` for each this many bytes of it."""
PAUSE_NS = 1_000_000
"""The pause between two steps of background work, in which the application can write."""


class Transfer(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A pull in flight, of the exchange `exchange`, which this replica may have `initiated`.

    `pending` is a stack of the nodes that differ; `request` asks about its top. `collectable` is
    what this replica could collect when the pull began.
    """

    peer: Summary
    exchange: RequestId
    initiated: bool
    pending: tuple[TreeNode, ...]
    collectable: Vector
    request: RequestId = (0, 0)
    attempts: int = 0
    versions: int = 0
    size_bytes: int = 0


class Pulling(Swim["Honu"], EngineNode["Honu"]):
    """Both sides of a pull, on the store in `table`. `AntiEntropy` decides when and with whom."""

    last_request: int = 0
    transfers: Map[str, Transfer] = Map()  # by address
    timeout_factors: Map[str, int] = Map()  # on `resend_s`, by address, until a pull ends

    records_class: ClassVar[type[Records]] = Records

    @cached_property
    def records(self) -> Records:
        """The record layer on `table`. It is kept for as long as only this node writes."""
        return self.records_class(self.table)

    def restore(self, snapshot: tuple[Any, ...]) -> None:
        super().restore(snapshot)
        vars(self).pop("records", None)

    def commit(self) -> None:
        super().commit()
        if self.has_engine:  # the application writes between steps
            vars(self).pop("records", None)

    def wall_ns(self) -> int:
        """Return the time for retention. Only a driver's engine keeps a history that needs one."""
        return self._inputs.now() if self.has_engine else 0

    def on_applied(self, offers: tuple[Offer, ...], arrived: list[tuple[bytes, Revision]]) -> None:
        """Hook: a peer's `offers` were merged, or its knowledge. `arrived` were new here."""

    def objection(self, peer: Summary) -> str:
        """Return why this replica must not exchange records with `peer`, or ""."""
        raise NotImplementedError

    def end_half(self, address: str, name: RequestId, size_bytes: int, **half: int) -> None:
        """Hook: one direction of the exchange `name` has ended."""

    def priced_size(self, message: HelloReply | PullReply) -> int:
        return size(message) if self.params.reward == "priced" else 0

    # --- pulling ----------------------------------------------------------------------------------

    def compare_roots(self, address: str, peer: Summary) -> tuple[TreeNode, ...]:
        """Return the nodes to pull from `peer`: none if the trees are equal or none can begin."""
        records, roots = self.records, dict(peer.roots)
        prefixes = shared_scope(records.settings.scope, peer.settings.scope)
        records.trees_ready(prefixes)
        self.summarise()
        if not records.trees_ready(prefixes) or not all(prefix in roots for prefix in prefixes):
            self.observe("tree_not_built")
            return ()
        if address in self.transfers or len(self.transfers) >= PULLS_MAX:
            return ()
        pending = [
            node
            for prefix in prefixes
            for node in reconcile.descend(self.table, (prefix, b""), roots[prefix], peer)
        ]
        if not pending:
            records.learn(peer.settings, peer.state)
            self.on_applied((), [])
        return tuple(pending)

    def begin_pull(
        self, address: str, m: Hello | HelloReply, pending: tuple[TreeNode, ...]
    ) -> None:
        initiated, collectable = isinstance(m, HelloReply), self.records.collectable()
        self.request_more(address, Transfer(m.summary, m.exchange, initiated, pending, collectable))

    def request_more(self, address: str, transfer: Transfer) -> None:
        self.last_request += 1
        request = self.incarnation, self.last_request
        self.send_pull(address, replace(transfer, request=request, attempts=0))

    def send_pull(self, address: str, transfer: Transfer) -> None:
        records = self.records
        transfer = replace(transfer, attempts=transfer.attempts + 1)
        self.transfers = self.transfers.put(address, transfer)
        probes = tuple(
            [reconcile.probe(self.table, node) for node in transfer.pending[:PROBES_MAX]]
        )
        names = records.settings.replica, transfer.peer.settings.replica
        self.send(address, Pull(transfer.request, *names, records.known(), probes))
        wait_s = self.params.resend_s * transfer.attempts * self.timeout_factors.get(address, 1)
        self.set_timer(("pull", address), seconds(wait_s))

    def note_late_reply(self, address: str, reply: PullReply) -> None:
        """Give the next requests time for a reply of this size, since the link may be slow."""
        factor = 1 + size(reply) // BYTES_PER_TIMEOUT
        is_member = any(member.address == address for member in self.roster.values())
        if is_member and factor > self.timeout_factors.get(address, 1):
            self.timeout_factors = self.timeout_factors.put(address, factor)

    @on(Timer("pull"))
    @transaction
    def repeat_pull(self, address: str) -> None:
        transfer = self.transfers[address]
        if transfer.attempts < ATTEMPTS_MAX:
            self.observe("pull_repeated")
            self.send_pull(address, transfer)
        else:
            self.observe("pull_abandoned")
            self.transfers = self.transfers.remove(address)

    @on(Pull)
    @transaction
    def handle_pull(self, source: str, m: Pull) -> None:
        records = self.records
        # After a wipe this address has another store, of which the puller has no summary.
        known = m.source == records.settings.replica and m.puller in dict(records.state.members)
        if known and reconcile.is_valid(m.probes, dict(records.cursors.trees)):
            self.send(source, reconcile.answer(records, m, self.params.chunk_bytes_max))
        else:
            self.observe("pull_ignored")

    @on(PullReply)
    @transaction
    def handle_pull_reply(self, source: str, m: PullReply) -> None:
        records, transfer = self.records, self.transfers.get(source)
        if transfer is None or m.request != transfer.request:
            self.note_late_reply(source, m)
            return
        peer = transfer.peer
        shared = shared_scope(records.settings.scope, peer.settings.scope)
        if self.objection(peer) or not reconcile.fits(m, transfer.pending, shared):
            return  # the peer was removed meanwhile, or is faulty; the pull will be abandoned
        self.summarise()  # so that a long pull cannot overrun the feed
        conflicts = records.state.conflicts
        arrived = records.apply(m.offers, peer.state.known, self.wall_ns())
        if records.state.conflicts > conflicts:
            self.observe("conflict")
        deeper = [
            child
            for node, theirs in zip(transfer.pending, m.children, strict=False)
            if theirs is not None
            for child in reconcile.descend(self.table, node, theirs, peer)
        ]
        transfer = replace(
            transfer,
            pending=(*deeper, *transfer.pending[len(m.children) :]),
            versions=transfer.versions + len(arrived),
            size_bytes=transfer.size_bytes + self.priced_size(m),
        )
        if transfer.pending:
            self.request_more(source, transfer)
        else:
            self.end_pull(source, transfer)
        self.on_applied(m.offers, arrived)

    def end_pull(self, address: str, transfer: Transfer) -> None:
        # Every node was either equal or fetched, so this store has seen all that the peer had.
        self.records.learn(transfer.peer.settings, transfer.peer.state)
        self.transfers = self.transfers.remove(address)
        self.timeout_factors = self.timeout_factors.discard(address)
        self.cancel_timer(("pull", address))
        if transfer.initiated:
            self.end_half(address, transfer.exchange, transfer.size_bytes, pulled=transfer.versions)
        else:
            self.send(address, Pulled(transfer.exchange, transfer.versions, transfer.size_bytes))

    # --- hash trees -------------------------------------------------------------------------------

    @on(Timer("summarise"))
    @transaction
    def summarise_more(self) -> None:
        self.summarise()

    def summarise(self) -> None:
        if self.records.summarise():
            self.set_timer("summarise", PAUSE_NS)

    @invariant
    def pulls_stay_under_their_limit(self) -> bool:
        return len(self.transfers) <= PULLS_MAX
