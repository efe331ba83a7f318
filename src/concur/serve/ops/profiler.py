"""Where a node's CPU time goes, by layer.

After every `EVERY_S` of CPU time that this process has used, a signal looks at what runs, and the
time since the last look counts for that layer. It is the layer of the innermost module that has
one: what helps everybody, such as values or the codec, counts for whoever called it. That costs
some microseconds each time, under a thousandth, so it is always on.
"""

import signal
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType, FunctionType
from typing import Any

EVERY_S = 0.01

LAYERS = {
    "concur.serve.redis": "gateway",
    "concur.serve.redis.resp": "gateway",
    "concur.serve.batch_pacer": "gateway",
    "concur.machines": "machine",
    "concur.sessions": "machine",
    "concur.parts.client": "client node",
    "concur.parts": "protocol",
    "concur.protocols": "protocol",
    "concur.node": "protocol",
    "concur.serve.host": "host",
    "concur.serve.storage.store": "journal",
    "concur.serve.storage.journal": "journal",
    "concur.serve.storage.disk": "journal",
    "concur.serve.storage.snapshots": "snapshots",
    "concur.serve.server": "transport",  # it decodes what comes in
    "concur.serve.net.links": "transport",
    "concur.serve.net.transport": "transport",
    "concur.serve.ops.admin": "admin",
    "concur.serve.ops.http": "admin",
}
"""By module, or the package that it is in."""
LOOP = "event loop"
"""The loop itself, what the kernel does for it, and all that has no layer."""

cpu_s: defaultdict[str, float] = defaultdict(float)
"""Seconds of CPU time of this process while it was `watched`."""
_looked_s = 0.0


@contextmanager
def watched() -> Iterator[None]:
    """Count. In the main thread, where signals are handled; the handler stays, for a signal that is
    still on its way. An interpreter that ends takes all handlers away first, and a timer that went
    on would kill it then."""
    global _looked_s
    _looked_s = time.process_time()
    signal.signal(signal.SIGPROF, _look)
    signal.setitimer(signal.ITIMER_PROF, EVERY_S, EVERY_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def framed(function: Callable[..., None], module: str) -> Callable[..., None]:
    """`function`, whose time counts for `module` even where that is translated to C, and so has no
    frames (`concur.compiled`)."""

    def call(*arguments: Any) -> None:
        function(*arguments)

    return FunctionType(call.__code__, {"__name__": module}, closure=call.__closure__)


def _look(number: int, frame: FrameType | None) -> None:
    global _looked_s
    now_s = time.process_time()
    cpu_s[layer_of(frame)] += now_s - _looked_s
    _looked_s = now_s


def layer_of(frame: FrameType | None) -> str:
    """The layer that runs in `frame`."""
    if frame is not None and _begins(frame):
        frame = frame.f_back
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        while module:
            if module in LAYERS:
                return LAYERS[module]
            module = module.rpartition(".")[0]
        frame = frame.f_back
    return LOOP


def _begins(frame: FrameType) -> bool:
    """Whether a function has only just been called. Python handles signals between instructions, so
    the time until then was its caller's: the event loop's, if that was waiting in the kernel."""
    code = frame.f_code
    return frame.f_lasti <= 2 * (1 + len(code.co_cellvars) + bool(code.co_freevars))
