"""Mutants of Mu. Each removes one thing that the safety argument needs.

The argument matters only with two leaders at once, which takes a replica that both can reach while
they cannot reach each other. The campaigns therefore use partitions with such a bridge.
"""

from pathlib import Path
from typing import Any

from concur.parts.memory import Permit
from concur.protocols.mu import Mu
from concur.protocols.mu.cells import Entry, LogMemory, Proposal
from concur.protocols.mu.replica import Replica
from tests.mutants.base import SAFETY, Mutant


class AcceptsTwoWriters(Replica):
    def permit(self, number: int, replica: str) -> None:
        both = tuple(dict.fromkeys((replica, self.writer or replica)))
        self.send(self.memory, Permit(number, both))


class UncheckedMemory(LogMemory):
    # Disable the local invariant, which would catch the mutant at once.
    only_who_prepared_a_log_last_writes_into_it = None  # type: ignore[assignment]


class TwoWriters(Mu):
    """A follower gives the permission to a new leader, and does not take it from the old one."""

    name = "mutant-mu-two-writers"
    replica = AcceptsTwoWriters
    memory = UncheckedMemory


class ConfirmsAnyProposal(Replica):
    def confirm(self, replica: str, proposal: Proposal) -> None:
        super().confirm(replica, min(proposal, self.proposal))


class Unprepared(Mu):
    """A late follower is confirmed whatever proposal number has been written there meanwhile."""

    name = "mutant-mu-unprepared"
    replica = ConfirmsAnyProposal


class TakesAnyEntry(Replica):
    def highest_entry(self, known: Entry, found: Entry) -> Entry:
        return known if known.slot else found


class AnyEntry(Mu):
    """A new leader takes the entry that it reads first, not the one of the highest proposal."""

    name = "mutant-mu-any-entry"
    replica = TakesAnyEntry


class SkipsRecovery(Replica):
    def mark_state_lost(self, incarnation: int) -> None:
        self.observe("recovered", self.born)


class Forgetful(Mu):
    """A replica that lost its memory gives permissions and leads at once, with nothing in it."""

    name = "mutant-mu-forgetful"
    replica = SkipsRecovery


SMALL: dict[str, Any] = {"snapshot_every": 100}
MU = Mu(**SMALL)
SCHEDULES = Path(__file__).parent / "schedules"


def _directed(protocol: Mu, schedule: str, seed: int) -> Mutant:
    faults = str(SCHEDULES / schedule)
    return Mutant(protocol, 3, SAFETY, seed, MU, faults=faults, seconds=4.0)


MU_MUTANTS: tuple[Mutant, ...] = (
    _directed(TwoWriters(**SMALL), "mu_bridge.json", 1),
    _directed(Unprepared(**SMALL), "mu_bridge.json", 1),
    _directed(AnyEntry(**SMALL), "mu_bridge.json", 0),
    _directed(Forgetful(**SMALL), "mu_lost.json", 0),
)
