"""Values and pure functions."""

import msgspec

from concur.effects import Snapshot
from concur.logs import Log
from concur.protocols.viewstamped_replication.messages import Configuration, Entry, weight
from concur.values import Map

NORMAL, VIEW_CHANGE, RECOVERING = "normal", "view-change", "recovering"
TRANSITIONING, PASSIVE = "transitioning", "passive"

MESSAGE_COMMANDS_MAX = 1024
"""Commands (and entries) in one message; the rest is asked for."""

MESSAGE_BYTES_MAX = 1 << 20
"""Bytes of commands in one message, if it is more than one entry."""

NO_CONFIGURATION = Configuration(0, 0, (), ())


class Target(msgspec.Struct, frozen=True, array_like=True):
    """Where a recovering replica goes: this view, with the log of `primary` up to `op_number`."""

    epoch: int
    view: int
    primary: str
    op_number: int


class Change(msgspec.Struct, frozen=True, array_like=True):
    """What an operator asked for. Newcomers are to have executed up to `goal` when it is proposed;
    `warm` are those that have, with the numbers of their memories."""

    members: tuple[str, ...]
    operator: str
    number: int
    goal: int
    warm: Map[str, int] = Map()
    timeouts: Map[str, int] = Map()


class Transfer(msgspec.Struct, frozen=True, array_like=True):
    """An operator wants the primary of `view` to lead, and waits."""

    operator: str
    number: int
    view: int


def entries_for_message(log: Log[Entry], after: int, last: int) -> tuple[Entry, ...]:
    """As many entries as fit into a message, of those after `after` and up to `last`."""
    found = log.since(after, min(last - after, MESSAGE_COMMANDS_MAX))
    size = commands = 0
    for at, entry in enumerate(found):
        commands += 1 + len(entry.commands)
        size += weight(entry)
        if at and (commands > MESSAGE_COMMANDS_MAX or size > MESSAGE_BYTES_MAX):
            return found[:at]
    return found


def configuration_in(snapshot: Snapshot) -> Configuration:
    """What `State.membership` has put into it."""
    epoch, start, *names = snapshot.members
    pairs = [name.rpartition("#") for name in names]
    members = tuple(member for member, _, _ in pairs)
    return Configuration(int(epoch), int(start), members, tuple(int(b) for _, _, b in pairs))
