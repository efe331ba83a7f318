"""Decide which commands of a batch to send as `Unlimited`.

Once a write has used feature level 4, the cluster cannot go back to an earlier release. Until then,
only the commands that come near a count limit are exempted, as judged by the local replica. If that
lags too far, a refused command is repeated, unless a later write of its batch has already run.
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
from concur.serve.pipeline.submission import Results, Submission
from concur.serve.system.environment import env

if TYPE_CHECKING:
    from concur.serve.redis.gateway import Gateway

NEAR = 0.5
"""The fraction of a limit from which a command is exempted. The margin is for a lagging replica."""

LAG_S = 1.0
"""For how long the replica is presumed to lack the elements of this gateway's bulk writes."""

_MACHINE = Redis()
_NEW = {k for k in Redis.commands if k.feature_level >= QUOTAS and {"key", "keys"} & set(dir(k))}
_COUNTED = VARIABLE | _NEW | {m.Scan, m.KeysLike, m.ListPop}
_RELEVANT = _COUNTED | {m.Exec, m.ExecIf, m.InDatabase}
_PLAIN = set(Redis.commands) - {m.Commit, m.Unlimited}  # the script runner decides about those
_SEARCHED_PER_MATCH = 512  # searching so many elements uses about as much of a budget as one match
_LIMIT_ERROR = re.compile(rb"Refused.{0,40}(more than|too long)", re.DOTALL)  # also within EXEC


def advice(gate: Gate) -> str:
    """Return what to append to the error of a count limit: the nodes to upgrade, if any."""
    return f"; {why}" if (why := gate.refusal(QUOTAS)) else ""


class Exemptions:
    """Rewrites the batches that `gateway` submits."""

    def __init__(self, gateway: "Gateway", gate: Gate) -> None:
        self._gateway, self._gate = gateway, gate
        self._has_misjudged = False
        self._bulk, self._bulk_until_s = 0, 0.0  # elements that the replica may not have yet

    def rewrite(self, batch: Submission) -> None:
        """Wrap the commands that may exceed a count limit, if the cluster allows it."""
        added = self._bulk if self._bulk and env.monotonic() < self._bulk_until_s else 0
        # A command with very many elements fills its batch, so it is the last.
        if (
            batch.commands
            and len(batch.bodies[-1]) > STEP_ITEMS
            and type(batch.commands[-1]) in _PLAIN
        ):
            last = members_of(_MACHINE, batch.commands[-1])
            if (count := sum([len(getattr(c, "items", ())) for _, c in last])) > STEP_ITEMS:
                self._bulk, self._bulk_until_s = added + count, env.monotonic() + LAG_S
        if _RELEVANT.isdisjoint(map(type, batch.commands)):
            return
        always = self._has_misjudged or self._gate.used >= QUOTAS
        state, loads = self._gateway.state(), dict[int, float]()
        for at, outer in enumerate(batch.commands):
            for number, c in members_of(_MACHINE, outer) if type(outer) in _PLAIN else ():
                added += len(getattr(c, "items", "1"))
                if type(c) in _COUNTED and not (type(c) is m.ListPop and c.count <= m.ELEMENTS_MAX):
                    load = 1 if always else _load(database(state, number), c, added)
                    loads[at] = loads.get(at, 0) + load
        if loads and (not always or self._gate.level < QUOTAS):
            batch.done = partial(self._on_results, batch.commands[batch.ahead :], batch.done)
        if (chosen := [at for at in loads if loads[at] > NEAR]) and self._gateway.takes_long():
            bodies, commands = list(batch.bodies), list(batch.commands)
            for at in chosen:
                commands[at] = m.Unlimited(bodies[at])
                bodies[at] = encode(commands[at])
            batch.bodies, batch.commands, batch.joined = bodies, tuple(commands), b""

    def _on_results(
        self, commands: tuple[Any, ...], done: Callable[[Results], None], results: Results
    ) -> None:
        if not isinstance(results, list) or not any(map(_LIMIT_ERROR.search, results)):
            done(results)
        elif not self._gateway.takes_long():
            done([with_advice(advice(self._gate), each) for each in results])
        else:
            self._has_misjudged = True
            # The gateway submits the commands without a result again.
            while results and (
                _MACHINE.read_only(commands[len(results) - 1]) or _is_refusal(results[-1])
            ):
                results.pop()
            done(results)


def _load(space: Keyspace, c: Any, added: int) -> float:
    """Return the fraction of its limit that `c` may reach, after `added` more elements."""
    kind = type(c)
    count: int = getattr(c, "count", None) or INT_MAX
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
        matches = 1 if kind is m.ListInsert else abs(count) + abs(int(getattr(c, "rank", 0)))
        return (min(matches, length) + length / _SEARCHED_PER_MATCH) / m.WRITTEN_MAX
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


def _is_refusal(result: bytes) -> bool:
    return (
        bool(_LIMIT_ERROR.search(result)) and type(_MACHINE.decode_result(result)) is MachineError
    )


def with_advice(words: str, result: bytes) -> bytes:
    """Append `words` to `result` if it is the error of a count limit."""
    if words and _is_refusal(result):
        return _MACHINE.encode_error(
            Refused(_MACHINE.decode_result(result).message.removesuffix(words) + words)
        )
    return result
