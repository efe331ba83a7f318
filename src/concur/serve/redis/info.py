"""Redis's INFO command."""

from typing import TYPE_CHECKING

import concur
from concur.machines.redis import commands as m
from concur.machines.redis.keyspace import database, key_counts
from concur.machines.redis.quota import used_bytes
from concur.serve.redis.parse import printable
from concur.serve.redis.resp import text
from concur.serve.system.memory import memory_use

if TYPE_CHECKING:
    from concur.serve.redis.connection import RespConnection

VERSION = "7.0.0"
"""The Redis version that is reported to clients, some of which select commands by it."""

ROLE = "master"
"""The role that every node reports, leader or not. In Redis a master is a node that accepts writes,
and role-aware clients write to no other. A node that is cut off reports a replica without a master.
"""


def info(conn: "RespConnection", args: list[bytes]) -> bytes:
    """Answer INFO."""
    gateway = conn.gateway
    counters, state = gateway.counters, gateway.state()
    counts = [key_counts(database(state, number)) for number in range(m.DATABASES)]
    sections = {
        "server": {
            "redis_version": VERSION, "redis_mode": "standalone",
            "concur_version": concur.__version__,
        },
        "clients": {
            "connected_clients": str(len(gateway.connections)),
            "blocked_clients": str(gateway.waiters.count_blocked()),
            "maxclients": str(gateway.limits.connections_max),
            "clients_held_bytes": str(gateway.held),
        },
        "memory": {
            "used_memory": str(used_bytes(state)),
            "used_memory_rss": str(memory_use()[0]),
            "maxmemory": str(state.quota),
            "maxmemory_policy": "noeviction",
            "number_of_cached_scripts": str(key_counts(database(state, m.SCRIPTS))[0]),
        },
        "persistence": {
            "loading": "0", "rdb_bgsave_in_progress": "0", "aof_rewrite_in_progress": "0",
        },
        "stats": {
            **{f"total_{name}": str(count) for name, count in counters.items()},
            "total_connections_received": str(counters["connections"]),
            "total_commands_processed": str(counters["commands"] + counters["local_commands"]),
            "pubsub_channels": str(len(gateway.pubsub.channels.by_name)),
            "pubsub_patterns": str(len(gateway.pubsub.patterns.by_name)),
        },
        "replication": {"role": ROLE},
        "concur": gateway.info(),
        "keyspace": {
            f"db{number}": f"keys={keys},expires={expiring},avg_ttl=0"
            for number, (keys, expiring) in enumerate(counts) if keys
        },
    }  # fmt: skip
    if gateway.outage.is_cut_off:
        sections["replication"] = {"role": "slave", "master_link_status": "down"}
        sections["persistence"]["loading"] = "1"  # ioredis then keeps its commands back
    if gateway.is_spare:  # its own counts would be wrong; DBSIZE asks the cluster
        del sections["keyspace"], sections["memory"]["number_of_cached_scripts"]
    selected = {printable(word).lower() for word in args[1:]} - {"all", "default", "everything"}
    lines = []
    for name, fields in sections.items():
        if not selected or name in selected:
            lines.append(f"# {name.capitalize()}\r\n")
            lines += [f"{key}:{value}\r\n" for key, value in fields.items()]
            lines.append("\r\n")
    return text("".join(lines))
