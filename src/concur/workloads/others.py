"""Workloads for the register, counter, lock and queue machines, and a generic one for any
machine.
"""

from typing import Any

from concur._internal.rng import Stream
from concur.errors import BadInput
from concur.machines import Machine, counter, lock, queue, register
from concur.machines.load import load
from concur.machines.sampling import Sampler
from concur.workloads.base import PresetScript, Workload, WritingScript, WritingWorkload


class RegisterScript(WritingScript):
    _workload: "RegisterMix"

    def choose(self, result: bytes | None) -> Any:
        self._note_read(result)
        kind = next(self._stream) * 100 >> 32
        if kind < 50:
            self._reading = "register"
            return register.Read()
        value = self._values.next()
        if kind < 80 or self._workload.plain:
            self._seen["register"] = value
            return register.Write(value)
        return register.Cas(self._seen.get("register"), value)


class RegisterMix(WritingWorkload, frozen=True, kw_only=True):
    """A register workload: 50% reads, 30% writes and 20% compare-and-sets of the last value seen.

    Parameters
    ----------
    value_bytes : int, default 16
        The size of each written value. Values are unique.
    plain : bool, default False
        Send writes in place of the compare-and-sets.
    name, think_s, rate, rate_total
        See `Workload`.
    """

    script = RegisterScript
    machine_name = "register"
    summary = "reads, writes and compare-and-sets of one register, all values unique"

    plain: bool = False

    def command_types(self) -> tuple[type, ...]:
        return (register.Read, register.Write) if self.plain else super().command_types()


class CounterScript(PresetScript):
    _workload: "CounterMix"

    def choose(self, result: bytes | None) -> Any:
        kind = next(self._stream) * 100 >> 32
        if kind < 20:
            return counter.Read()
        amount = 1 + (next(self._stream) * self._workload.amount_max >> 32)
        return counter.Add(amount) if kind < 60 else counter.FetchAdd(amount)


class CounterMix(Workload, frozen=True, kw_only=True):
    """A counter workload: 20% reads, 40% adds and 40% fetch-and-adds.

    Parameters
    ----------
    amount_max : int, default 3
        Each addition has a random amount from 1 to this value.
    name, think_s, rate, rate_total
        See `Workload`.
    """

    script = CounterScript
    machine_name = "counter"
    summary = "reads, additions and fetch-and-adds"

    amount_max: int = 3

    def check(self) -> None:
        self.require("amount_max", 1 <= self.amount_max <= counter.AMOUNT_MAX, "1 or more")


class LockScript(PresetScript):
    """Tries to acquire the lock, then releases it. After a lost reply, queries the holder."""

    _last: Any = None

    def choose(self, result: bytes | None) -> Any:
        owner = f"client-{self._index}"
        match self._last, result and self._decode(result):
            case _ if result is None:
                self._last = lock.Acquire(owner) if self._last is None else lock.Holder()
            case lock.Acquire(), int(token):
                self._last = lock.Release(owner, token)
            case lock.Holder(), (holder, token) if holder == owner:
                self._last = lock.Release(owner, token)
            case _:
                self._last = lock.Acquire(owner) if next(self._stream) * 4 >> 32 else lock.Holder()
        return self._last


class LockCycle(Workload, frozen=True, kw_only=True):
    """A lock workload: each client acquires and releases the lock, and sometimes queries its
    holder.

    Parameters
    ----------
    name, think_s
        See `Workload`. Commands depend on earlier results, so `rate` and `rate_total` are not
        allowed.
    """

    script = LockScript
    machine_name = "lock"
    summary = "acquire and release of one lock"
    needs_results = True


class QueueScript(WritingScript):
    _workload: "QueueMix"

    def choose(self, result: bytes | None) -> Any:
        name = f"queue-{1 + (next(self._stream) * self._workload.queues >> 32)}"
        kind = next(self._stream) * 100 >> 32
        if kind < 40:
            return queue.Enqueue(name, self._values.next())
        if kind < 88:
            return queue.Dequeue(name)
        return queue.Peek(name) if kind < 96 else queue.Length(name)


class QueueMix(WritingWorkload, frozen=True, kw_only=True):
    """A queue workload: 40% enqueues, 48% dequeues, 8% peeks and 4% length queries.

    Dequeues slightly outnumber enqueues, so queues stay short and are sometimes empty.

    Parameters
    ----------
    queues : int, default 3
        The number of queues.
    value_bytes : int, default 16
        The size of each enqueued value. Values are unique.
    name, think_s, rate, rate_total
        See `Workload`.
    """

    script = QueueScript
    machine_name = "queue"
    summary = "enqueues and dequeues of a few queues, all values unique"

    queues: int = 3

    def check(self) -> None:
        super().check()
        self.require_keys("queues")


class DrawnScript(PresetScript):
    def __init__(self, workload: "Drawn", index: int, clients: int, seed: int) -> None:
        super().__init__(workload, index, clients, seed)
        self._sampler = Sampler(workload.machine())

    def choose(self, result: bytes | None) -> Any:
        return self._sampler.draw(self._stream)


class Drawn(Workload, frozen=True, kw_only=True):
    """A workload for any machine, with random commands generated from the types of their fields.

    It is slower than the other workloads, and its values are not unique.

    Parameters
    ----------
    of : Machine or str
        The machine, or its path as `package.module:Class`.
    name, think_s, rate, rate_total
        See `Workload`.
    """

    script = DrawnScript
    summary = "commands drawn from their field types"

    of: Machine[Any, Any] | str

    def machine(self) -> Machine[Any, Any]:
        return load(self.of)

    def check(self) -> None:
        try:
            Sampler(load(self.of)).draw(Stream(0, "trial"))
        except BadInput as error:
            raise BadInput(f"workload {self.name}: {error}") from None
