"""Compare a library's jobs a second on Raft with those on one Redis server that syncs every write.

Each run has a new store, one producer and four workers that are spread over the nodes, and no
faults. The stores alternate within each round.
"""

import sys
from pathlib import Path
from statistics import median

from benchmarks.cluster.harness.peers import Redis
from benchmarks.cluster.harness.processes import ClusterError, NotInstalled
from benchmarks.cluster.job_queues.application import LIBRARIES
from benchmarks.cluster.job_queues.stores import RaftCluster
from benchmarks.cluster.job_queues.trial import on_new_store
from benchmarks.common import Parser, host_calibration
from concur._internal.parallel import unwinding

PATIENCE_S = 30.0


def main() -> int:
    parser = Parser(__doc__)
    parser.names("libraries", LIBRARIES)
    parser.number("--jobs", 1000, "jobs per run", minimum=1)
    parser.number("--rounds", 5, "rounds", minimum=1)
    parser.add_argument("--dir", type=Path, default=Path(), help="parent of the data directories")
    args = parser.parse_args()
    print(host_calibration(args.dir))
    with unwinding():
        for library in args.libraries or ["celery"]:
            try:
                compare(library, args.jobs, args.rounds, args.dir)
            except (ClusterError, NotInstalled) as why:
                print(f"{library}: {why}")
                return 1
    return 0


def compare(library: str, jobs: int, rounds: int, parent: Path) -> None:
    ratios = []
    for _ in range(rounds):
        raft, redis = (
            on_new_store(library, kind, parent, jobs, 0, PATIENCE_S).jobs_per_s
            for kind in (RaftCluster, Redis)
        )
        ratios.append(raft / redis)
        print(f"{library}: {raft:.0f} jobs/s on Raft, {redis:.0f} on Redis", flush=True)
    print(f"{library}: {median(ratios):.2f} of Redis ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    sys.exit(main())
