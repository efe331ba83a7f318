"""Run one node as a process: set up logging, the event loop and signals, and shut down cleanly."""

import asyncio
import errno
import gc
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from msgspec.structs import replace

from concur._internal.event_loop import run_loop
from concur._internal.loggers import get_logger, log_to_stderr
from concur.errors import BadInput, ConcurError
from concur.serve.config import NodeConfig
from concur.serve.lifecycle.remedies import WrongCluster
from concur.serve.ops import profiler
from concur.serve.server import Server
from concur.serve.storage.disk import Displaced, SyncFailed
from concur.serve.storage.reserve import FULL
from concur.serve.system.fd_limits import raise_files_max
from concur.serve.system.gc_tuning import collect_periodically

log = get_logger("concur.serve")

EXIT_FAILED = 1
"""The exit status after a fatal error, such as a failed sync or an exception in a step."""

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
STOP_S, IDLE_S = 2.0, 0.5
"""`STOP_S` after a signal, a process counts as blocked once it uses next to no CPU for `IDLE_S`."""


def run(
    config: NodeConfig,
    *,
    initialise: bool = False,
    group: str | None = None,
    verbose: bool = False,
    while_stdin: bool = False,
) -> int:
    """Run the node until a signal or a fatal error stops it, and return the exit status.

    With `while_stdin`, the end of standard input also stops it. `initialise` first creates the
    storage of all groups, or only of `group`. Raises BadInput if the node cannot start.
    """
    log_to_stderr(config.node, logging.DEBUG if verbose else logging.INFO)
    raise_files_max()
    server = Server(replace(config, init=initialise and group is None))
    if initialise and group is not None:
        server.make_store(group)
    with _exit_if_blocked(server):
        return run_loop(lambda: serve(server, while_stdin))


@contextmanager
def _exit_if_blocked(server: Server) -> Iterator[None]:
    """End the process, as a crash would, if a hung disk keeps it from obeying a stop signal.

    A thread receives the signal, because the event loop may already be waiting for that disk.
    """
    ended = threading.Event()

    def watch() -> None:
        number = signal.sigwait(STOP_SIGNALS)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
        signal.raise_signal(number)  # for its usual handler
        ended.wait(STOP_S)
        used_s = time.process_time()
        while not ended.wait(IDLE_S):
            before_s, used_s = used_s, time.process_time()
            if used_s - before_s < IDLE_S / 100:
                directory = server.config.path(server.config.directory)
                why = f"its shutdown is blocked; check whether the disk of {directory} is stuck"
                os._exit(_report_failure(server, ConcurError(why)))

    mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)  # later threads inherit this
    threading.Thread(target=watch, name="concur-stop", daemon=True).start()
    try:
        yield
    finally:
        ended.set()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _may_pass(error: BaseException | None) -> bool:
    """Return whether a start failed for lack of space or memory, so that a later one may work."""
    while error is not None:
        if isinstance(error, SyncFailed) or getattr(error, "errno", None) in (*FULL, errno.ENOMEM):
            return True
        error = error.__context__
    return False


def _report_failure(server: Server, reason: BaseException | None) -> int:
    what = str(reason) if isinstance(reason, ConcurError | OSError) else repr(reason)
    print(f"concur: {server.config.node} stopped: {what}", file=sys.stderr, flush=True)
    return EXIT_FAILED


async def serve(server: Server, while_stdin: bool = False) -> int:
    loop = asyncio.get_running_loop()
    stop_reason: asyncio.Future[str] = loop.create_future()

    def request_stop(name: str) -> None:
        if not stop_reason.done():
            stop_reason.set_result(name)

    for number in STOP_SIGNALS:
        loop.add_signal_handler(number, request_stop, number.name)
    if while_stdin:
        loop.add_reader(0, request_stop, "standard input ended")
    # A node with empty storage may wait for its peers for any time, so a signal must end that too.
    starting = asyncio.create_task(server.start())
    stop_reason.add_done_callback(lambda _: starting.cancel())
    try:
        await starting
    except asyncio.CancelledError:
        if not stop_reason.done():
            raise
        log.info("shutting down: %s", stop_reason.result())
        return 0
    except (OSError, ConcurError) as error:
        if _may_pass(error):
            return _report_failure(server, error)
        if isinstance(error, OSError):
            node = server.config.node
            raise BadInput(f"{node}: {error}; check its addresses and directories") from None
        raise error if isinstance(error, BadInput) else BadInput(str(error)) from None
    # Objects created during start-up live forever, so exclude them from later collections.
    gc.collect()
    gc.freeze()
    collector = asyncio.create_task(collect_periodically())
    with profiler.sampling():
        try:
            events: list[asyncio.Future[Any]] = [stop_reason, *server.failures]
            await asyncio.wait(events, return_when=asyncio.FIRST_COMPLETED)
            failed = next((failure for failure in server.failures if failure.done()), None)
            if failed is not None:
                reason = failed.exception()
                if isinstance(reason, WrongCluster | Displaced):
                    raise reason
                return _report_failure(server, reason)
            log.info("shutting down: %s", stop_reason.result())
            await server.drain()
            return 0
        finally:
            collector.cancel()
            await server.stop()
