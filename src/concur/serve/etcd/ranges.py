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

if TYPE_CHECKING:
    from concur.serve.etcd.gateway import Gateway

T = TypeVar("T")

PART_ITEMS, PART_BYTES = 256, 256 << 10
"""A part of a response ends when it reaches either size."""
RESPONSE_BYTES_MAX = 512 << 20
TOO_LARGE = errors.Error(
    errors.Code.RESOURCE_EXHAUSTED,
    f"concur: the response exceeds {RESPONSE_BYTES_MAX >> 20} MiB; read it in pages, with a limit",
)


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

    A part that is None only ends a step.
    """
    encoded, size = [], 0
    try:
        for part in parts:
            if part is not None:
                encoded.append(call.codec.part(part, field))
                size += len(encoded[-1])
                gateway.building_bytes += len(encoded[-1])
            if size > RESPONSE_BYTES_MAX or gateway.is_full():
                call.finish(TOO_LARGE if size > RESPONSE_BYTES_MAX else errors.TOO_MANY_REQUESTS)
            if not call.open:
                return
            yield
        gateway.stamp(response, revision)
        call.send(call.codec.join(response, field, encoded))
        call.finish()
    finally:
        gateway.building_bytes -= size
