"""The members of a store's cluster. `removals.py` explains how a removal spreads, or turns void."""

from msgspec.structs import replace

from concur.errors import BadInput
from concur.messages import COUNT_MAX
from concur.protocols.honu.store.feed import Feed
from concur.protocols.honu.store.metadata import Metadata
from concur.protocols.honu.store.removals import Removal, Removed
from concur.protocols.honu.store.settings import Settings
from concur.protocols.honu.store.stability import State


class Members:
    """Adds and removes members, and asks them all for an audit."""

    def __init__(self, metadata: Metadata, feed: Feed) -> None:
        self._metadata = metadata
        self._feed = feed

    def is_removed(self) -> bool:
        """Return whether this store knows that it was removed."""
        return self._metadata.settings.replica in self._metadata.state.removed

    def require_member(self) -> None:
        """Raise Removed if this store knows that it was removed."""
        if self.is_removed():
            own = self._metadata.settings.replica
            raise Removed(
                f"replica {own} was removed from its cluster; call `rejoin` or run `concur honu "
                "rejoin` to hand over its writes as a new member, or start with an empty directory"
            )

    def add(self, peer: Settings, theirs: State) -> None:
        """Record the members and removals that `peer` knows, and agree on the cluster's id."""
        own = self._metadata.settings.replica
        ours = self._metadata.state.with_members(theirs.members, theirs.removals, theirs.upgraded)
        identities = [each for each in (ours.cluster, theirs.cluster) if each]
        self._metadata.save(replace(ours, cluster=min(identities or (own, peer.replica))))

    def remove(self, replica: str, support: int = 0, now_ns: int = 0) -> None:
        """Stop waiting for `replica` before collecting tombstones, and refuse it from now on.

        The removal spreads to the other replicas. `support` and `now_ns` are as in `Removal`.
        Raises BadInput unless it is another member.
        """
        self.require_member()
        state = self._metadata.state
        own = self._metadata.settings.replica
        others = [name for name, _ in state.members if name != own]
        if replica not in (*others, *state.removed):
            expected = f"one of {', '.join(others)}" if others else "another member; there is none"
            raise BadInput(f"replica {replica!r}: expected {expected}")
        if replica in others:
            made = Removal(replica, own, dict(state.members)[replica], support, now_ns)
            # The removals that `replica` made become void with it, so repeat them.
            theirs = [r for r in state.removals if r.author == replica and r.replica != own]
            repeated = [replace(r, author=own) for r in theirs if r.replica in state.removed]
            self._metadata.save(state.with_members(removals=(made, *repeated)))

    def outdated(self) -> set[str]:
        """Return the members that are not known to use the current format."""
        state = self._metadata.state
        return dict(state.members).keys() - set(state.upgraded)

    def request_audit(self) -> None:
        """Make all pairs of replicas compare their keys, once they have seen what this one has."""
        state = self._metadata.state
        number = max([number for number, _ in state.audits], default=0) + 1
        audit = min(number, COUNT_MAX), (self._metadata.settings.writer, self._feed.head)
        self._metadata.save(state.with_audits((audit,)))
