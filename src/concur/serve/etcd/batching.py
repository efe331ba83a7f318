"""Merge the commands that arrive together into batches, which share a log entry and a sync.

Reads are batched apart from writes, because protocols have faster paths for them. The gateway never
submits a command again unless the machine says that it has not executed it.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from concur.effects import Definite, Ok, Outcome
from concur.errors import BadInput
from concur.machines import Batch, MachineError
from concur.machines.coordination import Coordination
from concur.serve.etcd import errors
from concur.serve.etcd.calls import Call
from concur.serve.etcd.errors import Error
from concur.serve.etcd.limits import Limits
from concur.serve.pipeline.batch_pacer import Lane
from concur.serve.pipeline.gate import Gate
from concur.serve.pipeline.submission import Submit, divert_growth
from concur.sessions import IN_FLIGHT_MAX
from concur.status import OVERLOADED

MACHINE = Coordination()


class Request(NamedTuple):
    """A command that waits for its result. It is dropped if `call` closes before it is sent."""

    body: bytes
    keys: int
    call: Call | None
    done: Callable[[Any], None]
    """Takes the result, or an `Error`. It must not raise."""


class Batcher:
    """Submits commands of the coordination machine, and hands out their results."""

    def __init__(self, submit: Submit, limits: Limits, gate: Gate) -> None:
        self._submit, self._limits, self._gate = submit, limits, gate
        loop = asyncio.get_running_loop()
        # Together they stay below a session's limit, since the node submits commands of its own.
        self.writes: Lane[Request] = Lane(
            lambda: self._send(self.writes), loop.call_soon, loop.call_later, IN_FLIGHT_MAX // 2
        )
        self.reads: Lane[Request] = Lane(
            lambda: self._send(self.reads), loop.call_soon, loop.call_later, IN_FLIGHT_MAX // 2 - 2
        )
        self.slowed: Lane[Request] = Lane(
            lambda: self._send(self.slowed), loop.call_soon, loop.call_later, 1
        )
        self.pending = self.pending_bytes = self.batches = self.commands = 0

    def add(self, request: Request, read_only: bool) -> None:
        """Queue `request` for the next batch."""
        self.pending += 1
        self.pending_bytes += len(request.body)
        (self.reads if read_only else self.writes).join(request)

    def _send(self, lane: Lane[Request]) -> None:
        if lane is self.writes:
            divert_growth(self._gate, lane, self.slowed)
        batch: list[Request] = []
        keys_left, bytes_left = self._limits.batch_keys_max, self._limits.batch_bytes_max
        while lane.waiting and keys_left > 0 and bytes_left > 0:
            request = lane.waiting.popleft()
            if request.call is None or request.call.open:
                batch.append(request)
                keys_left -= request.keys
                bytes_left -= len(request.body)
            else:
                self._release(request)
        if batch:
            self.batches += 1
            self.commands += len(batch)
            done = lane.pacer.track(partial(self._on_outcome, lane, batch))
            self._submit(Batch.join([request.body for request in batch]), done)
        if lane.waiting:
            lane.pacer.request_batch()

    def _on_outcome(self, lane: Lane[Request], batch: list[Request], outcome: Outcome) -> None:
        if type(outcome) is Ok and lane is self.writes:  # reads gain nothing from group commit
            lane.expect(len(batch))
        results = _results(outcome, len(batch))
        lane.waiting.extendleft(reversed(batch[len(results) :]))  # the results had filled up
        for request, result in zip(batch, results, strict=False):
            self._release(request)
            request.done(result)
        if lane.waiting:
            lane.pacer.request_batch()

    def _release(self, request: Request) -> None:
        self.pending -= 1
        self.pending_bytes -= len(request.body)


def _results(outcome: Outcome, count: int) -> list[Any]:
    error: Error = errors.TIMED_OUT
    if type(outcome) is Ok:
        try:
            results = map(MACHINE.decode_result, Batch.split(outcome.result))
            return [errors.of_result(r) if type(r) is MachineError else r for r in results]
        except BadInput:  # the batch as a whole has an error for its result
            error = errors.TIMED_OUT
    elif type(outcome) is Definite:
        error = errors.TOO_MANY_REQUESTS if OVERLOADED in outcome.error else errors.NO_LEADER
    return [error] * count
