"""What a Raft server knows of the damage to its storage. `replica.py` has the rules of repair."""

from functools import lru_cache

import msgspec

from concur.logs import Log
from concur.messages import weight_of
from concur.parts.paging import take_within
from concur.protocols.raft.configuration import Configuration, Name, server_of
from concur.protocols.raft.log import MESSAGE_BYTES_MAX
from concur.protocols.raft.messages import Entry
from concur.values import Map

DAMAGED = Configuration(())
"""Marks an entry whose commands are lost. No leader appends a configuration without voters."""


@lru_cache(maxsize=16)
def placeholder(term: int) -> Entry:
    """Return what stands in the log for a damaged entry of `term`."""
    return Entry(term, (), DAMAGED)


class Repair(msgspec.Struct, frozen=True, array_like=True):
    """A repair in progress. It has no `damaged` entries if only the snapshot is lost."""

    damaged: tuple[int, ...] = ()  # the indices of the placeholders, in order
    fetched: Map[int, Entry] = Map()  # copies that are not in the log yet
    lacking: Map[Name, int] = Map()  # the term in which each peer lacked the first damaged entry
    answered: tuple[str, ...] = ()  # the peers that have no copy of what is needed first

    def is_refuted(self, configuration: Configuration, term: int) -> bool:
        """Return whether every majority has a voter that lacked the entry in `term` or later."""
        names = {name for name, since in self.lacking.items() if since >= term}
        sets = configuration.voters, configuration.old
        return all(2 * len(names.intersection(voters)) >= len(voters) for voters in sets)

    def describe_peers(self, peers: tuple[str, ...]) -> str:
        """Say what each of `peers` has answered."""
        answers = dict.fromkeys(peers, "has not answered")
        answers |= dict.fromkeys(self.answered, "has no intact copy")
        answers |= dict.fromkeys(map(server_of, self.lacking), "does not have that entry")
        return ", ".join(f"{peer} {answer}" for peer, answer in answers.items())


def intact_copies(
    log: Log[Entry], wanted: tuple[tuple[int, int], ...]
) -> tuple[tuple[int, Entry], ...]:
    """Return the intact entries with the `wanted` indices and terms, as many as fit a message."""
    held = (index for index, term in wanted if index in log and log[index].term == term)
    intact = ((index, log[index]) for index in held if log[index].commands)
    return take_within(MESSAGE_BYTES_MAX, intact, lambda copy: weight_of(copy[1].commands))
