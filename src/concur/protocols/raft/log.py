"""Pure functions over a log."""

from concur.logs import Log, Mark
from concur.protocols.raft.messages import Entry

EMPTY_MAX = 1024
"""Entries without commands that a full log takes all the same: without a leader's first entry
nothing is committed any more, and what is not committed cannot be cut."""

MESSAGE_COMMANDS_MAX = 1024
"""Commands (and entries) in one AppendEntries."""

MESSAGE_BYTES_MAX = 1 << 20
"""Bytes of commands in one AppendEntries of more than one entry."""


def last_not_above(log: Log[Entry], index: int, term: int) -> int:
    """The last index up to `index` whose term is at most `term`; the log's base if none is.

    Terms never decrease along a log, so a binary search finds it.
    """
    low, high = log.base.index, min(index, log.last_index)
    while low < high:
        middle = (low + high + 1) // 2
        if log[middle].term <= term:
            low = middle
        else:
            high = middle - 1
    return low


def entries_after(log: Log[Entry], index: int, entries_max: int) -> tuple[Entry, ...]:
    found = log.since(index, entries_max)
    size = commands = 0
    for at, entry in enumerate(found):
        commands += 1 + len(entry.commands)
        size += sum([command.weight for command in entry.commands])
        if at and (commands > MESSAGE_COMMANDS_MAX or size > MESSAGE_BYTES_MAX):
            return found[:at]
    return found


def fit(entries: tuple[Entry, ...], room: int) -> tuple[Entry, ...]:
    """As many as there is room for, and EMPTY_MAX of those without commands; see log.py."""
    kept = next((at for at, e in enumerate(entries) if at >= room and e.commands), None)
    return entries[:kept][: max(room + EMPTY_MAX, 0)]


def snapshot_position(mark: Mark) -> tuple[int, int]:
    """Index and term of the last entry in a snapshot. (Its own `index` counts commands.)"""
    return mark[0], int(mark[1])
