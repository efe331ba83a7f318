"""Run one library's workers and a producer as processes, and read what its jobs recorded."""

import os
import select
import shutil
import signal
import sys
from collections import defaultdict
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

from benchmarks.cluster.harness.processes import ClusterError, NotInstalled, Process, family
from concur.serve.load.drive import Address

HERE = Path(__file__).parent
APPS = "benchmarks.cluster.job_queues"
REPLY_S_MAX = 120.0

_HUEY = f"huey.bin.huey_consumer {APPS}.huey_app.huey --max-delay 0.5"
_PYTHON_WORKERS = {
    "celery": f"celery -A {APPS}.celery_app worker --concurrency 1 --hostname w{{number}}@jobs",
    "rq": "rq.cli worker --url {url} --with-scheduler --maintenance-interval 5 --worker-ttl 20",
    "huey": _HUEY,
    "huey-polling": _HUEY,
    "dramatiq": f"dramatiq {APPS}.dramatiq_app --processes 1",
}
LIBRARIES = (*_PYTHON_WORKERS, "bullmq")


def require(library: str) -> None:
    """Raise `NotInstalled` if `library` cannot run on this machine."""
    if library != "bullmq":
        if find_spec(library.partition("-")[0]) is None:
            raise NotInstalled(f"{library} not found; install the dev extra")
        return
    folders = filter(None, os.environ.get("NODE_PATH", "").split(os.pathsep))
    if shutil.which("node") is None or not any(Path(f, "bullmq").is_dir() for f in folders):
        raise NotInstalled(
            "BullMQ needs node, and the modules of "
            "tests/serve/redis/queues/package.json in NODE_PATH"
        )


class Application:
    """The processes of one library. Each connects to one of `endpoints`, in turn."""

    def __init__(self, library: str, endpoints: list[Address], folder: Path) -> None:
        require(library)
        self.library, self.folder = library, folder.resolve()
        self.urls = [f"redis://{host}:{port}" for host, port in endpoints]
        self.ledger = self.folder / "ledger"
        self.ledger.touch()
        self.workers: list[Process] = []
        self.restarts = 0
        if library == "bullmq":
            command = ["node", str(HERE / "bullmq_app.js"), "producer"]
        else:
            app = f"{APPS}.{library.partition('-')[0]}_app"
            command = [sys.executable, "-m", f"{APPS}.producer", app]
        self.producer = self._spawn("producer", command, self.urls[-1])

    def _spawn(self, name: str, command: list[str], url: str) -> Process:
        variables = [f"JOBS_URL={url}", f"JOBS_LEDGER={self.ledger}"]
        variables += [f"JOBS_LIBRARY={self.library}", f"PYTHONPATH={HERE.parents[2]}"]
        log = self.folder / f"{name}.log"
        return Process(name, ["env", *variables, *command], log, interactive=name == "producer")

    def _spawn_worker(self, number: int) -> Process:
        url = self.urls[number % len(self.urls)]
        if self.library == "bullmq":
            command = ["node", str(HERE / "bullmq_app.js"), "worker"]
        else:
            words = _PYTHON_WORKERS[self.library].format(number=number, url=url).split()
            command = [sys.executable, "-m", *words]
        return self._spawn(f"worker-{number}", command, url)

    def start_workers(self, count: int) -> None:
        for _ in range(count):
            self.workers.append(self._spawn_worker(len(self.workers)))

    def restart_exited_workers(self) -> None:
        """Do what a process supervisor does: RQ's worker exits on most connection errors."""
        for number, worker in enumerate(self.workers):
            if not worker.running:
                kill_group(worker)
                self.workers[number] = self._spawn_worker(number)
                self.restarts += 1

    def enqueue(self, name: str, delay_s: int = 0) -> bool:
        """Enqueue a job, and return whether the library acknowledged it."""
        return self._ask(f"enqueue {name} {delay_s}") == "ok"

    def result(self, name: str) -> str:
        """Wait for a job's result, as the library stores it."""
        return self._ask(f"result {name}")

    def _ask(self, line: str) -> str:
        requests, replies = self.producer.popen.stdin, self.producer.popen.stdout
        assert requests is not None
        assert replies is not None
        os.write(requests.fileno(), f"{line}\n".encode())
        reply = select.select([replies], [], [], REPLY_S_MAX)[0] and replies.readline()
        if not reply:
            raise ClusterError(f"no reply to {line!r}: {self.producer.last_log_line()}")
        return str(reply.decode().strip())

    def attempts(self, outcome: str = "done") -> dict[str, list[float]]:
        """Return the times of each job's attempts that ended as `done`, or as `failed`."""
        times = defaultdict(list)
        for line in self.ledger.read_text().split("\n")[:-1]:
            name, ended, at = line.split()
            if ended == outcome:
                times[name].append(float(at))
        return dict(times)

    def log_lines(self, *words: str) -> list[str]:
        """Return the lines in the processes' logs that contain any of `words`."""
        logs = [path.read_text("utf-8", "replace") for path in self.folder.glob("*.log")]
        return [line for log in logs for line in log.splitlines() if any(w in line for w in words)]

    def stop(self) -> None:
        for process in (self.producer, *self.workers):
            kill_group(process)


def kill_group(process: Process) -> None:
    """Kill a process and its children. It leads a process group of its own."""
    if process.running:  # RQ runs each job in a child with another group
        with suppress(ProcessLookupError, FileNotFoundError):
            os.kill(process.pid, signal.SIGSTOP)
            for pid in family(process.pid)[1:]:
                os.kill(pid, signal.SIGKILL)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.popen.wait()
    process.stop()
