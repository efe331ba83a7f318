"""All commands of the Redis machine, of every feature level."""

from concur.machines.redis import group_commands, library_commands, queue_commands

READS = (*queue_commands.READS, *group_commands.READS, *library_commands.READS)
WRITES = (*queue_commands.WRITES, *group_commands.WRITES, *library_commands.WRITES)
