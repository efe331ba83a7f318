"""Assemble one cluster node from its storage, transport, host, Redis gateway and admin endpoint."""

import asyncio
import logging
import ssl
from collections.abc import Coroutine, Iterator
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from concur.base import Protocol, Role
from concur.effects import LinkDown, LinkUp, Outcome, Start
from concur.errors import BadInput
from concur.machines import Batch, Machine
from concur.machines import machine as machine_named
from concur.messages import Codec, Message, encode
from concur.node import Config, Node
from concur.parts.membership import Order, TransferLeadership
from concur.serve.backup import seed
from concur.serve.config import NodeConfig, check_sharing
from concur.serve.description import Description, Report
from concur.serve.direct import (
    DIRECT_SUFFIX,
    LOCAL_CODEC,
    Nodes,
    ReadRequest,
    ReadServer,
    WhoIsThere,
)
from concur.serve.divergence import Divergence
from concur.serve.host import Host
from concur.serve.maintenance import OwnNode
from concur.serve.members import book, bootstrap
from concur.serve.members.changes import Changes
from concur.serve.members.gossip import Directory
from concur.serve.net.addresses import CannotListen
from concur.serve.net.tls import check_exposure, client_context, endpoint_context, server_context
from concur.serve.net.transport import Limits, Transport
from concur.serve.ops import profiler
from concur.serve.peers import Peers
from concur.serve.preferred_leader import keep_leadership
from concur.serve.service import Service
from concur.serve.storage import snapshots
from concur.serve.storage.disk import Disk, Mismatch
from concur.serve.storage.identity import ADVICE
from concur.serve.storage.layout import IDENTITY, NODES
from concur.serve.storage.store import SET_ASIDE, Damaged, Identity, Missing, Store
from concur.serve.submission import node_machine
from concur.serve.switching import chain_status
from concur.serve.system.environment import env
from concur.serve.system.fd_limits import gateway_share, peers_share
from concur.serve.topology import (
    as_seen_by_clients,
    processes,
    reconfigure,
    replicas_among,
    topology_of,
)
from concur.serve.upgrades import Upgrades
from concur.status import ReplicaStatus

if TYPE_CHECKING:
    from concur.serve.redis.server import RedisServer

log = logging.getLogger("concur.serve")

POLL_S = 0.01
DRAIN_S_MAX = 1.0
"""Limit for each phase of a graceful shutdown: draining clients, and transferring leadership."""


def identity_of(config: NodeConfig, founders: int = 0) -> Identity:
    """Return the owner of a node's storage. `founders` is their number, if the book has it."""
    cluster = f"{config.cluster}/{config.group}" if config.group else config.cluster
    members = config.members or founders or len(config.replicas)
    return Identity(cluster, config.node, config.protocol, config.machine, members)


def protocol_warnings(protocol: Protocol, machine: str = "") -> Iterator[str]:
    """Yield one line for each way in which `protocol` is less than a durable, linearizable log."""
    label, tags = protocol.label, protocol.tags
    if not tags.durable:
        yield (
            f"{label} keeps data in memory only: it is lost when a majority of the nodes stops "
            "at once"
        )
    if not tags.runs_machine:
        yield f"{label} decides a single value, so only one write is ever executed"
    if tags.consistency != "linearizable":
        yield f"{label} is not linearizable: it declares {tags.consistency} consistency"
    if protocol.serves is not None and machine in protocol.serves:
        names = ", ".join(protocol.serves[machine])
        yield f"{label} serves only these commands of the {machine} machine: {names}"


def roles_of(config: NodeConfig, topology: Config) -> list[tuple[str, Role]]:
    """Return the id and role of each protocol node in this process: replica, client, operator."""
    if len(topology.universe) < len(config.replicas):
        raise BadInput(
            f"protocol {config.protocol}: {len(config.replicas)} nodes, expected "
            f"{', '.join(topology.universe)}"
        )
    protocol = config.make_protocol()
    for role in protocol.roles():
        if role.place == "network":
            raise BadInput(
                f"protocol {config.protocol}: role {role.name} runs inside the network, which a "
                "cluster on TCP does not support; it can only be simulated"
            )
    check_sharing(config, protocol, topology)
    process = processes(protocol, topology, config.nodes)
    every = ((id, role) for role in protocol.roles() for id in topology.role(role.name))
    return [(id, role) for id, role in every if process[id] == config.node]


class Server:
    """A cluster node, which serves between `start` and `stop` on one event loop.

    Each additional replica group is a `Server` too, listed in `others`. It shares this server's
    transport, and starts and stops with it.
    """

    def __init__(self, config: NodeConfig, *, machine: Machine[Any, Any] | None = None) -> None:
        """Validate the configuration without opening anything. Raises BadInput.

        `machine` is the instance to run for the machine that the configuration names.
        """
        self.config = config
        self.protocol = config.make_protocol()
        self._batch: Batch[Any] = Batch(machine or machine_named(config.machine))
        self.ordinary = machine is None
        """Whether the machine was created by name, and so has none of a program's code."""
        self.protocol.require_served(self._batch.inner.name)
        self.machine = node_machine(self.protocol, self._batch)
        self.directory = Directory(self)
        self.changes = Changes(self)
        self.waiting = ""
        """What `start` is waiting for, while the node has not found its cluster."""
        self.started = False
        self.seed: seed.Seed | None = None
        """The initial state of a restored cluster."""
        self._lay_out()
        self.addresses: dict[str, str] = {}
        self.codec = Codec(self.protocol.messages())
        self.store: Store
        self.transport: Transport
        self.host: Host
        self.peers = Peers(self)
        self.upgrades = Upgrades(self)
        self.divergence = Divergence(self)
        self.services: tuple[Service, ...] = (self.peers, self.upgrades, self.divergence)
        self.reads = ReadServer(
            lambda: self.replica, self._batch, self.machine is self._batch, self._reply_direct
        )
        self.redis: RedisServer | None = None
        self._opened = AsyncExitStack()
        """Closes the open resources, in reverse order. All groups share it."""
        self._claiming: asyncio.Task[None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self.others = tuple(map(Server, config.others()))
        for other in self.others:
            other.directory = self.directory
        self.groups = {server.config.group: server for server in (self, *self.others)}
        self._routes = {
            name + service.route: service
            for name, server in self.groups.items()
            for service in server.services
        }

    def _lay_out(self) -> None:
        """Derive the protocol's ids from the address book. Raises BadInput."""
        founders, replicas = self.directory.book.founders, replicas_among(self.nodes, self.protocol)
        if replicas != founders and not self.protocol.tags.membership:
            raise Mismatch(
                f"nodes {', '.join(replicas)}, but the cluster has {', '.join(founders)}, and "
                f"{self.protocol.label} never changes its members"
            )
        self.topology = topology_of(self.protocol, founders, replicas)
        self.roles = roles_of(self.config, self.topology)
        self.identity = identity_of(self.config, len(founders))

    def _config_for(self, role: Role) -> Config:
        config = self.topology
        if role.place == "client" and self.protocol.tags.membership:
            config = as_seen_by_clients(self.protocol, config.members, self.nodes)
        return replace(config, feature_level=self.upgrades.level)

    def reconfigure(self) -> None:
        """Tell the running protocol nodes the current nodes and feature level."""
        replicas = replicas_among(self.nodes, self.protocol)
        self.topology = topology_of(self.protocol, self.topology.members, replicas)
        for slot in self.host.slots.values():
            reconfigure(slot.node, self._config_for(slot.role))

    def _check_security(self) -> None:
        """Raise BadInput if a secret is missing, or a listener is exposed without protection.

        This runs before anything is written to disk.
        """
        for config in (server.config for server in self.groups.values()):
            security, tls = config.security, bool(config.tls_files())
            password, token = map(config.secret, (security.password_file, security.token_file))
            for server, address, secret, needs in (
                ("peers", self.config.peers_address, True, "mutual TLS"),
                ("listen.redis", config.listen.redis, password, "TLS and a password_file"),
                ("admin", config.listen.admin, token, "TLS and a token_file"),
            ):
                if address:
                    guarded, insecure = tls and bool(secret), security.insecure
                    check_exposure(address, guarded, server=server, needs=needs, insecure=insecure)

    # --- storage ----------------------------------------------------------------------------------

    @property
    def _storage(self) -> "tuple[Path, Identity, dict[str, type[Node[Any]]], Machine[Any, Any]]":
        kinds = {id: role.node for id, role in self.roles}
        directory = self.config.path(self.config.directory)
        return directory, self.identity, kinds, self.machine

    def make_store(self, group: str | None = None) -> None:
        """Create this node's storage for a new cluster, or only for the new `group`.

        Raises BadInput if the storage already exists.
        """
        if group is not None and group not in self.groups:
            known = ", ".join(filter(None, self.groups)) or "[groups] in the configuration"
            raise BadInput(f"group {group!r}: expected {known}")
        self._check_security()
        if not group and (self._storage[0] / seed.FILE).exists():
            raise BadInput(f"{self._storage[0]}: was restored from a backup; start without --init")
        for server in self.groups.values() if group is None else (self.groups[group],):
            Store.make(*server._storage)
        if not group:
            self.directory.load(self.directory.stored)
            book.write(Disk(self._storage[0]), self.directory.stored)

    def found(self, stored: book.Stored) -> None:
        """Create the storage of a founding node. That of the first group commits, so it is last."""
        self.directory.load(stored)  # the configuration may list nodes that were added since
        self._lay_out()
        for server in self.others:
            disk = Disk(server._storage[0])
            if not disk.directory.exists() or bootstrap.is_empty(disk):
                Store.make(*server._storage)
        Store.make(*self._storage)

    def open_store(self, wiped: bool = False) -> Store:
        """Open the storage. If it is damaged or missing, start as wiped if the protocol can.

        `wiped` says that the node has none, and has met a running cluster.
        """
        if wiped and self.protocol.tags.recovers_wiped:
            log.info("%s has no storage, and fetches the state from the others", self.config.node)
            return Store.open(*self._storage, wiped=True)
        if wiped:
            raise BadInput(
                f"{self._storage[0]}: empty, but the cluster exists, and {self.protocol.label} "
                "cannot recover a node that has lost its storage"
            )
        try:
            return Store.open(*self._storage, durable=self.protocol.tags.durable)
        except Damaged as error:
            if not self.protocol.tags.recovers_wiped:
                raise
            log.error("%s", str(error).removesuffix(f"; {ADVICE}"))  # the node follows that advice
            log.error("%s begins as wiped, and recovers from the others", self.config.node)
            if isinstance(error, Missing):
                folder = self.config.path(self.config.directory)
                log.warning(
                    "if the whole cluster is new: stop, move %s away, and start with --init", folder
                )
            return Store.open(*self._storage, wiped=True)

    # --- start and stop ---------------------------------------------------------------------------

    async def start(self) -> None:
        """Start serving. Raises BadInput, Damaged or OSError, and then leaves nothing open.

        A node with empty storage may first have to wait for others (`waiting`), for any time.
        """
        self._opened = AsyncExitStack()
        try:
            await self._start()
        except BaseException as error:
            await self._opened.aclose()
            node, address = self.config.node, self.nodes.get(self.config.node, "")
            moved = address not in ("", self.config.nodes[node]) and not self.config.listen.peers
            if moved and isinstance(error, CannotListen):
                raise CannotListen(
                    f"{error}. Note that {node} was moved to {address}, which overrides [nodes] "
                    f"({NODES}); to move it again, give it a new address in [nodes]"
                ) from None
            raise

    async def _start(self) -> None:
        config, servers = self.config, self.groups.values()
        files = config.tls_files()
        self._check_security()
        async with AsyncExitStack() as while_waiting:
            if config.listen.admin:  # it needs the `serve` extra
                from concur.serve.ops.waiting import answering

                await while_waiting.enter_async_context(answering(self))
            stored, wiped = await bootstrap.prepare(self)
            self.directory.load(stored)
            self._lay_out()
            self.seed = await seed.obtain(self, Disk(self._storage[0]), wiped)
            if wiped or not (self._storage[0] / IDENTITY).exists():
                # Its incarnation will be the time in seconds, which the lost disk may have used.
                await asyncio.sleep(1.01 - env.wall_s() % 1)
        self.waiting = ""
        for server in servers:
            server.store = server.open_store(wiped and server is self)
            self._opened.callback(server.store.close)
            for service in server.services:
                service.load()
        self.directory.save()
        hosted = tuple(dict.fromkeys(id for server in servers for id, _ in server.roles))
        transport = self.make_transport(
            hosted, answer=partial(bootstrap.answer, self), receive=self._admit, link=self._on_link,
            restored=self.restored,
        )  # fmt: skip
        self._opened.push_async_callback(transport.close)
        for server in servers:  # create the hosts first: a peer may send as soon as it connects
            server.transport, server._opened = transport, self._opened
            server.host = Host(
                transport, server.store, group=server.config.group, thrifty_s=config.thrifty_s,
                observe=server.reads.on_progress,
            )  # fmt: skip
            self._opened.callback(server.reads.stop)
            self._opened.callback(server.host.stop)
            self._opened.push_async_callback(server._cancel_tasks)
        peers = await transport.listen(config.listen.peers or self.nodes[config.node])
        gateways = sum(bool(server.config.listen.redis) for server in servers)
        for server in servers:
            server.addresses["peers"] = peers
            tls = endpoint_context(*files) if files else None
            await server._start_group(tls, gateway_share(max(gateways, 1)))
        for name, address in self.nodes.items():
            if name != config.node:
                transport.connect(name, address)
        if self.protocol.tags.membership:
            self.spawn(self.changes.run())
        self.started = True

    def make_transport(self, hosted: tuple[str, ...], **callbacks: Any) -> Transport:
        """Return a transport for the ids `hosted`, with this node's security settings."""
        files = self.config.tls_files()
        return Transport(
            cluster=self.config.cluster,
            hosted=hosted,
            server_tls=server_context(*files) if files else None,
            client_tls=client_context(*files) if files else None,
            insecure=self.config.security.insecure,
            limits=Limits(connections_max=min(Limits().connections_max, peers_share())),
            **callbacks,
        )

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` until this server stops. If it raises, the server fail-stops."""

        def on_done(task: "asyncio.Task[None]") -> None:
            self._tasks.discard(task)
            if not task.cancelled() and isinstance(error := task.exception(), Exception):
                self.host.fail(error)

        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(on_done)

    async def _cancel_tasks(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _retry_snapshots(self) -> None:
        """Retry a failed snapshot when no sync does: a full log writes nothing until it is cut."""
        while True:
            failures = self.store.snapshot_failures
            await asyncio.sleep(snapshots.RETRY_S)
            if self.store.snapshot_error and self.store.snapshot_failures == failures:
                self.store.retry_snapshot()

    async def _start_group(self, tls: ssl.SSLContext | None, clients_max: int) -> None:
        """Start the protocol nodes of this group, and open its listeners."""
        config, store, host, opened = self.config, self.store, self.host, self._opened
        loop = asyncio.get_running_loop()
        loop.add_reader(store.completions_fd, store.completed)
        opened.callback(loop.remove_reader, store.completions_fd)
        self.spawn(self._retry_snapshots())
        for id, role in self.roles:
            saved = store.snapshots.get(id, {})
            start = Start(store.kind, store.incarnation, saved.get(""))
            slot = host.add(
                id, role, self.protocol, self._config_for(role), self.machine, start,
                store.images.get(id), saved,
            )  # fmt: skip
            slot.node.bind(slot, parts=store.parts(id))
            if self.seed and id in self.topology.universe and "" not in saved:
                slot.node.machine_state = self.seed.state(self.machine)  # `Start` is still queued
        store.images.clear()  # the nodes own this state now
        store.snapshots.clear()
        for service in self.services:
            service.start()
            opened.callback(service.stop)
        # These two need the `serve` extra, which a node without them does not.
        maintenance = self._batch.inner.maintenance
        if maintenance is not None and config.node in self.topology.universe:
            self.spawn(maintenance(OwnNode(self, self._batch), self.coordinates))
        if config.listen.redis:
            from concur.serve.redis.startup import serve_redis

            await serve_redis(self, tls, clients_max, opened)
        if config.listen.admin:
            from concur.serve.ops.admin import Admin

            admin = Admin(self)
            opened.push_async_callback(admin.stop)
            self.addresses["admin"] = await admin.start()
        if config.preferred_leader == config.node:
            self._claiming = asyncio.create_task(keep_leadership(self))
            opened.callback(self._claiming.cancel)
        if store.set_aside_bytes:
            log.warning(
                "%s holds %.1f MB of damaged files that were set aside; remove %s* once the "
                "cluster is healthy", store.disk, store.set_aside_bytes / 1e6, SET_ASIDE,
            )  # fmt: skip
        for line in protocol_warnings(self.protocol, self._batch.inner.name):
            log.warning("%s", line)
        log.info(
            "%s of cluster %s: %s, %s, incarnation %d, peers at %s",
            config.node, self.identity.cluster, self.protocol, store.kind, store.incarnation,
            self.addresses["peers"],
        )  # fmt: skip

    async def drain(self) -> None:
        """Prepare for `stop`: send the pending replies to clients, then transfer leadership.

        Each phase is abandoned after `DRAIN_S_MAX`.
        """
        await asyncio.gather(*(server._drain() for server in self.groups.values()))

    async def _drain(self) -> None:
        if self._claiming is not None:
            self._claiming.cancel()
        clients = () if self.redis is None else (self.redis.finish,)
        for phase in (*clients, self._transfer_leadership):
            with suppress(TimeoutError):
                async with asyncio.timeout(DRAIN_S_MAX):
                    await phase()

    async def _transfer_leadership(self) -> None:
        """Transfer leadership to a reachable member, if this node is the leader."""
        if self.replica_status().leader != self.config.node or not self.handles(TransferLeadership):
            return
        successor = next((id for id in self.members if self._reaches(id)), "")
        if successor:
            done = self.order(Order(leader=successor))
            while not done.done() and self._reaches(successor):  # it may be stopping too
                await asyncio.sleep(POLL_S)

    def _reaches(self, id: str) -> bool:
        return any(link.id == id and link.state == "up" for link in self.transport.links)

    async def stop(self) -> None:
        """Close everything. Acknowledged writes are durable with or without this call."""
        await self._opened.aclose()

    def _on_link(self, id: str, up: bool) -> None:
        self.directory.on_link(id, up)
        for server in self.groups.values():
            for service in server.services if up else ():
                service.link_up(id)
            server.host.notify_link(LinkUp(id) if up else LinkDown(id))

    def _admit(
        self, group: str, source: str, target: str, path: str, message: "bytes | memoryview"
    ) -> None:
        """Handle announcements, drop the frames of other clusters, and pass on the rest."""
        server, ignored = self.groups.get(group), self.directory.ignored
        if group == book.ROUTE:
            self.directory.receive(source, bytes(message))
            return
        if ignored and source.partition("/")[0] in ignored:
            self.transport.counters["dropped: other cluster"] += 1
            return
        if server is None:
            if service := self._routes.get(group):
                peers = service.server.peers
                if service is peers or source not in peers.blocked:
                    service.receive(source, bytes(message))
                return
        elif server.peers.blocked and source.partition("/")[0] in server.peers.blocked:
            self.transport.counters["dropped: other cluster"] += 1
            return
        self._receive(group, source, target, path, message)

    def _receive(
        self, group: str, source: str, target: str, path: str, message: "bytes | memoryview"
    ) -> None:
        server = self.groups.get(group)
        if server is not None:
            server.host.receive(source, target, path, server.codec.decode(message))  # type: ignore[arg-type]
            return
        server = self.groups.get(group.removesuffix(DIRECT_SUFFIX))
        if server is not None:
            server._handle_direct(source, LOCAL_CODEC.decode(message))  # type: ignore[arg-type]
        else:  # the sender was configured with a new group before this node
            self.transport.counters["dropped: no such group"] += 1

    def _handle_direct(self, source: str, request: Message) -> None:
        """Answer a local read or a node-discovery request, bypassing the protocol."""
        if type(request) is WhoIsThere:
            self._reply_direct(source, Nodes(tuple(self.nodes.items())))
        elif isinstance(request, ReadRequest) and not self.host.failed.done():
            if self.config.node not in self.topology.universe:
                raise BadInput("local read: this node is not a replica")
            self.reads.handle(source, request)

    def _reply_direct(self, to: str, reply: Message) -> None:
        group = self.config.group + DIRECT_SUFFIX
        self.transport.send(group, self.config.node, to, "", encode(reply))
        self.transport.flush()

    @property
    def failures(self) -> "list[asyncio.Future[None]]":
        """One future per group, which completes when that group fail-stops.

        The process then stops all groups, since they share causes such as a failing disk.
        """
        return [server.host.failed for server in self.groups.values()]

    # --- used by the gateway and the admin endpoint -----------------------------------------------

    @property
    def client(self) -> str:
        """The id of the client node through which the gateway and the readiness probe submit."""
        return next(id for id, role in self.roles if role.name == "client")

    @property
    def replica(self) -> Node[Any]:
        """This node's replica, or the node of another role that the process is named after.

        It exists once the group has started.
        """
        return self.host.slots[self.config.node].node

    @property
    def members(self) -> tuple[str, ...]:
        """The voting replicas, as far as this node knows."""
        return self.replica_status().members

    @property
    def learners(self) -> tuple[str, ...]:
        """The replicas that follow the log without voting, as far as this node knows."""
        names = getattr(getattr(self.replica, "configuration", None), "learners", ())
        return tuple(name.partition("#")[0] for name in names)  # Raft appends an incarnation

    @property
    def nodes(self) -> dict[str, str]:
        """The name and address of every current node. The configuration's may be outdated."""
        return self.directory.nodes

    @property
    def restored(self) -> str:
        """The cluster's ID if it was restored from a backup, and otherwise ""."""
        return self.seed.cluster_id if self.seed else ""

    def describe(self) -> Description:
        """Return what a client of this group needs in order to connect."""
        config = self.config
        return Description(
            config.cluster, config.protocol, config.machine, self.nodes, config.parameters,
            config.group, self.topology.members, self.restored,
        )  # fmt: skip

    def report(self) -> Report:
        """Return this node's answer to a query at its peer address."""
        config, stored = self.config, self.directory.stored
        return Report(
            config.cluster, config.node, config.protocol, config.machine, config.parameters,
            stored.book, tuple(sorted(config.groups)), stored.disks,
        )  # fmt: skip

    def needs_program(self) -> str:
        """Return why an `ordinary` server cannot be a replica, as far as this node knows, or ""."""
        if not self.started or self.config.node not in self.topology.universe:
            return ""
        return self._batch.inner.needs_program(self.replica.machine_state)

    def replica_status(self) -> ReplicaStatus:
        """Return the status of this node's replica."""
        return self.replica.replica_status()

    @property
    def leader(self) -> str:
        """The name of the leader that this node follows, or "" if it knows none."""
        return self.replica_status().leader or ""

    def coordinates(self) -> bool:
        """Return whether this node should propose periodic commands, such as expiring keys.

        Only the leader does, if the protocol has one among its replicas. Otherwise all of them do.
        """
        leader = self.replica_status().leader
        elsewhere = bool(leader) and leader not in self.topology.universe
        return leader in (None, self.config.node) or elsewhere

    def handles(self, kind: type[Message]) -> bool:
        """Return whether this node's replica has a handler for messages of type `kind`."""
        return self.replica.has_handler(kind)

    def order(self, order: Order) -> "asyncio.Future[Outcome]":
        """Submit an admin command through the operator node. Raises BadInput if there is none."""
        operator = next((id for id, role in self.roles if role.name == "operator"), None)
        if operator is None:
            raise BadInput(f"protocol {self.protocol.label}: does not support admin commands")
        done: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()

        def on_outcome(outcome: Outcome) -> None:
            if not done.done():  # the caller may have cancelled it
                done.set_result(outcome)

        self.host.invoke(operator, encode(order), on_outcome)
        return done

    def status(self) -> dict[str, Any]:
        """Return this node's status, as served at `/status`."""
        return {
            "cluster": self.config.cluster,
            "cluster_id": self.peers.record.id,
            "restored": self.restored,
            "ignored_peers": self.peers.conflicts,
            "group": self.config.group,
            "node": self.config.node,
            "role": self.host.slots[self.config.node].role.name,
            "protocol": self.protocol.label,
            "consistency": self.protocol.tags.consistency,
            "ordering": self.protocol.tags.ordering,
            "parameters": self.protocol.get_params(deep=False),
            "machine": self.config.machine,
            "nodes": self.nodes,
            "founders": self.topology.members,
            "joining": self.directory.book.named(book.State.JOINING),
            "leaving": self.directory.book.named(book.State.LEAVING),
            "removed": self.directory.book.named(book.State.REMOVED),
            "replica": self.config.node in self.topology.universe,
            "members": self.members,
            "addresses": self.addresses,
            "began": self.replica.began,
            "incarnation": self.replica.incarnation,
            "leader": self.replica_status().leader or "",
            "executed": self.replica.executed,
            "journal_bytes": self.store.bytes_on_disk,
            "journal_segments": self.store.segments,
            "counters": dict(sorted(self.host.counters.items())),
            "cpu_s": dict(sorted(profiler.cpu_s.items())),
            "failed": self.host.failed.done(),
            "warnings": [line for service in self.services for line in service.warnings()],
            "alarms": [line for service in self.services for line in service.alarms()],
            **{key: value for each in self.services for key, value in each.status().items()},
            **chain_status(self),
        }
