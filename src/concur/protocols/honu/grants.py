"""The part of the record layer that proves to a store that another history of it has existed.

Before a store's own writes go to a peer, the store records a *grant* that covers them. The peer
keeps the latest grant that it has received, and shows it in every greeting and pull. A grant that
the store does not know was issued from a later state, so the store was restored, copied or rolled
back. The peer replaces its grant, and takes further writes, only from a store that accepts it.

Each grant that a peer holds has a higher number than the one before, whichever history issued it.
So a store can forget the grants below one that the peer has shown.
"""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from concur.messages import COUNT_MAX, Count, decode, encode
from concur.protocols.honu.merge import Merging
from concur.protocols.honu.versions import ReplicaId, member_of

ISSUED_MAX = 256
"""Grants that a store remembers for one peer. It exceeds the requests that a pull has in flight."""
AHEAD_MAX = 3
"""An exchange issues a grant, which spares its pull a write, while fewer are unconfirmed."""

HELD, ISSUED = b"mheld/", b"missued/"


class Grant(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Covers the feed up to `position`. The time tells two histories' grants of a number apart."""

    writer: ReplicaId
    position: Count
    time_ns: int
    number: Count


class Issued(msgspec.Struct, frozen=True, array_like=True):
    """The grants that a peer may still show, oldest first.

    It has shown the number `floor`, so a lower one comes from a late message or a restored peer.
    """

    grants: tuple[Grant, ...] = ()
    floor: int = 0

    def confirmed(self, shown: Grant | None) -> "Issued":
        """Return the record without the grants that precede `shown`."""
        if shown is None or shown not in self.grants:
            return self
        return replace(self, grants=self.grants[self.grants.index(shown) :], floor=shown.number)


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
        return None if grant in issued.grants or grant.number < issued.floor else grant

    def accept_grant(self, peer: str, shown: Sequence[Grant], now_ns: int) -> None:
        """Accept what `peer` shows in a greeting, once the caller has reported an unknown grant."""
        issued = self.issued(peer).confirmed(self.own_grant(shown))
        if unknown := self.unknown_grant(peer, shown):  # it covers the other history's feed
            issued = Issued((unknown, self._grant_after(unknown, now_ns)), unknown.number)
        elif len(issued.grants) < AHEAD_MAX:
            issued = self.extended(issued, now_ns)
        self.save_issued(peer, issued)

    def extended(self, issued: Issued, now_ns: int) -> Issued:
        """Return `issued` with a grant that covers the whole feed."""
        last = issued.grants[-1] if issued.grants else None
        if self.head <= (last.position if last else 0):
            return issued
        grants = (*issued.grants, self._grant_after(last, now_ns))
        return replace(issued, grants=grants[:1] + grants[1:][1 - ISSUED_MAX :])

    def _grant_after(self, last: Grant | None, now_ns: int) -> Grant:
        number = min(last.number + 1, COUNT_MAX) if last else 0
        return Grant(self.settings.writer, self.head, now_ns, number)

    def save_issued(self, peer: str, issued: Issued) -> None:
        """Replace the record of the grants of `peer`."""
        if issued != self.issued(peer):
            self.table.put(ISSUED + peer.encode(), encode(issued))

    def held_grant(self, peer: str) -> tuple[Grant, ...]:
        """Return the grant that this store holds from `peer`, or nothing."""
        row = self.table.get(HELD + peer.encode())
        return () if row is None else (decode(row, Grant),)

    def hold_grant(self, peer: str, accepted: Sequence[Grant]) -> bool:
        """Keep the last of the grants that `peer` accepts, or return False if they omit ours."""
        held = self.held_grant(peer)
        if not all(each in accepted for each in held):
            return False
        if accepted and held != (accepted[-1],):
            self.table.put(HELD + peer.encode(), encode(accepted[-1]))
        return True
