"""Memories are numbered, so that nobody is held to what a lost one said.

A replica without a disk that restarts has forgotten what it acknowledged and promised, and what it
said may still be on its way. `born` is the incarnation in which its memory began, and is never used
again; `reborn` is what a replica has heard of others' newest memories. Both go with everything that
may be counted for a quorum, and **whoever counts a quorum counts nothing that was said by a memory
which one of it knows to be lost**. Why that is enough, and when a replica has recovered, the
protocols say: `concur.protocols.viewstamped_replication.recovery` has the argument.

E. Michael and others, "Recovering Shared Objects Without Stable Storage" (DISC 2017): there,
`reborn` is a crash vector.
"""

from typing import TypeVar

from concur.base import Protocol
from concur.node import Node
from concur.values import Map

P = TypeVar("P", bound=Protocol)


class Memories(Node[P]):
    """What a replica knows of its own memory and of others'."""

    born: int = 0
    reborn: Map[str, int] = Map()

    def counts(self, source: str, born: int) -> bool:
        """Whether what `source` said with its memory `born` still holds (mutant V2: always)."""
        return born >= self.reborn.get(source, 0)

    def note_rebirths(self, reborn: Map[str, int]) -> None:
        """What is said of replicas that do not exist is not kept."""
        for replica, born in reborn.items() if len(reborn) else ():
            if born > self.reborn.get(replica, 0) and replica in self.config.universe:
                self.reborn = self.reborn.put(replica, born)
