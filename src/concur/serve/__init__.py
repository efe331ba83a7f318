"""The real cluster: runs the same protocol code as the simulator, on real disks and sockets.

`server` assembles one node from `storage`, `net` (the transport), `host` (the driver), `redis` and
`etcd` (the gateways) and `ops` (the admin endpoint). Those parts see the server through
`interfaces`. Applications use `client`.

The package logs to the `concur.serve` logger. Only `concur serve` installs a handler for it.
"""

import logging

from concur._internal.exports import export_lazily

export_lazily(__name__)
logging.getLogger("concur.serve").addHandler(logging.NullHandler())
