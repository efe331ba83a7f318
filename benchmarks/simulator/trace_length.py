"""Measure how the running time of `compare` grows with the length of a trace.

The trace has 1,000 requests per second, and half of them write a new key, so the state grows too.
Each round times a short trace and one that is ten times as long. The result is the median ratio.
"""

import random
import statistics
import tempfile
import time
from pathlib import Path

from benchmarks.common import Parser
from concur import compare


def write_trace(path: Path, requests: int) -> None:
    rng = random.Random(0)
    rows = (
        f"{i / 1000},put,key{i},100\n" if i % 2 else f"{i / 1000},get,key{rng.randrange(i + 1)},\n"
        for i in range(requests)
    )
    path.write_text("time_s,f,key,value_bytes\n" + "".join(rows))


def cpu_s(protocol: str, path: Path, requests: int) -> float:
    """Return the CPU time to read, simulate and check a new trace."""
    write_trace(path, requests)
    start = time.process_time()
    (row,) = compare(protocol, network="wan-3", replicas=3, workload=path, jobs=1).rows
    assert row.valid is True
    assert row.figures["commands"] == requests
    return time.process_time() - start


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--requests", 10_000, "requests in the short trace", minimum=1)
    parser.number("--rounds", 5, "rounds", minimum=1)
    parser.add_argument("--protocol", default="raft", help="protocol name (default: raft)")
    args = parser.parse_args()
    ratios = []
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "ops.csv")
        cpu_s(args.protocol, path, 100)  # warm up imports and lookup tables
        for _ in range(args.rounds):
            short, long = (cpu_s(args.protocol, path, args.requests * n) for n in (1, 10))
            ratios.append(long / short)
            print(f"{short:.2f} s, {long:.2f} s: {ratios[-1]:.1f} times", flush=True)
    print(f"median: {statistics.median(ratios):.1f} times the time for 10 times the requests")


if __name__ == "__main__":
    main()
