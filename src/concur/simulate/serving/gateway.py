"""A simulated gateway: the counterpart of `concur.serve.redis.gateway`, for any machine."""

from functools import partial
from typing import TYPE_CHECKING, Any

from concur.effects import Invoke, Ok, Outcome
from concur.machines import Batch
from concur.serve.pipeline.batch_pacer import Done, Lane
from concur.serve.pipeline.submission import batch_submitter
from concur.serve.redis.limits import Limits
from concur.simulate.hosts import NodeSlot, Task
from concur.simulate.serving.loop import Loop

if TYPE_CHECKING:
    from concur.simulate.serving.connection import Request

LIMITS = Limits()


class Gateway:
    """Merges requests into batches for the client node in `slot`, and splits the results."""

    def __init__(self, slot: NodeSlot, machine: Batch[Any]) -> None:
        self._host, self._world = slot.host, slot.host.world
        costs = self._world.costs.gateway
        assert costs is not None
        self._half_ns = costs.request_ns // 2  # one half to read a request, and one to reply
        self._slot, self._machine = slot, machine.inner
        loop = self._loop = Loop(slot)
        self._writes: Lane[Request] = Lane(
            lambda: self._send(self._writes), loop.soon, loop.later, LIMITS.writes_max
        )
        self._reads: Lane[Request] = Lane(
            lambda: self._send(self._reads), loop.soon, loop.later, LIMITS.reads_max
        )
        if self._host.write_behind:
            self._writes.pacer.sync_s = self._world.costs.disk.sync_ns / 1e9
        self._submit = batch_submitter(self._world.protocol, machine, self._invoke)
        self._last_op = 0
        self.waiting: dict[int, Done] = {}
        """The callback of each operation that the client node has yet to complete."""

    def receive(self, request: "Request") -> None:
        """Queue a request that has just arrived at the host."""
        read = self._machine.read_only(self._machine.recall(request.body))
        join = partial((self._reads if read else self._writes).join, request)
        self._slot.arrive(self._slot.envelope(Task(join, self._half_ns)))

    def _send(self, lane: "Lane[Request]") -> None:
        batch: list[Request] = []
        size = 0
        while lane.waiting and len(batch) < LIMITS.batch_keys_max and size < LIMITS.batch_bytes_max:
            batch.append(lane.waiting.popleft())
            size += len(batch[-1].body)
        if batch:
            self._world.count["gateway batches"] += 1
            done = lane.pacer.track(partial(self._on_outcome, lane, batch))
            self._submit(Batch.join([request.body for request in batch]), done)
        if lane.waiting:
            lane.pacer.request_batch()

    def _invoke(self, body: bytes, done: Done) -> None:
        self._last_op += 1
        self.waiting[self._last_op] = done
        self._loop.at(self._host.clock, Invoke(self._last_op, body))

    def complete(self, op: int, outcome: Outcome, time_ns: int) -> None:
        """Take the outcome of an operation from the client node."""
        self._loop.at(time_ns, Task(partial(self.waiting.pop(op), outcome)))

    def _on_outcome(self, lane: "Lane[Request]", batch: "list[Request]", outcome: Outcome) -> None:
        outcomes: list[Outcome] = [outcome] * len(batch)
        if type(outcome) is Ok:
            if lane is self._writes:
                lane.expect(len(batch))
            outcomes = [Ok(result) for result in Batch.split(outcome.result)]
            lane.waiting.extendleft(reversed(batch[len(outcomes) :]))  # the results filled up
        host = self._host
        for request, own in zip(batch, outcomes, strict=False):
            host.clock += self._half_ns * host.slow
            request.reply(own, host.clock)
        if lane.waiting:
            lane.pacer.request_batch()
