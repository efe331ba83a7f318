"""The Dask back end: a client of a `distributed` scheduler."""

import asyncio
import logging
import ssl
import warnings
from collections.abc import Callable, Collection
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import dask
import distributed
from distributed.versions import VersionMismatchWarning

from concur._platform.backends.engine import Engine, WorkerLost, one_line
from concur._platform.backends.own_cluster import KEY_FILE
from concur._platform.backends.worker import interrupt
from concur.errors import BadInput, InputWarning

ANSWER_S = 8.0
"""How long the scheduler and the workers may take to answer a request."""


class DaskEngine(Engine):
    """The workers of the scheduler at `address`. Each worker process runs one task at a time.

    `key_file` is that of a cluster from `start_cluster`. Without it, Dask's configuration applies.
    """

    def __init__(self, address: str, key_file: Path | None = None, waits: bool = True) -> None:
        self._address = address
        self._security = None if key_file is None else _security(key_file)
        self._waits = waits

    def open(self, stack: ExitStack) -> None:
        for logger in map(logging.getLogger, ("distributed", "distributed.client")):
            stack.callback(logger.setLevel, logger.level)
            logger.setLevel(logging.CRITICAL + 1)
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", VersionMismatchWarning)  # of unrelated packages
                self._client = distributed.Client(
                    self._address, timeout=ANSWER_S, set_as_default=False, security=self._security
                )
        except Exception as error:
            raise BadInput(
                f"address {self._address}: {one_line(error)}, expected a Dask scheduler"
            ) from None
        stack.callback(self._close)
        self._executor = self._client.get_executor(pure=False)
        if not self.slots():
            problem = f"the Dask scheduler at {self._address} has no workers"
            if not self._waits:
                raise BadInput(f"{problem}; start one on each machine first")
            warnings.warn(f"{problem}; waiting for one", InputWarning, stacklevel=1)

    def slots(self) -> int:
        try:
            return len(self._client.nthreads(callback_timeout=ANSWER_S))
        except TimeoutError:
            return 1  # the scheduler is busy; the pool asks again soon
        except Exception as error:
            raise self._lost(error) from None

    def submit(self, function: Callable[..., Any], *arguments: Any) -> Future[Any]:
        try:
            future: Future[Any] = self._executor.submit(function, *arguments)
        except Exception as error:
            raise self._lost(error) from None
        return future

    def worker_names(self) -> dict[str, str]:
        """Return the name of each worker by its address."""
        try:
            workers = self._client.sync(self._client.scheduler.identity, n_workers=-1)["workers"]
        except Exception as error:
            raise self._lost(error) from None
        return {address: str(worker["name"]) for address, worker in workers.items()}

    async def run_on(
        self,
        worker: str,
        function: Callable[..., Any],
        *arguments: Any,
        within_s: float | None = None,
    ) -> Any:
        """Call `function` once, on the event loop of `worker`. Raises WorkerLost."""

        async def run() -> Any:  # on its own loop, the client's methods return awaitables
            return (await self._client.run(function, *arguments, workers=[worker]))[worker]

        try:
            future = asyncio.run_coroutine_threadsafe(run(), self._client.loop.asyncio_loop)
            return await asyncio.wait_for(asyncio.wrap_future(future), within_s)
        except Exception as error:
            raise WorkerLost(f"lost the Dask worker {worker}: {one_line(error)}") from None

    def worker_died(self, error: BaseException) -> bool:
        return isinstance(error, distributed.KilledWorker)

    def abandon(self, batch: str, futures: Collection[Future[Any]]) -> None:
        with suppress(Exception):  # the scheduler may be gone
            for future in futures:
                future.cancel()
            # Dask cancels only tasks that have not started.
            self._client.run(interrupt, batch, on_error="ignore", callback_timeout=ANSWER_S)

    def _close(self) -> None:
        with suppress(OSError):
            self._client.close(timeout=ANSWER_S)

    def _lost(self, error: Exception) -> BadInput:
        return BadInput(f"address {self._address}: lost the Dask scheduler: {one_line(error)}")


class _Security(distributed.Security):  # type: ignore[misc]
    """Dask's TLS settings, with listeners that take a bare end of the stream as a clean close.

    Dask closes connections without `close_notify`, and OpenSSL then sends an alert. If that write
    fails, the thread's next read of any connection fails too, probably from a stale OpenSSL error,
    and the scheduler drops a healthy worker. Dask's frames have lengths, which reveal a truncation.
    """

    def get_listen_args(self, role: str) -> dict[str, Any]:
        arguments: dict[str, Any] = super().get_listen_args(role)
        # OpenSSL 1.1.1 lacks the option, and sends no such alert.
        arguments["ssl_context"].options |= getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
        return arguments


def _security(key_file: Path) -> Any:
    """Return mutual TLS in which one self-signed certificate serves as everyone's."""
    roles = ("client", "scheduler", "worker")
    files = {f"tls_{role}_{part}": str(key_file) for role in roles for part in ("key", "cert")}
    return _Security(require_encryption=True, tls_ca_file=str(key_file), **files)


def start_cluster(jobs: int, folder: str) -> tuple[str, object]:
    """Start a scheduler and `jobs` workers on loopback. Return the address and the cluster.

    They admit only those who can read a new key, in the file `KEY_FILE` of the private `folder`.
    """
    temporary = distributed.Security.temporary()
    key_file = Path(folder, KEY_FILE)
    key_file.write_text(temporary.tls_client_key + temporary.tls_client_cert)
    dask.config.set(
        {
            "temporary-directory": folder,
            "distributed.scheduler.http.routes": [],
            "distributed.worker.http.routes": [],
            "distributed.worker.profile.enabled": False,
        }
    )
    # With an explicit host, Dask does not look for the interface that leads to the internet.
    cluster = distributed.LocalCluster(
        host="127.0.0.1",
        security=_security(key_file),
        n_workers=jobs,
        threads_per_worker=1,
        memory_limit=0,
        dashboard_address=None,
        scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},  # else it takes port 8787 anyway
    )
    return cluster.scheduler_address, cluster
