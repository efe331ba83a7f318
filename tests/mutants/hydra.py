"""Hydra, broken on purpose."""

from concur.parts.ordered import Stamped
from concur.protocols.hydra import Hydra, HydraReplica
from tests.mutants.base import SAFETY, Mutant


class TakesTheFirst(HydraReplica):
    def next_buffered(self) -> Stamped | None:
        return self.first_buffered()[0]


class Impatient(Hydra):
    """A replica takes the earliest message that is here, without waiting for a slow sequencer."""

    name = "mutant-hydra-impatient"
    replica = TakesTheFirst


HYDRA_MUTANTS = (Mutant(Impatient(), 3, SAFETY, 0, Hydra(), seconds=4.0),)
