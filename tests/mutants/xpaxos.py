"""Deliberately broken variants of XPaxos.

tests/protocols/xpaxos/test_mutants.py has a run that exposes each. Most need a replica that omits
or makes up a message, which twins and lost logs seldom or never do, and so have no seed here.
"""

from concur.protocols.xpaxos import XPaxos, evidence
from concur.protocols.xpaxos.client import XPaxosClient
from concur.protocols.xpaxos.messages import Certificate, ViewChange
from concur.protocols.xpaxos.replica import Replica
from tests.mutants.base import SAFETY, Mutant, SwarmMutant


class StopsAtAMajority(Replica):
    def has_collected(self) -> bool:
        return len(self.reports) >= len(self.group)


class NoWait(XPaxos):
    """A member of the new group goes on with the first n-t logs, without waiting 2Δ."""

    name = "mutant-xpaxos-no-wait"
    replica = StopsAtAMajority


class LeavesCollectingToThePrimary(Replica):
    def has_collected(self) -> bool:
        return not self.leads() or super().has_collected()

    def collected(self) -> list[ViewChange]:
        return list(self.finals[self.leader].reports)


class OnlyPrimaryCollects(XPaxos):
    """The followers choose among the logs that the primary has collected."""

    name = "mutant-xpaxos-only-primary-collects"
    replica = LeavesCollectingToThePrimary


class TakesThePrimarysLog(Replica):
    def initial_log(self) -> ViewChange | None:
        if self.leads():
            return self.chosen
        return self.new_view.chosen if self.new_view else None


class NewLogUnchecked(XPaxos):
    """A follower signs whichever initial log the primary sends."""

    name = "mutant-xpaxos-new-log-unchecked"
    replica = TakesThePrimarysLog


class SelectsByLength(Replica):
    def select(self, valid: list[ViewChange]) -> ViewChange:
        return max(valid, key=lambda report: report.certificate.index)


class LongestLogWins(XPaxos):
    """The new view takes the longest commit log, whatever its view."""

    name = "mutant-xpaxos-longest-log-wins"
    replica = SelectsByLength


class TakesAnySignature(Replica):
    def verify(self, certificate: Certificate) -> bool:
        group = evidence.group_of(self.config.members, certificate.view)
        return any(signer in group for signer in certificate.signers)


class MissingSignatures(XPaxos):
    """A log counts as certified with the signature of one active replica."""

    name = "mutant-xpaxos-missing-signatures"
    replica = TakesAnySignature


class BelievesOne(XPaxosClient):
    def is_convinced(self, matching: int, active: int) -> bool:
        return matching >= 1


class OneReplySuffices(XPaxos):
    """The client accepts the first reply."""

    name = "mutant-xpaxos-one-reply-suffices"
    client = BelievesOne


class TrustsReportedEntries(Replica):
    def is_valid(self, report: ViewChange) -> bool:
        return self.verify(report.certificate) and report.certificate.view < self.view


class HashUnchecked(XPaxos):
    """A reported log is not compared with the hash in its certificate."""

    name = "mutant-xpaxos-hash-unchecked"
    replica = TrustsReportedEntries


XPAXOS_MUTANTS: tuple[Mutant, ...] = (
    SwarmMutant(LongestLogWins(), 3, ("promises_are_kept", *SAFETY), 6, XPaxos()),
    SwarmMutant(HashUnchecked(), 3, ("cluster_invariants_hold", *SAFETY), 25, XPaxos()),
)
