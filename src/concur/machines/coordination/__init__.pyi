"""The public names of `concur.machines.coordination`, which are loaded on first use."""

from concur.machines.coordination.commands import (
    Add as Add,
    Append as Append,
    Changes as Changes,
    Compact as Compact,
    Compare as Compare,
    Configure as Configure,
    Delete as Delete,
    Grant as Grant,
    LeaseClock as LeaseClock,
    ListLeases as ListLeases,
    PagedChanges as PagedChanges,
    Put as Put,
    Range as Range,
    Renew as Renew,
    Retain as Retain,
    Revoke as Revoke,
    Status as Status,
    Tick as Tick,
    TimeToLive as TimeToLive,
    Txn as Txn,
    prefix_end as prefix_end,
)
from concur.machines.coordination.machine import Coordination as Coordination
from concur.machines.coordination.state import State as State
