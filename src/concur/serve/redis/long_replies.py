"""Render replies with many elements in slices, so that the node goes on serving meanwhile."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from concur._internal.steps import SLICE_S, Steps, advance, pages
from concur.machines import Redis
from concur.machines.batch import RESULT_BYTES_MAX
from concur.messages import encode
from concur.serve.redis import replies as r
from concur.serve.redis.group_commands import ROWS
from concur.serve.redis.library_commands import PAIRS, POPPED_ELEMENTS
from concur.serve.redis.resp import array, bulk
from concur.serve.redis.transactions import ExecReply, part_replies
from concur.serve.system.environment import env

if TYPE_CHECKING:
    from concur.serve.redis.gateway import Gateway

LONG_BYTES = RESULT_BYTES_MAX
"""A longer result is rendered in slices. It is always the last of its batch."""

_PAGED = (
    *r.BULKS, *r.POPPED, *r.MAP, *r.SET, *r.SCORES, *r.SCORED_PAIRS, *r.ENTRIES, *r.INTEGERS, *ROWS,
    PAIRS,
)  # fmt: skip
_decode = Redis().decode_result


def render(reply: r.Reply, result: bytes) -> Steps[bytes]:
    """Return `reply(result)`."""
    if len(result) > LONG_BYTES and reply in r.SCANNED:
        found = _decode(result)
        cursor, names = (found[0], found[1:]) if type(found[0]) is int else (0, found)
        return array([bulk(b"%d" % cursor), (yield from _paged(r.BULKS[0], names))])
    if len(result) > LONG_BYTES and type(reply) is not ExecReply and reply in POPPED_ELEMENTS:
        key, *items = _decode(result)
        return array([bulk(key), (yield from _paged(POPPED_ELEMENTS[reply], items))])
    is_paged = len(result) > LONG_BYTES and (reply in _PAGED or type(reply) is ExecReply)
    if not is_paged or type(found := _decode(result)) is not tuple:
        return reply(result)
    if type(reply) is ExecReply:
        return array((yield from render_parts(reply.parts, found)))
    return (yield from _paged(reply, found))


def _paged(reply: r.Reply, found: Sequence[Any]) -> Steps[bytes]:
    count, rendered = 0, []
    for page in pages(found):
        yield
        header, _, items = reply(encode(page)).partition(b"\r\n")
        count += int(header[1:])
        rendered.append(items)
    return b"".join([b"%c%d\r\n" % (header[0], count), *rendered])


def render_parts(parts: Sequence[Any], results: Sequence[bytes]) -> Steps[list[bytes]]:
    """Return what `part_replies` does."""
    of, replies = iter(results), list[bytes]()
    for part in parts:
        if callable(part):
            replies.append((yield from render(part, next(of))))
        else:
            replies += part_replies([part], ())
        yield
    return replies


def render_last(
    gateway: "Gateway", segments: list[Any], results: list[bytes], done: Callable[[], None]
) -> None:
    """Replace a batch's last result and its reply function by the finished reply. Call `done`."""
    places = [(of, at) for *_, of in segments for at, reply in enumerate(of) if callable(reply)]
    replies, at = places[len(results) - 1]
    steps = render(replies[at], results[-1])
    results[-1] = encode(None)

    def run_slice() -> None:
        until_s = env.monotonic() + SLICE_S
        while (data := advance(steps)) is None:
            if env.monotonic() > until_s:
                gateway.soon(run_slice)
                return
        replies[at] = lambda _: data
        done()

    run_slice()
