"""A Redis-compatible front end that lets unmodified Redis clients use a cluster.

`Gateway` batches the clients' commands and `RedisServer` exposes it on a TCP port.
docs/reference/redis.md lists the differences from Redis, except these corner cases:

* A blocked pop fails with WRONGTYPE if an earlier one of its keys has meanwhile got another type.
* A blocked client that closes its sending side counts as gone.
* Stream IDs and idle times use the clock of the node that received the command.
* `radix-tree-keys`, `radix-tree-nodes` and `avg_ttl` are always 0.
* INCRBYFLOAT and Lua's `struct` behave as on x86-64 on every platform.
* Of several mistakes in a request, the error may name another than Redis does.
"""

from concur.serve.redis.gateway import MACHINE, Gateway
from concur.serve.redis.limits import Limits
from concur.serve.redis.server import RedisServer

__all__ = ["MACHINE", "Gateway", "Limits", "RedisServer"]
