"""The coordination machine: ordered keys with history, transactions and leases, as in etcd.

`commands` defines the commands and their results. `concur.embedded.store` is its client.
"""

from concur.machines.coordination.commands import (
    Add,
    Append,
    Changes,
    Compact,
    Compare,
    Configure,
    Delete,
    Grant,
    LeaseClock,
    ListLeases,
    PagedChanges,
    Put,
    Range,
    Renew,
    Revoke,
    Status,
    Tick,
    TimeToLive,
    Txn,
    prefix_end,
)
from concur.machines.coordination.machine import Coordination
from concur.machines.coordination.state import State

__all__ = [
    "Add",
    "Append",
    "Changes",
    "Compact",
    "Compare",
    "Configure",
    "Coordination",
    "Delete",
    "Grant",
    "LeaseClock",
    "ListLeases",
    "PagedChanges",
    "Put",
    "Range",
    "Renew",
    "Revoke",
    "State",
    "Status",
    "Tick",
    "TimeToLive",
    "Txn",
    "prefix_end",
]
