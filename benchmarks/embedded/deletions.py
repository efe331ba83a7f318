"""The longest step of the coordination machine around the deletion of very many keys.

A replica sends no heartbeat during a step, so each should take well under `heartbeat_s`, 100 ms by
default. One arm deletes a prefix. The other ends a lease, whose keys lie between as many others.
A watch then reads every event, and batches of writes follow until the deleted items are freed.
Times are CPU time, and include decoding the commands and encoding their results.
"""

import gc
import time
from typing import Any

from benchmarks.common import Parser, Table
from concur.machines import Batch
from concur.machines.coordination import Coordination, Delete, Grant, PagedChanges, Put, Revoke
from concur.serve.client import BATCH_COMMANDS_MAX

MACHINE = Batch(Coordination())


class Replica:
    """The machine's state, and the duration of its longest step."""

    def __init__(self) -> None:
        self.state, self.longest_s = MACHINE.initial(), 0.0

    def run(self, *commands: Any) -> Any:
        """Execute a batch, and return its last result."""
        body, began_s = MACHINE.encode(commands), time.process_time()
        self.state, results = MACHINE.run(self.state, body)
        self.longest_s = max(self.longest_s, time.process_time() - began_s)
        return MACHINE.inner.decode_result(Batch.split(results)[-1])

    def longest_ms(self) -> float:
        """Return the longest step since the last call."""
        longest_s, self.longest_s = self.longest_s, 0.0
        return 1000 * longest_s


def measure(keys: int, leased: bool) -> list[float]:
    """Return the longest step while filling, deleting, watching and freeing, in milliseconds."""
    replica, times = Replica(), []
    replica.run(Grant(60_000))
    for first in range(0, keys, BATCH_COMMANDS_MAX // 2):
        numbers = range(first, min(keys, first + BATCH_COMMANDS_MAX // 2))
        replica.run(*[Put(b"k/%09d" % n, b"value", int(leased)) for n in numbers])
        if leased:
            replica.run(*[Put(b"k/%09d+" % n, b"value") for n in numbers])
    times.append(replica.longest_ms())
    revision = replica.state.revision + 1
    replica.run(Revoke(1) if leased else Delete(b"k/", b"k0"))
    times.append(replica.longest_ms())
    start, key, seen = revision, b"", 0
    while start == revision:
        start, events, _, key = replica.run(PagedChanges(start, previous=True, key=key))
        seen += len(events)
    assert seen == keys
    times.append(replica.longest_ms())
    writes = [Put(b"other/%d" % n, b"value") for n in range(BATCH_COMMANDS_MAX)]
    while replica.state.tombstones.unswept or replica.state.tombstones.swept:
        replica.run(*writes)
    return [*times, replica.longest_ms()]


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--keys", 1_000_000, "keys to delete", 1)
    options = parser.parse_args()
    gc.disable()  # a server schedules its own collections
    table = Table("deletion:<8 | fill ms:8.1f | delete ms:9.2f | watch ms:8.1f | free ms:8.1f")
    table.heading()
    for name in "prefix", "lease":
        table.row(name, *measure(options.keys, name == "lease"))


if __name__ == "__main__":
    main()
