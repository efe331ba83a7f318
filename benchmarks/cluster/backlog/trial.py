"""Fill one library's queue, work it off through faults, and account for every job."""

import json
import re
import shutil
import signal
import sys
import time
from bisect import insort
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from benchmarks.cluster.harness.peers import Redis
from benchmarks.cluster.harness.processes import ClusterError, NotInstalled, Process, wait_for
from benchmarks.cluster.harness.system import START_S_MAX, System, send_raw
from benchmarks.cluster.job_queues.application import kill_group, require
from benchmarks.cluster.job_queues.stores import RaftCluster, keys_that_mention

HERE = Path(__file__).parent
WORKERS = 3
NEIGHBOURS, MARGIN_S = 4 * WORKERS, 1.0
"""A job left the queue while so many jobs on either side of it ran, give or take this time."""
IN_HAND_MAX = 5
"""A worker can run so many jobs without the store, since Celery prefetches."""
COMMANDS = {
    "celery": [sys.executable, "-m", f"{__package__}.celery_app"],
    "rq": [sys.executable, "-m", f"{__package__}.rq_app"],
    "sidekiq": ["ruby", str(HERE / "sidekiq_app.rb")],
    "bullmq": ["node", str(HERE / "bullmq_app.js")],
}
UNEXPLAINED = "UNEXPLAINED: in no key, and its turn came during no fault"


class QueueCluster(RaftCluster):
    """Three Raft nodes with the settings of docs/guides/job-queues.md."""

    def prepare(self) -> None:
        self.protocol.set_params(deadline_s=120)
        super().prepare()
        for path in self.folder.glob("*/node.toml"):
            path.write_text(f'redis_outage_error = "LOADING"\n{path.read_text()}')


STORES: dict[str, Callable[[Path], System]] = {"raft": QueueCluster, "redis": Redis}


@dataclass
class Outcome:
    """What became of the jobs and workers of one trial."""

    missing: dict[str, str]
    """The jobs that did not run, each with the cause."""
    repeated: int
    exits: list[str]
    """The last log line of each worker that exited."""
    left: int
    """The backlog at the end of the last fault."""
    seconds: float


class Trial:
    """One library on a running `store`. Workers are not restarted."""

    def __init__(self, library: str, store: System, folder: Path, jobs: int, job_ms: float) -> None:
        if library != "sidekiq":
            require(library)
        elif shutil.which("sidekiq") is None:
            raise NotInstalled("sidekiq not found; install Debian's ruby-sidekiq")
        self.library, self.store, self.job_ms = library, store, job_ms
        self.folder = folder.resolve()
        self.names = [f"job-{number:07}" for number in range(jobs)]
        self.processes: list[Process] = []
        self.faults: dict[str, tuple[float, float]] = {}

    def run(self, outage_s: float, patience_s: float) -> Outcome:
        """Run until all jobs have, or none has for `patience_s` seconds."""
        faults: dict[str, Callable[[], None]] = {
            "the leader kill": lambda: self._kill(1, 1.0),
            "the outage": lambda: self._kill(2, outage_s),
            "the rolling restart": self._restart_in_turn,
        }
        if self.store.replicas > 1:
            faults = {
                "the dead node": lambda: self._lose_node(signal.SIGKILL, patience_s),
                "the frozen node": lambda: self._lose_node(signal.SIGSTOP, patience_s),
                **faults,
            }
        command, jobs = COMMANDS[self.library], len(self.names)
        try:
            (listing := self.folder / "names").write_text("\n".join(self.names))
            if (producer := self._spawn("producer", [*command, str(listing)])).popen.wait():
                raise ClusterError(f"the producer failed: {producer.last_log_line()}")
            if self.library == "sidekiq":
                command = ["sidekiq", "--concurrency", "1", "--require", command[1]]
            began = time.time()
            workers = [self._spawn(f"worker-{at}", command) for at in range(WORKERS)]
            self._await_workers("after the start", patience_s)
            for number, (name, fault) in enumerate(faults.items(), 1):
                self._await_jobs(number * jobs // (2 * len(faults)), patience_s)
                start = time.time()
                fault()
                self.faults[name] = start, time.time()
            left = jobs - len(self._runs())
            self._await_jobs(jobs, patience_s)
            runs = self._runs()
            return Outcome(
                missing=self._trace(runs),
                repeated=sum(len(times) > 1 for times in runs.values()),
                exits=[worker.last_log_line() for worker in workers if not worker.running],
                left=left,
                seconds=max((times[0] for times in runs.values()), default=began) - began,
            )
        finally:
            for process in self.processes:
                kill_group(process)

    def _spawn(self, name: str, command: list[str]) -> Process:
        """Start a process, which records the jobs that it runs in a ledger of its own."""
        ledger = self.folder / f"{name}.ledger"
        ledger.touch()
        store = self.store
        nodes = [{"host": host, "port": port} for host, port in store.endpoints]
        variables = [
            f"JOBS_NODES={json.dumps(nodes)}",
            f"JOBS_SERVICE={store.configs[0].cluster if isinstance(store, RaftCluster) else ''}",
            f"JOBS_LEDGER={ledger}", f"JOBS_MS={self.job_ms}", f"PYTHONPATH={HERE.parents[2]}",
        ]  # fmt: skip
        process = Process(name, ["env", *variables, *command], self.folder / f"{name}.log")
        self.processes.append(process)
        return process

    def _lose_node(self, how: signal.Signals, patience_s: float) -> None:
        """Keep the workers' node down until each of them works through another."""
        index = max(range(self.store.replicas), key=self._count_clients)
        node = self.store.nodes[index]
        node.popen.send_signal(how)
        try:
            self._await_workers(f"after {how.name} of {node.name}", patience_s)
        finally:
            node.kill()
        self._restart(index)

    def _count_clients(self, index: int) -> int:
        info = send_raw(self.store.endpoints[index], b"INFO clients\r\nQUIT\r\n")
        return int(re.findall(rb"connected_clients:(\d+)", info)[0])

    def _await_workers(self, when: str, patience_s: float) -> None:
        """Wait until every worker has fetched and run a new job. Raises ClusterError."""
        needed = {name: len(lines) + IN_HAND_MAX for name, lines in self._ledgers().items()}
        deadline = time.monotonic() + patience_s
        while idle := [name for name, ran in self._ledgers().items() if len(ran) <= needed[name]]:
            if time.monotonic() > deadline:
                left = len(self.names) - len(self._runs())
                raise ClusterError(f"{', '.join(idle)} made no progress {when}; jobs left: {left}")
            time.sleep(0.5)

    def _kill(self, count: int, down_s: float) -> None:
        """Kill up to `count` nodes, of which one leads, and restart them after `down_s`."""
        leader = self.store.wait_for_leader()
        victims = {(leader + step) % self.store.replicas for step in range(count)}
        for index in victims:
            self.store.nodes[index].kill()
        time.sleep(down_s)
        self._restart(*victims)

    def _restart_in_turn(self) -> None:
        for index in range(self.store.replicas):
            self.store.nodes[index].stop()
            self._restart(index)

    def _restart(self, *indexes: int) -> None:
        store = self.store
        for index in indexes:
            store.restart(index)

        def all_serve() -> bool:
            return all(send_raw(at, b"GET -\r\nQUIT\r\n")[:1] == b"$" for at in store.endpoints)

        wait_for("the restart", all_serve, START_S_MAX, store.nodes)

    def _ledgers(self) -> dict[str, list[str]]:
        """Return the complete lines of each worker's ledger."""
        paths = sorted(self.folder.glob("worker-*.ledger"))
        return {path.stem: path.read_text().split("\n")[:-1] for path in paths}

    def _runs(self) -> dict[str, list[float]]:
        """Return the times at which each job has run, in order."""
        runs: dict[str, list[float]] = {}
        for lines in self._ledgers().values():
            for name, at in map(str.split, lines):
                insort(runs.setdefault(name, []), float(at))
        return runs

    def _await_jobs(self, count: int, patience_s: float) -> None:
        done, deadline = 0, time.monotonic() + patience_s
        while done < count and time.monotonic() < deadline:
            time.sleep(0.5)
            if (now_done := len(self._runs())) > done:
                done, deadline = now_done, time.monotonic() + patience_s

    def _trace(self, runs: dict[str, list[float]]) -> dict[str, str]:
        """Find each missing job in the store, or else the fault during which it left the queue."""
        missing, causes = [name for name in self.names if name not in runs], {}
        for name, keys in keys_that_mention(self.store.endpoints[0], missing).items():
            at = self.names.index(name)
            near = self.names[max(at - NEIGHBOURS, 0) : at + NEIGHBOURS]
            times = [runs[other][0] for other in near if other in runs]
            during = " or ".join(
                fault
                for fault, (start, end) in self.faults.items()
                if any(start - MARGIN_S <= at_s <= end + MARGIN_S for at_s in times)
            )
            if keys:
                causes[name] = f"still in {', '.join(sorted(keys))}"
            else:
                causes[name] = f"in no key; popped during {during}" if during else UNEXPLAINED
        return causes
