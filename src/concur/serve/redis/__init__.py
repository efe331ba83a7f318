"""A Redis-compatible front end that lets unmodified Redis clients use a cluster.

`Gateway` batches the clients' commands and `RedisServer` exposes it on a TCP port.
docs/reference/redis.md lists the differences from Redis.
"""

from concur.serve.redis.gateway import MACHINE, Gateway
from concur.serve.redis.limits import Limits
from concur.serve.redis.server import RedisServer

__all__ = ["MACHINE", "Gateway", "Limits", "RedisServer"]
