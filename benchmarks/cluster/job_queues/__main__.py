"""Run jobs through real job queue libraries while the store's leader is killed with SIGKILL.

Each library gets a new store, one producer and four workers that are spread over the nodes. One
job in ten is delayed by a second, and one in ten fails once and is retried. A worker that exits is
restarted. `raft` is three Concur nodes. `redis` is a primary and a replica, which is promoted at
once and takes over the primary's port.

A job is lost if its enqueue was acknowledged and it did not run. The rate includes the outages, and
ends when 95% of the jobs have run, because the last ones wait for the library's own timeouts.
BullMQ needs the modules of tests/serve/redis/queues/package.json in NODE_PATH.
"""

import sys
from pathlib import Path

from benchmarks.cluster.harness.processes import ClusterError, NotInstalled
from benchmarks.cluster.job_queues.application import LIBRARIES
from benchmarks.cluster.job_queues.stores import STORES
from benchmarks.cluster.job_queues.trial import Outcome, on_new_store
from benchmarks.common import Parser, Table, host_calibration
from concur._internal.parallel import unwinding

TABLE = Table(
    "library:<12 | store:<5 | acknowledged:12 | run:6 | lost:4 | repeated:8 | script failures:15"
    " | script retries:14 | worker restarts:15 | jobs/s:6.1f"
)


def main() -> int:
    parser = Parser(__doc__)
    parser.names("libraries", LIBRARIES)
    parser.add_argument("--store", choices=STORES, help="run on this store only")
    parser.number("--jobs", 2000, "acknowledged jobs per run", minimum=1)
    parser.number("--kills", 5, "leaders killed per run")
    parser.number("--patience", 150.0, "seconds without progress after which jobs count as lost")
    parser.add_argument("--dir", type=Path, default=Path(), help="parent of the data directories")
    parser.flag("--keep", "keep the data directories and the logs")
    args = parser.parse_args()
    print(host_calibration(args.dir))
    TABLE.heading()
    status = 0
    with unwinding():
        for library in args.libraries or LIBRARIES:
            for store in [args.store] if args.store else STORES:
                try:
                    options = args.dir, args.jobs, args.kills, args.patience, args.keep
                    show(library, store, on_new_store(library, STORES[store], *options))
                except NotInstalled as why:
                    print(f"{library} on {store}: skipped, {why}", flush=True)
                except ClusterError as why:
                    print(f"{library} on {store}: FAILED, {why}", flush=True)
                    status = 1
    return status


def show(library: str, store: str, outcome: Outcome) -> None:
    TABLE.row(
        library, store, outcome.acknowledged, outcome.run, len(outcome.lost), outcome.repeated,
        len(outcome.script_failures), outcome.script_retries, outcome.worker_restarts,
        outcome.jobs_per_s,
    )  # fmt: skip
    for name, keys in outcome.lost.items():
        print(f"  lost {name}: in {', '.join(sorted(keys)) or 'no key'}", flush=True)
    for line in sorted(set(outcome.script_failures)):
        print(f"  {line}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
