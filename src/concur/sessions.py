"""The session table: each command of a client takes effect at most once.

A command's identity is `(session, seq)`. Sessions are opened through the log, by a command whose
result is the new session's name, and expire by log content alone: when the table is full, the one
unused for the most commands goes. The table remembers the results of a window of commands, not
only of the last, because a client's commands may be chosen out of order. Every replica and every
snapshot holds them, so large ones are remembered only as far as RESULTS_BYTES_MAX goes.

(Ongaro's dissertation, section 6.3, describes the problem and this solution.)
"""

from typing import Any

import msgspec

from concur.messages import Command, encode
from concur.values import Map

IN_FLIGHT_MAX = 8
"""Commands that a client may have outstanding; results remembered for each session."""

RESULTS_BYTES_MAX = 64 << 20
"""Bytes of large results that a table remembers, of all sessions together."""

LARGE = 16 << 10
"""Bytes of a result from which on room is made for it; smaller ones need not be counted."""

SESSIONS_MAX = 4096
"""Sessions in a table; one more evicts the least recently used."""

_OPENING = "open:"
_NOTHING = encode(None)


class Session(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`results` of the last commands as (seq, result), and when, by count, it was last used.

    The result is None if there was no room for it: executed, and no more is known.
    """

    used: int
    results: tuple[tuple[int, bytes | None], ...] = ()


class Sessions(msgspec.Struct, frozen=True, array_like=True):
    """The table, and the number of commands that have passed through it. `large` says of the last
    large results whose they are, (session, seq, bytes), oldest first."""

    table: Map[str, Session] = Map()
    passed: int = 0
    large: tuple[tuple[str, int, int], ...] = ()

    def execute(
        self, machine: Any, state: Any, command: Command
    ) -> "tuple[Any, Sessions, bytes | None]":
        """Apply `command` to `state` unless it was applied before.

        Returns the new state, the new table and the encoded result: of now or of the first time;
        None if the session is unknown or the result is forgotten.
        """
        name, seq = command.session, command.seq
        session = self.table.get(name)
        if session is None:
            if name.startswith(_OPENING):
                return self._open(state, command)
            return state, self, _NOTHING if not name else None
        results = session.results
        passed = self.passed + 1
        if not results or seq > results[0][0]:  # in order, as most are
            state, result = machine.run(state, command.body)
            results = ((seq, result), *results[: IN_FLIGHT_MAX - 1])
        else:
            for past, result in results:
                if past == seq:
                    return state, self, result
            if seq <= results[0][0] - IN_FLIGHT_MAX:
                return state, self, None
            state, result = machine.run(state, command.body)
            newest = sorted((*results, (seq, result)), reverse=True)
            results = tuple(newest[:IN_FLIGHT_MAX])
        table, large = self.table.put(name, Session(passed, results)), self.large
        if len(result) >= LARGE:
            table, large = _made_room(table, (*large, (name, seq, len(result))))
        return state, Sessions(table, passed, large), result

    def _open(self, state: Any, command: Command) -> "tuple[Any, Sessions, bytes]":
        passed = self.passed + 1
        name = f"{command.session.removeprefix(_OPENING)}.{passed}"
        table = self.table
        if len(table) >= SESSIONS_MAX:
            table = table.remove(min(table.items(), key=lambda item: (item[1].used, item[0]))[0])
        table = table.put(name, Session(passed))
        return state, Sessions(table, passed, self.large), encode(name)


def _made_room(
    table: Map[str, Session], large: tuple[tuple[str, int, int], ...]
) -> tuple[Map[str, Session], tuple[tuple[str, int, int], ...]]:
    """Without the oldest of the `large` results, if there is no room for all. The last one stays
    however large it is: its client may yet ask again, and has only this to learn it from."""
    over = sum([size for _, _, size in large]) - RESULTS_BYTES_MAX
    while over > 0 and len(large) > 1:
        (name, seq, size), large = large[0], large[1:]
        over -= size
        session = table.get(name)
        if session is not None:
            results = tuple([(s, None if s == seq else r) for s, r in session.results])
            table = table.put(name, Session(session.used, results))
    return table, large


def opening(client: str, seq: int) -> Command:
    """The command that opens a session for `client`. Opened twice, one of the two expires."""
    return Command(_OPENING + client, seq, b"")
