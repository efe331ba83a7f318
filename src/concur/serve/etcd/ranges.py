"""Serve a long list from the local replica. States are immutable, so its slices are consistent."""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, TypeVar

from concur.machines import Refused
from concur.machines.coordination import Range, State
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
    part: list[T] = []
    size = 0
    for value in values:
        part.append(value)
        size += size_of(value)
        if size >= PART_BYTES or len(part) == PART_ITEMS:
            yield part
            part, size = [], 0
    if part:
        yield part


def serve_range(gateway: "Gateway", call: Call, command: Range, state: State) -> Iterator[None]:
    """Answer `call` with the result of `command` on `state`, in steps."""
    response, parts = pb.RangeResponse(), []
    size, left = 0, command.limit if command.limit > 0 else None
    try:
        pages, response.count = yield from scan(state, command)
        for page in pages:
            items = list(islice(page, left))
            if command.keys_only:
                items = [(item[0], b"", *item[2:]) for item in items]
            for some in in_parts(items, weight):
                add_items((message := pb.RangeResponse()).kvs, some)
                parts.append(call.codec.part(message, "kvs"))
                size += len(parts[-1])
                gateway.building_bytes += len(parts[-1])
                if size > RESPONSE_BYTES_MAX or gateway.is_full():
                    call.finish(
                        TOO_LARGE if size > RESPONSE_BYTES_MAX else errors.TOO_MANY_REQUESTS
                    )
                    return
                yield
            if left is not None and (left := left - len(page)) < 0:
                response.more = True
                break
            yield
            if not call.open:
                return
        gateway.stamp(response, state.revision)
        call.send(call.codec.join(response, "kvs", parts))
        call.finish()
    except Refused as refused:
        call.finish(errors.of_machine(str(refused)))
    finally:
        gateway.building_bytes -= size
