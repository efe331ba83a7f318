"""Sync the records that a replica writes behind, while it runs on (docs/contract.md, rule 30).

Only the calls that wait for the disk run in a thread. The rest of a sync, with the checks that
follow it, runs on the event loop, and only then does the replica receive `Synced`.

While syncs are fast, the event loop waits for each, so a turn still ends with its acknowledgements.
It waits for at most `WAIT_S`, because no history of fast syncs rules out a slow one.

A replica whose disk is stuck, or too far behind, is cut off from other processes until the sync
ends. It then takes on no more data, and if it leads, it is replaced as in a partition.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from concur.effects import Synced
from concur.runtime.durable import FAST_SYNC_NS, STUCK_SYNC_NS
from concur.serve.findings import Finding
from concur.serve.service import Service
from concur.serve.storage.disk import Steps, run_steps
from concur.serve.system.environment import env

if TYPE_CHECKING:
    from concur.serve.server import Server

WAIT_S = 0.003
PENDING_BYTES_MAX = 64 << 20
"""The size of the records behind a running sync at which the replica is cut off."""


class Syncer(Service):
    """Runs one group's syncs in the background, one at a time, if its replica has opted in."""

    route = "/sync"

    def __init__(self, server: "Server") -> None:
        super().__init__(server)
        self._running: Steps | None = None
        self._queued: Steps | None = None
        self._began_ns = 0
        self._usual_ns = 0  # follows faster syncs at once, and slower ones only if they last

    def start(self) -> None:
        self._host, self._store = self.server.host, self.server.store
        self._slot = self._host.slots[self.server.config.node]
        if Synced in self._slot.node.opts_in_ and self._slot.role.links == "datagram":
            self._worker = env.worker(self._on_wake)
            self._host.sync_behind, self._store.finish_steps = self._after_turn, self._finish

    def stop(self) -> None:
        if self._host.sync_behind is not None:
            self._host.sync_behind = None
            self._on_wake(-1)
            self._worker.begin(None)

    def findings(self) -> Iterator[Finding]:
        if self._running is not None and self._is_stuck():
            cause = (
                f"the disk of {self._slot.id} is stuck: a sync in {self._store.disk} has not ended "
                f"after {(env.uptime_ns() - self._began_ns) / 1e9:.1f} s"
            )
            yield Finding("disk", "unready", cause, "check the volume, or replace the node")

    def run(self, steps: Steps) -> None:
        """Run other `steps` between two syncs, in place of any that have not begun."""
        if self._host.sync_behind is None:
            run_steps(steps)
        else:
            self._queued = steps
            self._host.wake()

    def _is_stuck(self) -> bool:
        is_late = env.uptime_ns() - self._began_ns > STUCK_SYNC_NS
        return is_late or self._store.pending_bytes > PENDING_BYTES_MAX

    def _after_turn(self) -> bool:
        if self._running is not None:
            self._slot.isolated = self._is_stuck()
            return False
        if self._queued is not None:
            steps, self._queued = self._queued, None
            self._host.wake()  # the journal is next
        elif self._host.unsynced or self._store.dirty:
            steps = self._sync()
        else:
            return False
        self._began_ns = env.uptime_ns()
        return self._advance(steps, None, WAIT_S if self._usual_ns < FAST_SYNC_NS else 0)

    def _sync(self) -> Steps:
        host = self._host
        events, host.unsynced = host.unsynced, []
        yield from self._store.sync_steps()
        host.notify_synced(events)
        took_ns = env.uptime_ns() - self._began_ns
        host.watchdog.record_sync(took_ns)
        self._usual_ns = min(took_ns, self._usual_ns * 5 // 4 + FAST_SYNC_NS // 8)
        if pacer := self.server.write_pacer:
            pacer.sync_s = self._usual_ns / 1e9

    def _advance(self, steps: Steps, error: Exception | None, wait_s: float) -> bool:
        """Resume `steps` until a call takes over `wait_s`. Return whether they have ended."""
        worker, self._running = self._worker, None
        try:
            while call := next(steps, None) if error is None else steps.throw(error):
                worker.begin(call)
                if not worker.wait(wait_s):
                    self._running = steps
                    return False
                error = worker.error
        except StopIteration:  # the steps have handled the error
            pass
        self._slot.isolated = False
        return True

    def _finish(self, wait_s: float = -1) -> None:
        if self._running is not None and self._worker.wait(wait_s):
            self._host.wake()
            self._advance(self._running, self._worker.error, wait_s)

    def _on_wake(self, wait_s: float = 0) -> None:
        try:
            self._finish(wait_s)
        except Exception as error:
            self._host.fail(error)
