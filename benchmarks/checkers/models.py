"""The abstract models that the model-checking benchmarks explore, with their known sizes."""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from benchmarks.checkers.paxos_register import paxos_register
from benchmarks.checkers.two_phase_commit import TwoPhaseCommit
from concur.verify import Model


class Case(NamedTuple):
    title: str
    make: Callable[[], Model[Any]]
    unique: int
    transitions: int


PAXOS_2 = Case("Paxos register, 2 clients", partial(paxos_register, 2), 16_668, 32_971)
PAXOS_3 = Case("Paxos register, 3 clients", partial(paxos_register, 3), 1_194_428, 2_420_477)
COMMIT_7 = Case("two-phase commit, 7 managers", partial(TwoPhaseCommit, 7), 296_448, 2_744_706)
COMMIT_8 = Case("two-phase commit, 8 managers", partial(TwoPhaseCommit, 8), 1_745_408, 18_507_778)
