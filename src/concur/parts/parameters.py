"""Parameters that log-replicating protocols share, with their validation.

Common names and defaults keep comparisons fair: every protocol gets the same client timeouts, batch
sizes and snapshot intervals.
"""

from concur.base import Protocol, parameter


class LogProtocol(Protocol):
    """Base class of protocols that execute a log of client commands and take snapshots.

    Parameters
    ----------
    retry_s : float, default 1.0
        Seconds after which a client tries another replica. The wait grows with repeated timeouts.
    deadline_s : float, default 10.0
        Seconds after which a client gives up and reports an unknown outcome.
    snapshot_every : int, default 1000
        Commands between two snapshots. The log is compacted after each snapshot.
    snapshot_every_bytes : int, default 4 MiB
        Bytes of commands that trigger an earlier snapshot, which bounds replay after a restart.
    log_bytes_max : int, default 64 MiB
        Bytes of commands that the log accepts while a snapshot is being saved, and that it keeps
        afterwards for lagging replicas.
    chunk_bytes_max : int, default 256 KiB
        Bytes of a snapshot per message, at most 32 MiB.
    """

    retry_s: float = parameter(
        default=1.0,
        above=0,
        doc="a client asks another replica after this long; grows with each retry",
    )
    deadline_s: float = parameter(
        default=10.0, above=0, doc="a client gives an indefinite answer after this long"
    )
    snapshot_every: int = parameter(
        default=1000, at_least=1, doc="commands between two snapshots, after which the log is cut"
    )
    snapshot_every_bytes: int = parameter(
        default=1 << 22,
        at_least=1,
        doc="bytes of commands after which one is taken earlier: who restarts executes them again",
    )
    log_bytes_max: int = parameter(
        default=1 << 26,
        at_least=1,
        doc="bytes of commands that a log takes while a snapshot is saved, and keeps after it for "
        "replicas that lag",
    )
    chunk_bytes_max: int = parameter(
        default=1 << 18, at_least=1, at_most=1 << 25, doc="bytes of a snapshot in one message"
    )


class BatchedProtocol(LogProtocol):
    """A `LogProtocol` whose leader groups commands into batches and pipelines them."""

    batch_max: int = parameter(
        default=64, at_least=1, doc="commands in a batch; 1 turns batching off"
    )
    batch_delay_s: float = parameter(
        default=0.0,
        at_least=0,
        doc="how long a batch may wait to fill up; 0: no longer than a turn",
    )
    pipeline_max: int = parameter(default=256, at_least=1, doc="batches under way at a time")
    queue_max: int = parameter(
        default=10_000,
        at_least=1,
        doc="commands, and reads, that wait at a leader; more are refused",
    )
