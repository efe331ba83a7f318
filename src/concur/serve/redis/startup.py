"""Start the Redis gateway of a node, and decide when it proposes a tick to expire keys."""

import asyncio
import ssl
from collections.abc import Callable

import msgspec

from concur._internal.loggers import get_logger
from concur.errors import BadInput
from concur.features import QUOTAS
from concur.machines import Redis
from concur.machines.redis.keyspace import Keyspace, due, has_ttls
from concur.parts.execution import SlicedExecution
from concur.serve.interfaces import Backend
from concur.serve.net.addresses import cannot_listen, join_address, split_address
from concur.serve.redis.gateway import Gateway
from concur.serve.redis.growth import NEAR, needs_lift
from concur.serve.redis.limits import BATCH_KEYS_MAX, Limits
from concur.serve.redis.server import RedisServer
from concur.serve.redis.ticks import RedisPreamble, expires_keys
from concur.serve.system.fd_limits import files_max

log = get_logger("concur.serve")

CLOCK_AHEAD_S = 60
"""Warn when the replicated time is this far ahead of the local clock."""


def make_redis(server: Backend, clients_max: int, follow: Callable[[], bool]) -> RedisServer:
    """Return the node's Redis endpoint. `follow` keeps the replica current. Raises BadInput."""
    config = server.config
    batch = server.upgrades.machine
    if not isinstance(batch.inner, Redis):
        raise BadInput(
            f"listen.redis: the machine is {config.machine}, expected redis for Redis clients"
        )
    loop, limits = asyncio.get_running_loop(), Limits(batch_keys_max=BATCH_KEYS_MAX)
    if clients_max < limits.connections_max:
        log.warning(
            "accepting at most %d Redis clients: the limit on open files is %d (ulimit -n)",
            clients_max, files_max(),
        )  # fmt: skip
        limits = msgspec.structs.replace(limits, connections_max=clients_max)

    def state() -> Keyspace:
        found: Keyspace = server.committed.machine_state
        return found

    clock_ms, gate, submitter = server.clock.now_ms, server.upgrades, server.upgrades.submitter()
    # Any node may lose its vote, and then knows no lengths. Level 2 had no such protocol.
    near = 0 if server.protocol.moves_members else NEAR
    submitter.preamble = RedisPreamble(
        server.protocol, gate, clock_ms, lambda commands: needs_lift(gate, state(), commands, near)
    )
    if expires_keys(server.protocol, batch):
        submitter.guard = server.clock.guard
    gateway = Gateway(
        submitter,
        loop.call_soon,
        loop.call_later,
        info=lambda: {
            "node": config.node,
            "protocol": server.protocol.label,
            "leader": server.replica_status().leader or "",
        },
        clock_ms=clock_ms,
        password=config.secret(config.security.password_file) or None,
        limits=limits,
        due=TickPolicy(server).due,
        log=log.warning,
        state=state,
        gets_log=(lambda: server.gets_log) if server.protocol.tags.membership else None,
        follow=follow,
    )
    gateway.takes_long = lambda: (
        server.upgrades.level >= QUOTAS
        and any(
            isinstance(node, SlicedExecution) and node.slices_entries()
            for node in server.replica.with_descendants()
        )
    )
    return RedisServer(gateway)


async def serve_redis(redis: RedisServer, address: str, tls: ssl.SSLContext | None) -> str:
    """Listen for clients, and return the address with its actual port. Raises BadInput."""
    host, port = split_address(address, "listen.redis")
    try:
        port = await redis.listen(host, port, tls)
    except OSError as error:
        raise cannot_listen("redis", address, error) from None
    return join_address(host, port)


class TickPolicy:
    """Decides when one node proposes a tick to expire keys."""

    def __init__(self, server: Backend) -> None:
        self.server = server
        self._warned_of_clock = False

    def due(self, now_ms: int) -> bool:
        """Return whether this node should propose a tick now."""
        server = self.server
        if not server.protocol.tags.runs_machine:
            return False  # the tick would become the decided value
        leads = server.coordinates()
        space: Keyspace = server.committed.machine_state
        ahead_s = (space.now_ms - now_ms) / 1000
        delayed = leads and has_ttls(space) and ahead_s > CLOCK_AHEAD_S
        if delayed and not self._warned_of_clock:
            log.warning(
                "the replicated time is %.0f s ahead of this node's clock, so keys expire that "
                "much later; check the clocks of all nodes", ahead_s,
            )  # fmt: skip
        self._warned_of_clock = delayed
        return leads and server.clock.standing() == "agreed" and due(space, now_ms)
