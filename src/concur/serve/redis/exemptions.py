"""Decide which commands of a batch to send as `Unlimited`.

Once a write has used feature level 4, the cluster cannot go back to an earlier release. Until then,
only the commands that come near a count limit are exempted, as judged by the local replica. If that
lags too far, reads are repeated. A write is refused once, since later commands may have run.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from concur._internal.steps import STEP_ITEMS
from concur.features import QUOTAS
from concur.machines import MachineError, Redis, Refused
from concur.machines import redis as m
from concur.machines.base import INT_MAX
from concur.machines.redis.collections import SCANNED_MAX, indexes, length_at
from concur.machines.redis.hashes import exceeds_count
from concur.machines.redis.keyspace import Keyspace, database, key_counts
from concur.machines.redis.transactions import SEARCHES, VARIABLE, keys_of, members_of
from concur.messages import encode
from concur.serve.pipeline.gate import Gate
from concur.serve.pipeline.submission import Results, Submission, Submitter

if TYPE_CHECKING:
    from concur.serve.redis.gateway import Gateway

NEAR = 0.5
"""The fraction of a limit from which a command is exempted. The margin is for a lagging replica."""

_MACHINE = Redis()
_NEW = {k for k in Redis.commands if k.feature_level >= QUOTAS and {"key", "keys"} & set(dir(k))}
_COUNTED = VARIABLE | _NEW | {m.Scan, m.KeysLike, m.ListPop}
_RELEVANT = _COUNTED | {m.Exec, m.ExecIf, m.InDatabase}
_PLAIN = set(Redis.commands) - {m.Commit, m.Unlimited}  # the script runner decides about those
_LIMIT_ERROR = re.compile(rb"Refused.{0,40}(more than|too long)", re.DOTALL)  # also within EXEC


def advice(gate: Gate) -> str:
    """Return what to append to the error of a count limit: the nodes to upgrade, if any."""
    return f"; {why}" if (why := gate.refusal(QUOTAS)) else ""


class Exemptions:
    """Rewrites the batches that `gateway` passes to `submitter`."""

    def __init__(self, gateway: "Gateway", gate: Gate, submitter: Submitter) -> None:
        self._gateway, self._gate, self._submitter = gateway, gate, submitter
        self._has_misjudged = False

    def rewrite(self, batch: Submission) -> None:
        """Wrap the commands that may exceed a count limit, if the cluster allows it."""
        if _RELEVANT.isdisjoint(map(type, batch.commands)):
            return
        always = self._has_misjudged or self._gate.used >= QUOTAS
        state, loads, added = self._gateway.state(), dict[int, float](), 0
        for at, outer in enumerate(batch.commands):
            for number, c in members_of(_MACHINE, outer) if type(outer) in _PLAIN else ():
                added += len(getattr(c, "items", "1"))
                if type(c) in _COUNTED and not (type(c) is m.ListPop and c.count <= m.ELEMENTS_MAX):
                    load = 1 if always else _load(database(state, number), c, added)
                    loads[at] = loads.get(at, 0) + load
        if loads and (not always or self._gate.level < QUOTAS):
            batch.done = partial(self._on_results, batch.bodies[batch.ahead :], batch.done)
        if (chosen := [at for at in loads if loads[at] > NEAR]) and self._gateway.takes_long():
            bodies, commands = list(batch.bodies), list(batch.commands)
            for at in chosen:
                commands[at] = m.Unlimited(bodies[at])
                bodies[at] = encode(commands[at])
            batch.bodies, batch.commands, batch.joined = bodies, tuple(commands), b""

    def _on_results(
        self, bodies: list[bytes], done: Callable[[Results], None], results: Results
    ) -> None:
        if not isinstance(results, list) or not any(map(_LIMIT_ERROR.search, results)):
            done(results)
        elif not self._gateway.takes_long():
            done([with_advice(advice(self._gate), each) for each in results])
        else:
            self._has_misjudged, machine = True, self._gate.machine
            if machine.read_only(machine.decode(machine.join(bodies))):
                self._submitter.submit(bodies, False, done)
            else:
                done(results)


def _load(space: Keyspace, c: Any, added: int) -> float:
    """Return the fraction of its limit that `c` may reach, after `added` more elements."""
    kind, count = type(c), getattr(c, "count", None) or INT_MAX
    if kind in _NEW:
        return 1
    if kind is m.Scan or kind is m.KeysLike:
        return NEAR / m.WALKS_MAX + min(count, key_counts(space)[0] + added) / m.KEYS_MAX
    length = added + sum([length_at(space, key) for key in keys_of(c)])
    if kind is m.HashItems and c.cursor == 0:
        # No error would reveal a misjudgment, so the replica must have the hash to rule it out.
        return 1 if exceeds_count(space, c) or not length_at(space, c.key) else NEAR / m.WALKS_MAX
    if kind is m.ScanMembers or (kind is m.HashItems and c.cursor):
        return NEAR / m.WALKS_MAX + min(count, length) / SCANNED_MAX
    if kind in SEARCHES:
        matches = 1 if kind is m.ListInsert else abs(count) + abs(getattr(c, "rank", 0))
        return (min(matches, length) + length / 512) / m.WRITTEN_MAX
    if kind is m.SetPick or kind is m.SetPop:
        return abs(min(count, length)) / m.WRITTEN_MAX
    if kind is m.StreamRange or kind is m.StreamRead:  # an entry may have many fields
        return min(count, length) / SCANNED_MAX
    if kind is m.ListRange:
        length = len(indexes(length, c.start, c.stop))
    elif kind in (m.SortedRange, m.SortedRemoveRange) and length > STEP_ITEMS + added:
        with suppress(Refused):
            length = added + _MACHINE.apply(space, m.SortedCount(c.key, c.by, c.low, c.high))[1]
    return (length if count < 0 or kind is m.HashItems else min(count, length)) / m.ELEMENTS_MAX


def with_advice(words: str, result: bytes) -> bytes:
    """Append `words` to `result` if it is the error of a count limit."""
    if words and _LIMIT_ERROR.search(result):
        found = _MACHINE.decode_result(result)
        if type(found) is MachineError and found.type == "Refused" and words not in found.message:
            return _MACHINE.encode_error(Refused(found.message + words))
    return result
