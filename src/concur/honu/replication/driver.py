"""The driver that runs the protocol's node on a database's engine, in a thread of its own.

Each step is one engine transaction, and its messages leave after the commit. A step that writes
nothing does not touch the disk. A step that fails is rolled back and counts as a crash: the driver
discards the node, and starts a new one from the store after a pause.
"""

import asyncio
import os
import random
import selectors
import threading
import time
from concurrent.futures import Future
from contextlib import suppress

from concur.effects import (
    CancelTimer,
    Deliver,
    Effect,
    Event,
    Observe,
    Persist,
    Send,
    SetTimer,
    Start,
    Timer,
    TimerName,
)
from concur.errors import ConcurError
from concur.honu.maintenance import FIRST_SWEEP_S, PAUSE_FACTOR
from concur.honu.peers import Contact, load_members, save_cluster, save_members
from concur.honu.replication.network import Network, log
from concur.honu.replication.options import Options
from concur.honu.store import Store
from concur.messages import Message
from concur.node import SECOND, Config, on
from concur.parts.engine import Table, transaction
from concur.protocols.honu.anti_entropy import AntiEntropy
from concur.protocols.honu.messages import Hello, HelloReply
from concur.protocols.honu.pull_messages import PullReply
from concur.protocols.honu.records import Ticket
from concur.protocols.honu.versions import Vector
from concur.values import Map

RESTART_S = (0.25, 8.0)
"""The first and the longest pause before a failed node starts again."""
HURRY_S = 0.1
"""The least time between two rounds of exchanges on behalf of callers that wait."""

_running: set["Driver"] = set()


class Site(AntiEntropy):
    """The protocol's node, with a timer through which a caller that waits begins an exchange."""

    @on(Timer("hurry"))
    @transaction
    def hurry(self, address: str) -> None:
        if not self.is_removed():
            self.summarise()
            self.greet(address)


class Inputs:
    """What a step reads: the clocks, random numbers, and its transaction."""

    current: Table

    def __init__(self) -> None:
        self.rng = random.Random()
        self._started_ns = time.monotonic_ns()

    def now(self) -> int:
        return time.time_ns()

    def uptime(self) -> int:
        return time.monotonic_ns() - self._started_ns

    def jitter(self, low_ns: int, high_ns: int) -> int:
        return self.rng.randint(low_ns, high_ns)

    def choose(self, options: int) -> int:
        return self.rng.randrange(options)

    def table(self) -> Table:
        return self.current


class Driver:
    """Replicates `store` until it closes. Raises BadInput if it cannot listen.

    Other threads may call the public methods, and read `node` under the store's writer lock.
    """

    network: Network

    def __init__(self, store: Store, options: Options, cluster: str, sweep_s: float | None) -> None:
        self.options = options
        self.cluster = cluster
        self.node: Site | None = None
        """None between a failed step and the restart."""
        self.error: str | None = None
        """Why a step failed, until an exchange has succeeded since."""
        self.contacts: dict[str, Contact] = {}
        """What each address last said about its store."""
        self._store = store
        self._sweep_s = sweep_s
        self._inputs = Inputs()
        self._timers: dict[TimerName, asyncio.TimerHandle] = {}
        self._restart_s = RESTART_S[0]
        self._hurried: set[str] = set()
        self._hurried_s = 0.0
        self._stopping = asyncio.Event()
        # A forked child would share an epoll object, and damage it when its copy of the loop dies.
        self._selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
        self._loop = asyncio.SelectorEventLoop(self._selector)
        started: Future[None] = Future()
        self._thread = threading.Thread(
            target=self._run, args=(started,), name="honu-replication", daemon=True
        )
        self._thread.start()
        store.services.callback(self._stop)
        started.result()
        store.fetch = self.fetch

    def hurry(self, *addresses: str) -> None:
        """Exchange with `addresses` soon, without waiting for the bandit to pick them."""
        with suppress(RuntimeError):  # the loop has closed
            self._loop.call_soon_threadsafe(self._schedule_hurry, addresses)

    def fetch(self, ticket: Ticket) -> None:
        """Exchange soon with the replicas that made the writes of `ticket`."""
        writers = {dot[0] for _, dot in ticket.writes} | dict(ticket.bounds).keys()
        members = () if (node := self.node) is None else node.live_members()
        self.hurry(*[member.address for member in members if member.id in writers])

    def bounds(self) -> list[Vector]:
        """Return the limits that the pulls in flight put on the collection of tombstones."""
        node = self.node
        return [] if node is None else [pull.collectable for pull in node.transfers.values()]

    # --- the thread -------------------------------------------------------------------------------

    def _run(self, started: "Future[None]") -> None:
        loop = self._loop
        _running.add(self)
        try:
            loop.run_until_complete(self._serve(started))
        except BaseException as error:
            if started.done():
                self.node, self.error = None, f"replication has stopped: {error!r}"
                log.exception("%s: replication has stopped", self._store.path)
            else:
                started.set_exception(error)
        finally:
            for task in (tasks := asyncio.all_tasks(loop)):
                task.cancel()
            loop.run_until_complete(asyncio.wait(tasks) if tasks else asyncio.sleep(0))
            _running.discard(self)
            loop.close()

    async def _serve(self, started: "Future[None]") -> None:
        self.network = Network(self.options, self.cluster, self._deliver)
        try:
            await self.network.start()
            self._store.step(lambda table: save_cluster(table, self.cluster))
            self._start_node()
            started.set_result(None)
            await self._stopping.wait()
        finally:
            self._discard_node()
            await self.network.close()

    def _stop(self) -> None:
        with suppress(RuntimeError):  # the loop has closed
            self._loop.call_soon_threadsafe(self._stopping.set)
        self._thread.join()

    # --- the node's lifetime ----------------------------------------------------------------------

    def _start_node(self) -> None:
        own, roster = self._store.read(lambda records: load_members(records.table))
        durable = {("", "own"): own, ("", "roster"): Map({each.id: each for each in roster})}
        protocol = self.options.protocol.clone().set_params(sweep_s=self._sweep_s or 1.0)
        node = Site(self.network.address, protocol, Config(self.options.peers, ()), durable=durable)
        self._step(node, Start("restart" if own else "new", self._inputs.rng.getrandbits(48)))
        self.node = node
        self._set_timer("sweep", min(FIRST_SWEEP_S, protocol.sweep_s))

    def _restart(self) -> None:
        try:
            self._start_node()
        except Exception as error:
            self._crash(error)

    def _discard_node(self) -> None:
        self.node = None
        while self._timers:
            self._timers.popitem()[1].cancel()

    def _crash(self, error: Exception) -> None:
        expected = isinstance(error, ConcurError)
        problem = str(error) if expected else f"internal error: {error!r}"
        if problem != self.error:
            log.error("replication failed, and will restart: %s", problem, exc_info=not expected)
        self.error = problem
        self._discard_node()
        self._timers["restart"] = self._loop.call_later(self._restart_s, self._restart)
        self._restart_s = min(2 * self._restart_s, RESTART_S[1])

    # --- steps ------------------------------------------------------------------------------------

    def _deliver(self, source: str, message: Message) -> None:
        self._handle(Deliver(source, message))

    def _fire(self, name: TimerName) -> None:
        del self._timers[name]
        self._handle(Timer(name))

    def _handle(self, event: Deliver | Timer) -> None:
        if (node := self.node) is None:
            return
        try:
            self._step(node, event)
        except Exception as error:
            self._crash(error)
            return
        message = event.message if isinstance(event, Deliver) else None
        exchanged = isinstance(message, Hello | HelloReply | PullReply) and not node.transfers
        if self.error and (exchanged or not node.live_members()):
            log.info("replication has recovered")
            self.error, self._restart_s = None, RESTART_S[0]

    def _step(self, node: Site, event: Event) -> None:
        def work(table: Table) -> list[Effect]:
            self._inputs.current = table
            effects = node.step(event, self._inputs)  # type: ignore[arg-type]  # it needs no others
            if any(isinstance(effect, Persist) for effect in effects):
                save_members(table, node.own, tuple(node.roster.values()))
            if isinstance(event, Deliver) and isinstance(event.message, Hello | HelloReply):
                self._note_contact(node, event.source, event.message)
            return effects

        started_s = time.monotonic()
        effects = self._store.step(work)
        took_s = time.monotonic() - started_s
        for effect in effects:
            match effect:
                case Send(to=address, message=message):
                    self.network.post(address, message)
                case SetTimer(name="sweep", after_ns=after_ns):
                    self._set_timer("sweep", max(after_ns / SECOND, took_s * PAUSE_FACTOR))
                case SetTimer(name=name, after_ns=after_ns):
                    self._set_timer(name, after_ns / SECOND)
                case CancelTimer(name=name):
                    self._cancel_timer(name)
                case Observe(name="refused", values=(address, reason)):
                    log.warning("no replication with %s: %r", address, reason)
                case Observe(name="member", values=(replica, state, _)):
                    log.info("replica %r is %s", replica, state)
        self.network.flush()

    def _note_contact(self, node: Site, address: str, message: Hello | HelloReply) -> None:
        if address not in node.refusals:
            peer = message.summary
            known, replica = dict(peer.state.known), peer.settings.replica
            confirmed, head = known.get(self._store.settings.replica, 0), known.get(replica, 0)
            self.contacts[address] = Contact(
                replica, peer.settings.region, confirmed, head, time.monotonic()
            )

    def _set_timer(self, name: TimerName, after_s: float) -> None:
        self._cancel_timer(name)
        if name != "sweep" or self._sweep_s is not None:
            self._timers[name] = self._loop.call_later(after_s, self._fire, name)

    def _cancel_timer(self, name: TimerName) -> None:
        if (timer := self._timers.pop(name, None)) is not None:
            timer.cancel()

    def _schedule_hurry(self, addresses: tuple[str, ...]) -> None:
        if addresses and not self._hurried:
            self._loop.call_at(self._hurried_s + HURRY_S, self._hurry)
        self._hurried.update(addresses)

    def _hurry(self) -> None:
        addresses, self._hurried, self._hurried_s = self._hurried, set(), self._loop.time()
        for address in addresses:
            self._handle(Timer(("hurry", address)))


def _release_sockets() -> None:
    """In a forked child, let go of the parent's port and connections.

    The descriptors stay allocated, because the child's copies of the socket objects close them.
    """
    while _running:
        with open(os.devnull) as nothing:
            for descriptor in list(_running.pop()._selector.get_map() or ()):
                os.dup2(nothing.fileno(), descriptor, inheritable=False)


os.register_at_fork(after_in_child=_release_sockets)
