"""The part of the record layer that proves to a store that another history of it has existed.

Before a store's own writes go to a peer, the store records a *grant* that covers them. The peer
keeps the latest grant that it has received, and shows it in every greeting and pull. A grant that
the store does not know was issued from a later state, so the store was restored, copied or rolled
back. The peer replaces its grant only once the store has accepted it.
"""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from concur.messages import Count, decode, encode
from concur.protocols.honu.merge import Merging
from concur.protocols.honu.versions import ReplicaId, member_of

ISSUED_MAX = 256
"""Grants that a store remembers for one peer. It exceeds the requests that a pull has in flight."""
AHEAD_MAX = 3
"""An exchange issues a grant, which spares its pull a write, while fewer are unconfirmed."""

HELD, ISSUED = b"mheld/", b"missued/"


class Grant(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Covers the feed up to `position`. The time tells the grants of two histories apart."""

    writer: ReplicaId
    position: Count
    time_ns: int


class Issued(msgspec.Struct, frozen=True, array_like=True):
    """The grants that a peer may still show, oldest first.

    It has shown one of the position `floor`, so it has an earlier one only if it was restored.
    `reported` is an unknown grant of which the store has warned.
    """

    grants: tuple[Grant, ...] = ()
    floor: int = 0
    reported: Grant | None = None

    def confirmed(self, shown: Grant | None) -> "Issued":
        """Return the record without the grants that precede `shown`."""
        if shown is None or shown not in self.grants:
            return self
        return replace(self, grants=self.grants[self.grants.index(shown) :], floor=shown.position)


class Granting(Merging):
    """Issues grants to peers, and keeps theirs."""

    def issued(self, peer: str) -> Issued:
        """Return the grants that this store has issued to `peer`."""
        row = self.table.get(ISSUED + peer.encode())
        found: Issued = Issued() if row is None else decode(row, Issued)
        return found

    def own_grant(self, shown: Sequence[Grant]) -> Grant | None:
        """Return the one of the grants `shown` by a peer that names this replica, if any."""
        return next((g for g in shown if member_of(g.writer) == self.settings.replica), None)

    def unknown_grant(self, peer: str, shown: Sequence[Grant]) -> Grant | None:
        """Return the grant of this replica that `peer` shows, if this store cannot explain it."""
        if (grant := self.own_grant(shown)) is None:
            return None
        issued = self.issued(peer)
        known = grant in (*issued.grants, issued.reported) or grant.position < issued.floor
        return None if known else grant

    def accept_grant(self, peer: str, shown: Sequence[Grant], now_ns: int) -> None:
        """Accept what `peer` shows in a greeting, once the caller has reported an unknown grant."""
        issued = self.issued(peer).confirmed(self.own_grant(shown))
        issued = replace(issued, reported=self.unknown_grant(peer, shown) or issued.reported)
        if len(issued.grants) < AHEAD_MAX:
            issued = self.extended(issued, now_ns)
        self.save_issued(peer, issued)

    def extended(self, issued: Issued, now_ns: int) -> Issued:
        """Return `issued` with a grant that covers the whole feed."""
        if self.head <= (issued.grants[-1].position if issued.grants else 0):
            return issued
        grants = (*issued.grants, Grant(self.settings.writer, self.head, now_ns))
        return replace(issued, grants=grants[:1] + grants[1:][1 - ISSUED_MAX :])

    def save_issued(self, peer: str, issued: Issued) -> None:
        """Replace the record of the grants of `peer`."""
        if issued != self.issued(peer):
            self.table.put(ISSUED + peer.encode(), encode(issued))

    def held_grant(self, peer: str) -> tuple[Grant, ...]:
        """Return the grant that this store holds from `peer`, or nothing."""
        row = self.table.get(HELD + peer.encode())
        return () if row is None else (decode(row, Grant),)

    def hold_grant(self, peer: str, accepted: Sequence[Grant]) -> None:
        """Keep the last of the grants that `peer` accepts, if the one held so far is among them."""
        held = self.held_grant(peer)
        if accepted and held != (accepted[-1],) and all(each in accepted for each in held):
            self.table.put(HELD + peer.encode(), encode(accepted[-1]))
