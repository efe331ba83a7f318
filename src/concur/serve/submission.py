"""Submit batches of client commands to a protocol, in the form that its ordering calls for.

The Redis gateway and the Python client collect commands into batches (`concur.machines.batch`). A
protocol that orders commands treats a batch as one opaque command. A protocol that declares
`ordering="none"` has no log entry to share, and must inspect each command, for example to find its
key. Its nodes therefore run the plain machine, and receive a batch's commands one at a time.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec import Raw, msgpack

from concur.base import Protocol
from concur.effects import Indefinite, Ok, Outcome
from concur.machines import Machine
from concur.machines.batch import RESULT_BYTES_MAX, Batch
from concur.serve.batch_pacer import Done

Submit = Callable[[bytes, Done], None]


def node_machine(protocol: Protocol, batch: Batch[Any]) -> Machine[Any, Any]:
    """Return the machine that the nodes of `protocol` run: `batch`, or its inner machine."""
    return batch.inner if protocol.tags.ordering == "none" else batch


def batch_submitter(protocol: Protocol, invoke: Submit) -> Submit:
    """Return a function that submits a batch through `invoke`, which calls a client node."""
    return partial(submit_singly, invoke) if protocol.tags.ordering == "none" else invoke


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
