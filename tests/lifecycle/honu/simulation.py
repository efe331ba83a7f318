"""Run real Honu databases in one thread and on virtual time.

`honu.open` gets a driver whose event loop belongs to the in-memory network, and a call that would
block runs the simulation instead. The files are real. Tokens and inodes belong to a `Machine`.
"""

import logging
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from random import Random
from unittest.mock import patch

from concur.honu import identity, maintenance, namespace
from concur.honu.replication import driver
from concur.honu.store import Store
from concur.node import SECOND
from concur.protocols.honu.pull_messages import Piece, PullReply
from concur.serve.system.environment import env
from tests.lifecycle.network import Clock, Network, NetworkLoop
from tests.lifecycle.oracle import Violation
from tests.lifecycle.simulation import EPOCH_NS


@dataclass
class Machine:
    """A computer with one database. A disk image keeps `inode` and `path`."""

    ip: str
    inode: int
    path: str
    tokens: set = field(default_factory=set)


class Loop(NetworkLoop):
    def __init__(self, simulation, machine):
        super().__init__(simulation.network, machine.ip)
        self.simulation, self.machine = simulation, machine

    def _run_ready(self, *, shutdown=False):
        with self.simulation.on(self.machine):
            super()._run_ready(shutdown=shutdown)

    def kill(self):
        self.stopped = True
        for each in list(self.sockets):
            each.abort()


class Driver(driver.Core):
    """Takes the place of the driver's thread. `on_pull` runs after each step that may merge."""

    def __init__(self, simulation, store, *arguments):
        super().__init__(store, *arguments)
        self.loop = Loop(simulation, simulation.machine)
        self.on_pull = lambda: None
        store.services.callback(self._stop)
        self._complete(self.start())

    def _complete(self, coroutine):
        task = self.loop.create_task(coroutine)
        self.loop.network.clock.run(60, task.done)
        task.result()

    def _stop(self):
        if not self.loop.stopped:
            self._complete(self.stop())
        self.loop.kill()
        self.loop.shut_down()

    def _deliver(self, source, message):
        super()._deliver(source, message)
        if isinstance(message, PullReply | Piece):
            self.on_pull()


class Simulation(ExitStack):
    """Replaces the operating system inside a `with` block. It is also `identity.host`."""

    def __init__(self, seed, log=None):
        super().__init__()
        self.clock = Clock()
        self.network = Network(self.clock, seed)
        self.machine = None
        """The machine whose code is running."""
        self.violation = None
        """The first one found inside a site's event loop, which would swallow an exception."""
        self.rolls_back = False
        """Whether a machine is rolled back with its memory. If not, no site may report that."""
        self.restores = False
        """Whether a directory was restored or copied. If not, no site may report a later state."""
        self._rng = Random(f"system {seed}")
        self._log = log

    def __enter__(self):
        system = {
            "wall_ns": self.wall_ns,
            "monotonic": lambda: self.now,
            "uptime_ns": lambda: self.clock.now,
            "random_bytes": self._rng.randbytes,
        }
        logger, handler = logging.getLogger("concur"), logging.Handler()
        handler.emit = self._emit
        for target, values in (
            (env, system),
            (identity, {"host": self}),
            (namespace, {"time_ns": self.wall_ns}),
            (maintenance, {"time_ns": self.wall_ns}),
            (driver, {"Driver": lambda *arguments: Driver(self, *arguments)}),
            (Store, {"wait": lambda *arguments: self._wait(*arguments)}),
            (logger, {"handlers": [handler], "propagate": False}),
        ):
            self.enter_context(patch.multiple(target, **values))
        self.callback(logger.setLevel, logger.level)
        logger.setLevel(logging.INFO if self._log else logging.WARNING)
        return self

    def _emit(self, record):
        text = f"{self.machine.ip}: {logging.Formatter().format(record)}"
        if record.levelno >= logging.ERROR:
            self.violation = self.violation or Violation("crash", text)
        went_back = "a later state" in text and not self.restores
        if (went_back or "was rolled back" in text) and not self.rolls_back:
            self.violation = self.violation or Violation("false alarm", text)
        if self._log:
            self._log(f"{self.now:8.2f}     {text}")

    def _wait(self, store, attempt, timeout_s):
        end_s, changes = self.now + timeout_s, []

        def listener():
            changes.append(None)

        store.listeners.add(listener)
        try:
            while not (result := attempt()) and self.now < end_s - 1e-6:
                changes.clear()
                self.sleep(end_s - self.now, lambda: changes)
            return result
        finally:
            store.listeners.discard(listener)

    @property
    def now(self):
        return self.clock.now / SECOND

    def sleep(self, seconds, until=None):
        self.clock.run(seconds, until)
        if self.violation:
            raise self.violation

    @contextmanager
    def on(self, machine):
        """Run the block as a program on `machine`."""
        outer, self.machine = self.machine, machine
        try:
            yield
        finally:
            self.machine = outer

    # --- `identity.Host` --------------------------------------------------------------------------

    def random_hex(self, size):
        return self._rng.randbytes(size).hex()

    def wall_ns(self):
        return EPOCH_NS + self.clock.now

    def place(self, path):
        return identity.Place(self.machine.inode, self.machine.path.encode())

    def leave(self, name):
        self.machine.tokens.add(name)

    def consume(self, name):
        found = name in self.machine.tokens
        self.machine.tokens.discard(name)
        return found
