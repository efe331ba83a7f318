"""Create and supervise a cluster of `concur serve` processes on this machine, for `concur up`."""

from concur.serve.local.directory import (
    LOCK,
    PLAN,
    Plan,
    check_directory,
    load,
    locked,
    make,
    move_ports,
    node_names,
    restore_config,
)
from concur.serve.local.parameters import (
    LOCAL_DEFAULTS,
    THRIFTY_S,
    explicit_parameters,
    with_local_defaults,
)
from concur.serve.local.ports import PORTS, check_ports_free, free_ports
from concur.serve.local.supervisor import Cluster, wait_for_read, wait_for_ready

__all__ = [
    "LOCAL_DEFAULTS",
    "LOCK",
    "PLAN",
    "PORTS",
    "THRIFTY_S",
    "Cluster",
    "Plan",
    "check_directory",
    "check_ports_free",
    "explicit_parameters",
    "free_ports",
    "load",
    "locked",
    "make",
    "move_ports",
    "node_names",
    "restore_config",
    "wait_for_read",
    "wait_for_ready",
    "with_local_defaults",
]  # fmt: skip
