"""The role that a Python client needs for a command of the state machine."""

from typing import Any

from concur.machines import Machine, Redis
from concur.machines.coordination.commands import Configure
from concur.machines.redis.commands import LongCommit, LongExec, SetQuota
from concur.machines.redis.transactions import members_of
from concur.serve.users.table import Role

_FOR_ADMINS = (SetQuota, Configure, LongExec, LongCommit)
"""The commands that set limits, and those whose compressed members could."""


def parts_of(machine: Machine[Any, Any], command: Any) -> list[Any]:
    """Return the members of a Redis transaction, or else `command` itself."""
    if isinstance(machine, Redis):
        return [member for _, member in members_of(machine, command)]
    return [command]


def role_of(machine: Machine[Any, Any], command: Any) -> Role:
    """Return the role that `command` needs."""
    if machine.read_only(command):
        return Role.READ
    sets_limits = any(isinstance(part, _FOR_ADMINS) for part in parts_of(machine, command))
    return Role.ADMIN if sets_limits else Role.WRITE
