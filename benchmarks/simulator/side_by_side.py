"""Compare five log-based protocols on three simulated networks.

A fault-free run gives the throughput, latency and cost per command. A run with one leader crash
gives the duration of the outage. Each value is the median over the seeds.
"""

import argparse

from benchmarks import calibration
from concur.score.compare import Comparison, compare

PROTOCOLS = (
    "unreplicated", "multi-paxos", "raft", "viewstamped-replication",
    "viewstamped-replication-on-disk",
)  # fmt: skip
NETWORKS = {"lan": 2.0, "wan-5": 30.0, "aws-15": 30.0}
"""Virtual seconds per run, by network."""
REPLICAS = 5
COLUMNS = (
    ("throughput", "commands/s", ",.0f"),
    ("latency_ms_p50", "p50 ms", ".2f"),
    ("latency_ms_p99", "p99 ms", ".2f"),
    ("messages_per_command", "msgs/cmd", ".2f"),
    ("bytes_per_command", "bytes/cmd", ",.0f"),
    ("cpu_us_per_command", "CPU us/cmd", ".1f"),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--clients", type=int, default=50)
    parser.add_argument("--jobs", type=int, default=2)
    args = parser.parse_args()
    calibration.show()
    for network, seconds in NETWORKS.items():
        runs: list[Comparison] = [
            compare(
                PROTOCOLS,
                network=network,
                replicas=REPLICAS,
                clients=args.clients,
                seconds=seconds,
                seeds=range(args.seeds),
                faults=faults,
                jobs=args.jobs,
            )
            for faults in ("none", "leader-crash")
        ]
        print(
            f"\n{network}: ycsb-a, {REPLICAS} replicas, {args.clients} clients, {seconds:g} s,"
            f" seeds 0 to {args.seeds - 1}"
        )
        heads = "".join(f"{title:>12}" for _, title, _ in COLUMNS)
        print(f"{'':32}{heads}{'crash, s':>12}  checked")
        for normal, crashed in zip(*(run.rows for run in runs), strict=True):
            cells = "".join(f"{normal.figures[name]:>12{style}}" for name, _, style in COLUMNS)
            assert (normal.valid, crashed.valid) == (True, True), (normal.reason, crashed.reason)
            outage = crashed.figures["unavailable_s"]
            print(f"{normal.protocol:32}{cells}{outage:>12.2f}  {normal.consistency}", flush=True)


if __name__ == "__main__":
    main()
