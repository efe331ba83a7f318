"""Serve a long list from the local replica. States are immutable, so its slices are consistent."""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeVar

from concur._internal.steps import sized_batches
from concur.machines import Refused
from concur.machines.coordination import Range, State
from concur.machines.coordination.commands import Item
from concur.machines.coordination.history import weight
from concur.machines.coordination.operations import scan
from concur.serve.etcd import errors
from concur.serve.etcd.calls import Call
from concur.serve.etcd.schema import pb
from concur.serve.etcd.translation import add_items
from concur.serve.net.budget import SMALL_BYTES

if TYPE_CHECKING:
    from concur.serve.etcd.gateway import Gateway

T = TypeVar("T")

PART_ITEMS, PART_BYTES = 256, 256 << 10
"""A part of a response ends when it reaches either size."""
RESPONSE_BYTES_MAX = 512 << 20
"""A response also has at most three quarters of the memory budget."""


def in_parts(values: Iterable[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Split `values` into lists that are quick to encode."""
    return sized_batches(values, size_of, PART_ITEMS, PART_BYTES)


def serve_range(gateway: "Gateway", call: Call, command: Range, state: State) -> Iterator[None]:
    """Answer `call` with the result of `command` on `state`, in steps."""
    response = pb.RangeResponse()

    def parts(pages: Iterable[list[Item]]) -> Iterator[Any]:
        left = command.limit if command.limit > 0 else None
        for page in pages:
            items = list(islice(page, left))
            if command.keys_only:
                items = [(item[0], b"", *item[2:]) for item in items]
            for some in in_parts(items, weight):
                yield sum(map(weight, some))
                add_items((message := pb.RangeResponse()).kvs, some)
                yield message
            if left is not None and (left := left - len(page)) < 0:
                response.more = True
                return
            yield None

    try:
        pages, response.count = yield from scan(state, command)
    except Refused as refused:
        call.finish(errors.of_machine(str(refused)))
        return
    yield from serve_parts(gateway, call, response, state.revision, "kvs", parts(pages))


def serve_parts(
    gateway: "Gateway", call: Call, response: Any, revision: int, field: str, parts: Iterable[Any]
) -> Iterator[None]:
    """Answer `call` with `response`, whose repeated `field` is that of all `parts`, in steps.

    A part that is None only ends a step. A number announces the size of the next part, which is
    built only when the memory budget has room for it.
    """
    encoded, size, flow, slicer = [], 0, call.connection.flow, gateway.slicer
    most = min(RESPONSE_BYTES_MAX, gateway.budget.limit * 3 // 4)
    try:
        for part in parts:
            wanted = part if type(part) is int else PART_BYTES * (size > SMALL_BYTES)
            if part is not None and type(part) is not int:
                encoded.append(call.codec.part(part, field))
                size += len(encoded[-1])
                flow.running_bytes += len(encoded[-1])
                flow.update()
            if size > most:
                call.finish(_too_large(most))
            if not call.open:
                return
            if (
                size + wanted > SMALL_BYTES
                and wanted
                and not flow.admits(call, wanted, slicer.resumer())
            ):
                slicer.suspend()
                yield
            elif type(part) is not int:
                yield
        gateway.stamp(response, revision)
        call.send(call.codec.join(response, field, encoded))
        call.finish()
    finally:
        flow.running_bytes -= size
        call.connection.flush_soon()


def _too_large(most: int) -> errors.Error:
    text = f"concur: the response exceeds {most >> 20} MiB; read it in pages, with a limit"
    return errors.Error(errors.Code.RESOURCE_EXHAUSTED, text)
