"""Work off a backlog through a leader kill, a time without a majority, and a rolling restart.

Each library gets a new store, a full queue and three workers, which nothing restarts. `raft` is
three Concur nodes, which the workers find through SENTINEL. `redis` is one redis-server that syncs
every write. It is killed twice for the same times, and then restarted once.

Before that, on `raft`, the workers' node is killed, and their next one is frozen. The trial fails
unless every worker goes on while that node stays down.

Each job that did not run is listed with the keys that still hold it, or with the fault during which
its neighbours in the queue ran. The exit status is 1 if neither applies, if a worker exited, or if
the backlog ended before the faults did. BullMQ needs the modules of
tests/serve/redis/queues/package.json in NODE_PATH, and Sidekiq needs Debian's ruby-sidekiq.
"""

import shutil
import sys
import tempfile
from argparse import Namespace
from pathlib import Path

from benchmarks.cluster.backlog.trial import COMMANDS, NEIGHBOURS, STORES, UNEXPLAINED, Trial
from benchmarks.cluster.harness.processes import ClusterError, NotInstalled
from benchmarks.common import Parser, Table, host_calibration
from concur._internal.parallel import unwinding

TABLE = Table(
    "library:<8 | store:<5 | jobs:6 | not run:7 | repeated:8 | worker exits:12"
    " | left after faults:17 | seconds:7.0f"
)


def main() -> int:
    parser = Parser(__doc__)
    parser.names("libraries", tuple(COMMANDS))
    parser.add_argument("--store", choices=STORES, help="run on this store only")
    parser.number("--jobs", 20_000, "jobs in the backlog", minimum=1)
    parser.number("--job-ms", 5.0, "milliseconds that each job sleeps")
    parser.number("--outage", 60.0, "seconds without a majority")
    parser.number("--patience", 90.0, "seconds without progress after which a trial ends")
    parser.add_argument("--dir", type=Path, default=Path(), help="parent of the data directories")
    parser.flag("--keep", "keep the data directories and the logs")
    args = parser.parse_args()
    print(host_calibration(args.dir))
    TABLE.heading()
    stores = [args.store] if args.store else list(STORES)
    with unwinding():
        passed = [run(each, store, args) for each in args.libraries or COMMANDS for store in stores]
    return 0 if all(passed) else 1


def run(library: str, name: str, args: Namespace) -> bool:
    """Run and print one trial. Return False if it has failed."""
    folder = Path(tempfile.mkdtemp(prefix=f"{library}-{name}-", dir=args.dir))
    store = STORES[name](folder / "store")
    try:
        trial = Trial(library, store, folder, args.jobs, args.job_ms)
        store.start()
        outcome = trial.run(args.outage, args.patience)
    except NotInstalled as why:
        print(f"{library} on {name}: skipped, {why}", flush=True)
        return True
    except ClusterError as why:
        print(f"{library} on {name}: FAILED, {why}", flush=True)
        return False
    finally:
        store.stop()
        if not args.keep:
            shutil.rmtree(folder, ignore_errors=True)
    missing = outcome.missing
    TABLE.row(
        library, name, args.jobs, len(missing), outcome.repeated, len(outcome.exits), outcome.left,
        outcome.seconds,
    )  # fmt: skip
    problems = [f"a worker exited: {line}" for line in outcome.exits]
    if len(missing) > NEIGHBOURS * len(trial.faults):
        problems.append("more jobs are missing than the workers can have had in hand")
    elif outcome.left <= len(missing):
        problems.append("no job ran after the last fault; raise --jobs or --job-ms")
    for line in [*(f"{job}: {cause}" for job, cause in missing.items()), *problems]:
        print(f"  {line}", flush=True)
    return not problems and UNEXPLAINED not in missing.values()


if __name__ == "__main__":
    sys.exit(main())
