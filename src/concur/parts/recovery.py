"""The hook by which `concur recover` reads the log of a stopped replica.

Rule 28 of docs/contract.md defines it.
"""

from abc import abstractmethod
from typing import NamedTuple, TypeVar

from concur.logs import Log
from concur.messages import Command
from concur.node import Node, P

E = TypeVar("E")


class StoredLog(NamedTuple):
    """The part of a replica's log that it has not executed.

    Attributes
    ----------
    ballot : tuple of int
        How recent the log is. As in an election, a higher ballot outranks a longer log.
    batches : tuple of tuple of Command
        The commands of each entry after the executed prefix, in order, up to the first gap.
    """

    ballot: tuple[int, ...] = ()
    batches: tuple[tuple[Command, ...], ...] = ()


class Recoverable(Node[P]):
    """A replica from whose storage alone a cluster that has lost its majority can continue."""

    @abstractmethod
    def stored_log(self) -> StoredLog:
        """Return the entries that follow the executed prefix, whether or not they are committed."""


def stored_after(log: Log[E], index: int) -> tuple[E, ...]:
    """Return the entries after `index`, or none if the log begins after a gap."""
    return log.since(index) if index + 1 in log else ()
