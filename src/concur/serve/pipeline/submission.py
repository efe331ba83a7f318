"""Submit batches of client commands to a protocol, in the form that its ordering calls for.

The Redis gateway and the Python client collect commands into batches (`concur.machines.batch`). A
protocol that orders commands treats a batch as one opaque command. A protocol that declares
`ordering="none"` has no log entry to share, and must inspect each command, for example to find its
key. Its nodes therefore run the plain machine, and receive a batch's commands one at a time.

A command that the protocol does not serve (`Protocol.serves`), or that a node is too old or too
full for (`concur.serve.pipeline.gate`), never reaches it. The command gets an error result, and the
rest of its batch runs.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec import Raw, msgpack

from concur.base import Protocol
from concur.effects import Definite, Indefinite, Ok, Outcome
from concur.errors import BadInput
from concur.features import ANNOUNCED, QUOTAS
from concur.machines import Machine, Redis, Refused
from concur.machines.base import Full
from concur.machines.batch import RESULT_BYTES_MAX, Batch, Malformed
from concur.machines.coordination.commands import Renew
from concur.machines.redis import DeleteOverdue, InDatabase, LiftLimits, Tick, Usage
from concur.machines.redis.transactions import member
from concur.messages import decode, encode
from concur.parts.client import FULL
from concur.parts.transactions import steps
from concur.serve.pipeline.batch_pacer import Done, Lane, Later
from concur.serve.pipeline.gate import Gate

Submit = Callable[[bytes, Done], None]

HOLD_S = 0.02
"""How often a held batch tries its session again."""

PART_BYTES_MIN = 16 << 10
"""A store just below its quota still admits this much at once: most writes replace other data."""


def node_machine(protocol: Protocol, batch: Batch[Any]) -> Machine[Any, Any]:
    """Return the machine that the nodes of `protocol` run: `batch`, or its inner machine."""
    return batch.inner if protocol.tags.ordering == "none" else batch


class Window:
    """Holds the batches for which a client's session has no room, until another batch has ended.

    A session is shared by reads, writes and the node's own commands, each with a pacer of its own.
    While one write is late, as in a fail-over, together they can use up its window. The pacers
    bound the held batches. With `later`, a batch also waits for the commands of other submitters.
    """

    def __init__(self, invoke: Submit, later: Later | None = None) -> None:
        self._invoke, self._later, self._in_flight = invoke, later, 0
        self._held: list[tuple[bytes, Done]] = []
        self._is_timed = False

    def submit(self, batch: bytes, done: Done) -> None:
        self._in_flight += 1
        self._invoke(batch, partial(self._on_outcome, batch, done))

    def _on_outcome(self, batch: bytes, done: Done, outcome: Outcome) -> None:
        self._in_flight -= 1
        if outcome is FULL and (self._in_flight or self._later):
            if self._later and not self._is_timed:
                self._is_timed = True
                self._later(HOLD_S, self._on_timeout)
            self._held.append((batch, done))
            return
        if self._held:
            self._resubmit()
        done(outcome)

    def _on_timeout(self) -> None:
        self._is_timed = False
        self._resubmit()

    def _resubmit(self) -> None:
        held, self._held = self._held, []
        for each in held:
            self.submit(*each)


def divert_growth(gate: Gate, writes: Lane[Any], to: Lane[Any], in_order: bool = False) -> None:
    """While growth is slowed down, move it to a lane of its own, so that other writes pass it.

    With `in_order`, the writes that are queued behind it follow it, except renewals of leases.
    """
    if not gate.room.throttle.is_active:
        while to.waiting:  # later writes must not overtake these
            writes.waiting.appendleft(to.waiting.pop())
        return
    follows = False
    for _ in range(len(writes.waiting)):
        request = writes.waiting.popleft()
        commands = gate.machine.recall(Batch.join([request.body]))
        if gate.machine.may_grow(commands) or (follows and type(commands[0]) is not Renew):
            to.join(request)
            follows = in_order
        else:
            writes.waiting.append(request)


def prepended(bodies: list[bytes], batch: bytes) -> bytes:
    """Return `batch` with the encoded commands `bodies` at its start."""
    return msgpack.encode([*map(Raw, bodies), *msgpack.decode(batch, type=list[Raw])])


def batch_submitter(
    protocol: Protocol, machine: Batch[Any], invoke: Submit, gate: Gate | None = None
) -> Submit:
    """Return a function that submits a batch through `invoke`, which calls a client node."""
    ordered = protocol.tags.ordering != "none"
    submit = invoke if ordered else partial(submit_singly, invoke)
    if gate is not None:
        submit = partial(submit_gated, gate, ordered, submit)
        if ordered and not protocol.unserved(machine.inner.name, (Usage,)):
            gate.room.read_usage = partial(_read_usage, machine, submit)
        submit = partial(submit_fitting, gate, submit)
    if protocol.serves is None:
        return submit

    def unserved(command: Any) -> str:
        why = protocol.unserved(machine.inner.name, (type(command),))
        if why and type(machine.inner) is Redis:  # its clients do not know the machine's names
            why += "; for other commands, scripts and databases, use a protocol such as raft"
        return f"{protocol.label} {why}" if why else ""

    return partial(submit_except, machine, unserved, submit)


def submit_fitting(gate: Gate, submit: Submit, batch: bytes, done: Done) -> None:
    """Submit a batch, without the commands that add data if the cluster has no room for it."""
    machine, room = gate.machine, gate.room

    def grows(each: Any) -> bool:
        return machine.may_grow((each,)) and each not in room.owed

    def on_verdict(why: str) -> None:
        part = batch
        if room.credit is not None and room.credit <= 0:
            part = _first_part(machine, batch, room.quota_left)
        if why:
            submit_except(machine, lambda each: why * grows(each), submit, part, done, Full)
        else:
            submit(part, done)

    def on_paced(why: str) -> None:
        if why:
            on_verdict(why)
        else:
            room.admit(len(batch), on_verdict)

    if room.is_ample or not machine.may_grow(machine.recall(batch)):
        submit(batch, done)
    else:
        room.throttle.admit(len(batch), on_paced)


def _first_part(machine: Batch[Any], batch: bytes, quota_left: int) -> bytes:
    """Return the commands of `batch` that one read of the quota can decide.

    They end where the store may have become full, or where a full one may have room again. The
    caller submits the rest anew, as after any batch that was cut short.
    """
    bodies, size, may_have_freed = msgpack.decode(batch, type=list[Raw]), 0, False
    for position, command in enumerate(machine.recall(batch)):
        if machine.may_grow((command,)):
            if may_have_freed if quota_left < 0 else size > max(quota_left, PART_BYTES_MIN):
                return msgpack.encode(bodies[:position])
            size += len(bodies[position])
        elif not (machine.read_only((command,)) or _is_preamble(machine, command)):
            may_have_freed = True
    return batch


def _is_preamble(machine: Batch[Any], command: Any) -> bool:
    """Return whether a submitter prepends `command`, so that a cut after it makes no progress."""
    if type(command) is InDatabase:
        _, command = member(machine.inner, command.body)
    return type(command) in (Tick, DeleteOverdue, LiftLimits)


def submit_to_shards(gate: Gate, invoke: Submit, body: bytes, done: Done) -> None:
    """Like `submit_fitting`, for a command or a step of a sharded store."""
    if gate.room.is_ample:
        grows = False
    elif body.startswith(steps.PREFIX):
        step = decode(body[1:], steps.Step)
        grows = type(step) is steps.Attempt and any(v != encode(None) for _, v in step.writes)
    else:
        grows = gate.machine.inner.may_grow(gate.machine.inner.recall(body))
    if grows and (why := gate.room.refusal(len(body))):
        done(Definite(why))
    else:
        invoke(body, done)


def _read_usage(machine: Batch[Any], submit: Submit, done: Callable[[Any], None]) -> None:
    def on_outcome(outcome: Outcome) -> None:
        done(machine.decode_result(Batch.split(outcome.result)[0]) if type(outcome) is Ok else None)

    submit(machine.encode((Usage(),)), on_outcome)


def submit_gated(gate: Gate, ordered: bool, submit: Submit, batch: bytes, done: Done) -> None:
    """Submit the commands of a batch that pass `gate`, and give the others error results."""
    machine = gate.machine
    commands = machine.recall(batch)
    needed = machine.inner.level_of(commands)
    if Malformed in map(type, commands) or gate.refusal(needed, commands):
        rest = partial(submit_gated, gate, ordered, submit)
        submit_except(machine, gate.refusal_of, rest, batch, done)
        return
    # Every release that knows the mark understands the Redis commands that preceded it.
    mark = gate.level >= ANNOUNCED and (needed >= ANNOUNCED or type(machine.inner) is not Redis)
    if (mark or needed > gate.used) and not machine.read_only(commands):
        gate.use(needed)
        if needed >= QUOTAS and isinstance(machine.inner, Redis):  # it may set the quota
            done = partial(_without_credit, gate, done)
        if mark and ordered:
            batch = machine.checked(batch, needed)
            done = partial(_without_result_of_mark, len(commands), done)
    submit(batch, done)


def _without_credit(gate: Gate, done: Done, outcome: Outcome) -> None:
    gate.room.credit = 0
    done(outcome)


def _without_result_of_mark(count: int, done: Done, outcome: Outcome) -> None:
    """Pass on at most `count` results. A replica of an earlier release also answers the mark.

    A new node marks its batches until it has heard that the cluster has such a replica.
    """
    if isinstance(outcome, Ok) and Batch.length(outcome.result) > count:
        outcome = Ok(msgpack.encode(Batch.split(outcome.result)[:count]))
    done(outcome)


def submit_except(
    machine: Batch[Any], refusal: Callable[[Any], str], submit: Submit, batch: bytes, done: Done,
    kind: type[Refused] = Refused,
) -> None:  # fmt: skip
    """Submit the valid commands of a batch that have no `refusal`. The others get error results."""
    served, errors = [], {}
    commands = zip(machine.recall(batch), msgpack.decode(batch, type=list[Raw]), strict=True)
    for position, (command, body) in enumerate(commands):
        if type(command) is Malformed:
            errors[position] = machine.encode_error(BadInput(command.words))
        elif why := refusal(command):
            errors[position] = machine.encode_error(kind(why))
        else:
            served.append(bytes(body))

    def on_outcome(outcome: Outcome) -> None:
        if isinstance(outcome, Ok):
            results = Batch.split(outcome.result)
            for position, error in errors.items():
                if position <= len(results):  # otherwise the batch was cut short before it
                    results.insert(position, error)
            outcome = Ok(msgpack.encode(results))
        done(outcome)

    if not errors:
        submit(batch, done)
    elif served:
        submit(Batch.join(served), on_outcome)
    else:  # callers expect the outcome in a later turn of the loop
        asyncio.get_running_loop().call_soon(done, Ok(msgpack.encode(list(errors.values()))))


def submit_singly(invoke: Submit, batch: bytes, done: Done) -> None:
    """Submit the commands of a non-empty batch in order, and report one outcome for all of them.

    As in `Batch`, the rest is skipped once the results reach `RESULT_BYTES_MAX`. A failure after
    the first command is indefinite, because a part of the batch has taken effect.
    """
    bodies = msgpack.decode(batch, type=list[Raw])
    results: list[bytes] = []

    def on_outcome(size: int, outcome: Outcome) -> None:
        if not isinstance(outcome, Ok):
            done(Indefinite(outcome.error) if results else outcome)
            return
        results.append(outcome.result)
        size += len(outcome.result)
        if len(results) < len(bodies) and size < RESULT_BYTES_MAX:
            invoke(bytes(bodies[len(results)]), partial(on_outcome, size))
        else:
            done(Ok(msgpack.encode(results)))

    invoke(bytes(bodies[0]), partial(on_outcome, 0))
