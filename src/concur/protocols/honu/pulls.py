"""One direction of an exchange: a replica pulls the versions that it lacks from a peer.

The puller keeps several requests in flight, as many as its `Window` allows. A `Pull` asks about
nodes of the trees, and a `Fetch` for a piece of a large answer. Silence never makes it repeat one,
since the answer may be crossing a slow link. It sends an empty `Pull` instead, and when that is
answered, it takes the requests that were sent before it for lost.
"""

import msgspec
from msgspec.structs import replace

from concur.effects import Timer
from concur.errors import BadInput
from concur.messages import encode, size
from concur.node import invariant, on, seconds
from concur.parts.engine import transaction
from concur.protocols.honu import parcels, reconcile
from concur.protocols.honu.batches import Batch, name_of
from concur.protocols.honu.messages import Hello, HelloReply, Offer, Pulled, RequestId, Summary
from concur.protocols.honu.parcels import BLOCK_BYTES, Partial
from concur.protocols.honu.pull_messages import Fetch, LinkEstimate, Parcel, Piece, Pull, PullReply
from concur.protocols.honu.reconcile import PROBES_MAX, TreeNode
from concur.protocols.honu.settings import shared_scope
from concur.protocols.honu.source import CONGESTED_S, Source
from concur.protocols.honu.versions import Revision, Vector, covers, member_of
from concur.protocols.honu.window import Window
from concur.values import Map

PULLS_MAX = 16
"""Pulls in flight at one replica. It skips its half of any further exchange."""
ATTEMPTS_MAX = 4
"""A pull is abandoned after this many timeouts without progress. What has arrived stays."""
REQUESTS_MAX = 64
"""A pull sends no further `Pull` while it has this many in flight."""
LOOKAHEAD = 3
"""A pull asks about more nodes while it expects less than this many windows of data."""
LAG_MAX = 256
"""A peer that lacks more writes than this gets time to pull them before it is pulled from."""
DEFERRED_S = 30.0
"""That time, on a congested link."""
PARTIAL_S = 3600.0
"""A replica keeps an incomplete parcel for this long after its last piece, if it has the room."""
PAUSE_NS = 1_000_000
"""The pause between two steps of background work, in which the application can write."""
PARTIAL_BATCH = (
    "it holds only a part of an atomic batch, which this site must get from one that holds all of "
    "it; if none does, remove the batch's author, replica {}"
)


class Flight(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An unanswered request: a `Pull` about `nodes`, or a `Fetch` of `blocks` from `first`."""

    request: RequestId
    sent_ns: int
    delivered_bytes: int
    nodes: tuple[TreeNode, ...] = ()
    probe_bytes: int = 0
    checksum: str = ""
    first: int = 0
    blocks: int = 0


class Transfer(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A pull in flight, of the exchange `exchange`, which this replica may have `initiated`.

    A node that differs is on the stack `pending`, in one of `flights`, or settled by a parcel that
    is `awaited`. `collectable` is what this replica could collect when the pull began. The next
    `Pull` asks about `batch` nodes, and is expected to cost `reply_bytes`. A pull that is not
    `complete` has missed a parcel, and ends without vouching for the peer's writes. Neither does
    one that has `skipped` a part of an atomic batch.
    """

    peer: Summary
    exchange: RequestId
    initiated: bool
    pending: tuple[TreeNode, ...]
    collectable: Vector
    flights: tuple[Flight, ...] = ()
    awaited: tuple[Parcel, ...] = ()
    window: Window = Window()
    batch: int = 16
    reply_bytes: int = 16 << 10
    complete: bool = True
    attempts: int = 0
    versions: int = 0
    size_bytes: int = 0
    skipped: bool = False


class Pulling(Source):
    """The puller's side of a pull. `AntiEntropy` decides when and with whom."""

    last_request: int = 0
    transfers: Map[str, Transfer] = Map()  # by address
    partials: Map[str, Partial] = Map()  # by checksum; they outlive pulls
    deferred_ns: Map[str, int] = Map()  # by address: since when
    blocked: Map[str, str] = Map()  # by address: why pulls from there skip a part of a batch

    def on_applied(self, offers: tuple[Offer, ...], arrived: list[tuple[bytes, Revision]]) -> None:
        """Hook: a peer's `offers` were merged, or its knowledge. `arrived` were new here."""

    def objection(self, peer: Summary) -> str:
        """Return why this replica must not exchange records with `peer`, or ""."""
        raise NotImplementedError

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
            for node in reconcile.descend(records, (prefix, b""), roots[prefix], peer)
        ]
        if not pending:
            self.deferred_ns = self.deferred_ns.discard(address)
            self.blocked = self.blocked.discard(address)
            records.learn(peer.settings, peer.state)
            self.on_applied((), [])
        return () if pending and self.defers(address, peer) else tuple(pending)

    def defers(self, address: str, peer: Summary) -> bool:
        """Return whether to let a peer that is far behind catch up before pulling from it.

        Comparing the trees now would take the link from its own pull. The comparison is put off
        only for a while, since the peer may hold versions that this replica lacks.
        """
        ours, theirs = dict(self.records.known()), dict(peer.state.known)
        lag = sum([max(0, seq - theirs.get(name, 0)) for name, seq in ours.items()])
        congested, now_ns = address in self.congested, self.link_clock()
        if lag <= LAG_MAX or peer.settings.scope != self.records.settings.scope or not now_ns:
            return False
        if not congested and not all(covers(ours, dot) for dot in peer.state.known):
            return False
        since_ns = self.deferred_ns.get(address, now_ns)
        defers = now_ns - since_ns < seconds(DEFERRED_S if congested else CONGESTED_S)
        self.deferred_ns = self.deferred_ns.put(address, since_ns if defers else now_ns)
        self.set_timer(("deferred", address), seconds(DEFERRED_S))
        return defers

    @on(Timer("deferred"))
    def end_deferral(self, address: str) -> None:
        self.deferred_ns = self.deferred_ns.discard(address)

    def begin_pull(
        self, address: str, m: Hello | HelloReply, pending: tuple[TreeNode, ...]
    ) -> None:
        initiated, collectable = isinstance(m, HelloReply), self.records.collectable()
        self.advance(address, Transfer(m.summary, m.exchange, initiated, pending, collectable))

    def advance(self, address: str, transfer: Transfer) -> None:
        """Store `transfer`, and send the requests that it has room for, or end it."""
        self.transfers = self.transfers.put(address, transfer)
        pending = transfer.pending and transfer.complete
        if not (pending or transfer.awaited or any(flight.nodes for flight in transfer.flights)):
            if transfer.complete:
                self.end_pull(address, transfer)
            else:
                self.abandon_pull(address)
            return
        self.fetch_pieces(address)
        transfer, expected = self.transfers[address], 0
        for parcel in transfer.awaited:
            partial = self.partials.get(parcel.checksum)
            expected += partial.arrived.count(0) * BLOCK_BYTES if partial else parcel.size_bytes
        room = LOOKAHEAD * transfer.window.size_bytes - expected
        wanted = min(REQUESTS_MAX, -(-room // transfer.reply_bytes))
        for _ in range(sum([bool(flight.nodes) for flight in transfer.flights]), wanted):
            transfer = self.transfers[address]
            asking = sum([flight.probe_bytes for flight in transfer.flights])
            if transfer.complete and transfer.pending and asking < transfer.window.size_bytes // 2:
                self.send_pull(address, transfer.batch)
        self.await_progress(address)

    def record_request(self, address: str, flight: Flight) -> None:
        transfer = self.transfers[address]
        pending, flights = transfer.pending[len(flight.nodes) :], (*transfer.flights, flight)
        transfer = replace(transfer, pending=pending, flights=flights)
        self.transfers = self.transfers.put(address, transfer)

    def new_flight(self, window: Window) -> Flight:
        self.last_request += 1
        return Flight(
            (self.incarnation, self.last_request), self.link_clock(), window.delivered_bytes
        )

    def send_pull(self, address: str, nodes_max: int) -> None:
        records, transfer = self.records, self.transfers[address]
        window, flight = transfer.window, self.new_flight(transfer.window)
        probes = reconcile.probes(self.table, transfer.pending[:nodes_max], window.size_bytes // 2)
        nodes = transfer.pending[: len(probes)]
        data, packed = encode(probes), b""
        if self.compressor and parcels.SMALL_OFFER_BYTES < len(data) <= parcels.EXPANDED_BYTES_MAX:
            probes, packed = (), self.compressor.compress(data)
        self.record_request(address, replace(flight, nodes=nodes, probe_bytes=len(packed or data)))
        names = records.settings.replica, transfer.peer.settings.writer
        limits = window.size_bytes // 2, window.path
        pull = Pull(flight.request, *names, records.known(), probes, packed, *limits)
        grants = records.held_grant(transfer.peer.settings.replica)
        self.send(address, replace(pull, grants=grants))

    def fetch_pieces(self, address: str) -> None:
        """Fill the window with blocks that no pull of this replica has asked for."""
        transfer = self.transfers[address]
        window = transfer.window
        room = window.size_bytes // BLOCK_BYTES - sum([f.blocks for f in transfer.flights])
        for parcel in transfer.awaited:
            if room <= 0 or not self.make_room(parcel):
                return
            checksum = parcel.checksum
            flights = [flight for each in self.transfers.values() for flight in each.flights]
            asked = [(each.first, each.blocks) for each in flights if each.checksum == checksum]
            for first, blocks in self.partials[checksum].gaps(asked, window.piece_blocks):
                flight = self.new_flight(window)
                flight = replace(flight, checksum=checksum, first=first, blocks=blocks)
                self.record_request(address, flight)
                self.send(address, Fetch(flight.request, checksum, first, blocks, window.path))
                room -= blocks
                if room <= 0:
                    return

    def make_room(self, parcel: Parcel) -> bool:
        """Return whether `parcel` is in `partials`, where it may displace any that none awaits."""
        while parcel.checksum not in self.partials:
            sizes = [each.parcel.size_bytes for each in self.partials.values()]
            if parcels.has_room([*sizes, parcel.size_bytes]):
                self.keep_partial(Partial.empty(parcel))
            elif idle := [each for each in self.partials if not self.awaiting(each)]:
                self.drop_partial(idle[0])
            else:
                return False
        return True

    def awaiting(self, checksum: str) -> list[str]:
        """Return the addresses of the pulls that await a parcel."""
        return [
            address
            for address, transfer in self.transfers.items()
            if any(parcel.checksum == checksum for parcel in transfer.awaited)
        ]

    def keep_partial(self, partial: Partial) -> None:
        self.partials = self.partials.put(partial.parcel.checksum, partial)
        self.set_timer(("partial", partial.parcel.checksum), seconds(PARTIAL_S))

    @on(Timer("partial"))
    def drop_partial(self, checksum: str) -> None:
        self.partials = self.partials.remove(checksum)
        self.cancel_timer(("partial", checksum))

    # --- lack of progress -------------------------------------------------------------------------

    def await_progress(self, address: str) -> None:
        transfer = self.transfers[address]
        wait_ns = seconds(self.params.resend_s * (transfer.attempts + 1))
        self.set_timer(("pull", address), wait_ns + transfer.window.rtt_ns)

    @on(Timer("pull"))
    @transaction
    def check_for_loss(self, address: str) -> None:
        transfer = self.transfers[address]
        if transfer.attempts + 1 >= ATTEMPTS_MAX:
            self.abandon_pull(address)
            return
        transfer = replace(transfer, attempts=transfer.attempts + 1)
        self.transfers = self.transfers.put(address, transfer)
        self.send_pull(address, 0)
        self.await_progress(address)

    def repeat_lost(self, address: str, transfer: Transfer, answered: RequestId) -> None:
        """Ask again for what was requested before `answered`, since links keep their order."""
        lost = [flight for flight in transfer.flights if flight.request < answered]
        if lost:
            self.observe("pull_repeated")
        pending = (*[node for flight in lost for node in flight.nodes], *transfer.pending)
        flights = transfer.flights[len(lost) + 1 :]
        self.advance(address, replace(transfer, pending=pending, flights=flights))

    def abandon_pull(self, address: str) -> None:
        self.observe("pull_abandoned")
        self.transfers = self.transfers.remove(address)
        self.cancel_timer(("pull", address))

    def note_progress(self, address: str, path: LinkEstimate) -> None:
        super().note_progress(address, path)
        # Pulls in both directions wait in the same queues. If one had the longer target, it would
        # starve the other.
        transfer = self.transfers.get(address)
        if transfer and 0 < path.rtt_ns_min < transfer.window.path.rtt_ns_min:
            shared = replace(transfer.window.path, rtt_ns_min=path.rtt_ns_min)
            window = replace(transfer.window, path=shared)
            self.transfers = self.transfers.put(address, replace(transfer, window=window))

    # --- replies ----------------------------------------------------------------------------------

    def flight_of(self, address: str, request: RequestId) -> Flight | None:
        flights = self.transfers[address].flights if address in self.transfers else ()
        return next((flight for flight in flights if flight.request == request), None)

    def complete_request(self, address: str, flight: Flight, size_bytes: int) -> Transfer:
        """Return the pull from `address` after an answer of `size_bytes` to `flight`."""
        transfer, rtt_ns = self.transfers[address], self.link_clock() - flight.sent_ns
        window = transfer.window.after_reply(size_bytes, rtt_ns, flight.delivered_bytes)
        self.note_progress(address, window.path)
        flights = tuple([each for each in transfer.flights if each.request != flight.request])
        return replace(transfer, flights=flights, window=window, attempts=0)

    @on(PullReply)
    @transaction
    def handle_pull_reply(self, source: str, m: PullReply) -> None:
        flight = self.flight_of(source, m.request)
        if flight is None or flight.blocks:
            return
        records, transfer = self.records, self.transfers[source]
        has_new_id = m.puller != records.settings.replica
        granted = has_new_id or records.hold_grant(transfer.peer.settings.replica, m.grants)
        if not flight.nodes:
            self.repeat_lost(source, transfer, m.request)
            return
        if not granted:
            # Another reply has replaced the grant since the request. If that came from another
            # history of the source, taking both would leave no evidence for one of the two.
            transfer = self.complete_request(source, flight, size(m))
            self.advance(source, replace(transfer, pending=(*flight.nodes, *transfer.pending)))
            return
        if m.parcel and not parcels.has_room([m.parcel.size_bytes]):
            self.observe("refused", source, parcels.describe_excess(m.parcel))
            self.abandon_pull(source)
            return
        if not reconcile.fits(m, flight.nodes):
            self.abandon_pull(source)
            return
        size_bytes, count = size(m), len(m.children)
        transfer = self.complete_request(source, flight, size_bytes)
        deeper = [
            child
            for node, theirs in zip(flight.nodes, m.children, strict=False)
            if theirs is not None
            for child in reconcile.descend(self.records, node, theirs, transfer.peer)
        ]
        if m.parcel:
            transfer = replace(transfer, awaited=(*transfer.awaited, m.parcel))
            size_bytes += m.parcel.size_bytes
        batch = count if count < len(flight.nodes) else max(transfer.batch, 2 * count)
        transfer = replace(
            transfer,
            pending=(*deeper, *flight.nodes[count:], *transfer.pending),
            batch=min(batch, PROBES_MAX),
            reply_bytes=max(size_bytes, BLOCK_BYTES),
            size_bytes=transfer.size_bytes + size_bytes * (self.params.reward == "priced"),
        )
        self.apply_offers(source, transfer, m.offers, m.batches)

    @on(Piece)
    @transaction
    def handle_piece(self, source: str, m: Piece) -> None:
        flight, partial = self.flight_of(source, m.request), self.partials.get(m.checksum)
        if flight is not None and flight.blocks:
            self.transfers = self.transfers.put(
                source, self.complete_request(source, flight, len(m.data))
            )
        # A piece counts even if its pull was abandoned while it was on the way.
        if partial is not None and (grown := partial.add(m.first, m.data)) is not partial:
            if 0 in grown.arrived:
                self.keep_partial(grown)
            elif self.awaiting(m.checksum):  # else the next pull fetches this piece again
                self.open_parcel(grown)
        elif partial and flight and 1 not in partial.arrived[flight.first :][: flight.blocks]:
            # The source lacks the parcel. Fetch those that it holds; a later pull gets the rest.
            transfer = self.transfers[source]
            others = tuple([each for each in transfer.awaited if each.checksum != m.checksum])
            transfer = replace(transfer, awaited=others, complete=False)
            self.transfers = self.transfers.put(source, transfer)
        if source in self.transfers:
            self.advance(source, self.transfers[source])

    def open_parcel(self, partial: Partial) -> None:
        checksum = partial.parcel.checksum
        self.drop_partial(checksum)
        for address in self.awaiting(checksum):
            try:
                contents = partial.unwrap(self.compressor)
            except BadInput:
                self.abandon_pull(address)
            else:
                transfer = self.transfers[address]
                others = tuple([each for each in transfer.awaited if each.checksum != checksum])
                self.apply_offers(address, replace(transfer, awaited=others), *contents)

    def apply_offers(
        self,
        address: str,
        transfer: Transfer,
        offers: tuple[Offer, ...],
        batches: tuple[Batch, ...],
    ) -> None:
        """Merge the offers of one reply, in one transaction, and go on with `transfer`."""
        records, peer = self.records, transfer.peer
        shared = shared_scope(records.settings.scope, peer.settings.scope)
        if self.objection(peer) or not reconcile.are_valid(offers, shared, batches):
            self.abandon_pull(address)  # the peer was removed meanwhile, or is faulty
            return
        self.summarise()  # so that a long pull cannot overrun the feed
        if lacking := records.lacking(batches):
            batches = tuple([b for b in batches if name_of(b.writes[0][1].version) not in lacking])
            offers = tuple(
                [o for o in offers if not o[1] or name_of(o[1][0].version) not in lacking]
            )
            transfer = replace(transfer, skipped=True)
            author = member_of(min(lacking).partition(b"\0")[0].decode())
            self.blocked = self.blocked.put(address, PARTIAL_BATCH.format(author))
        conflicts = records.state.conflicts
        arrived = records.apply(offers, peer.state.known, self.wall_ns(), batches)
        if records.state.conflicts > conflicts:
            self.observe("conflict")
        if records.discarded:
            self.observe("discarded", address, records.discarded)
        self.advance(address, replace(transfer, versions=transfer.versions + len(arrived)))
        self.on_applied(offers, arrived)

    def end_pull(self, address: str, transfer: Transfer) -> None:
        # Every node was either equal or fetched, so this store has seen all that the peer had.
        if not transfer.skipped:
            self.blocked = self.blocked.discard(address)
            self.records.learn(transfer.peer.settings, transfer.peer.state)
        self.transfers = self.transfers.remove(address)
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

    @invariant
    def partial_parcels_stay_under_their_limit(self) -> bool:
        return parcels.has_room([each.parcel.size_bytes for each in self.partials.values()])
