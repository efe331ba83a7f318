"""The CPU time of the README's search and of the demo's comparison, beside another checkout.

    python -m benchmarks.simulator.advice --beside ../concur-0.3

The other checkout must be built like this one, for instance by `make env-dev`. The rounds are
interleaved, and each command runs in one process.
"""

import os
import resource
import subprocess
import sys
from pathlib import Path
from statistics import median

from benchmarks.common import Parser, print_calibration, used_cpu_s

COMMANDS = {
    "search": "--network aws-15 --workload ycsb-b:rate_total=200 --survive region --store none",
    "compare": "raft multi-paxos epaxos craq abd unreplicated --network wan-5 "
    "--workload ycsb-a:rate_total=60 --faults leader-crash --seconds 12 --seeds 0:4",
}


def concur(checkout: Path, line: str) -> tuple[float, str]:
    """Run a command from the sources in `checkout`, and return its CPU seconds and its output."""
    before_s = used_cpu_s(resource.RUSAGE_CHILDREN)
    done = subprocess.run(
        [sys.executable, "-m", "concur", *line.split()], check=True, capture_output=True, text=True,
        env=os.environ | {"PYTHONPATH": str(checkout / "src")},
    )  # fmt: skip
    return used_cpu_s(resource.RUSAGE_CHILDREN) - before_s, done.stdout


def main() -> None:
    parser = Parser(__doc__)
    parser.add_argument("--beside", type=Path, help="a checkout of another release")
    parser.number("--rounds", 5, "rounds", minimum=1)
    args = parser.parse_args()
    checkouts = [Path(__file__).parents[2], *filter(None, [args.beside])]
    if not all((one / "src" / "concur").is_dir() for one in checkouts):
        parser.error(f"{args.beside} has no src/concur")
    if len({"(compiled)" in concur(one, "--version")[1] for one in checkouts}) > 1:
        parser.error("only one of the checkouts is compiled")
    print_calibration()
    for name, options in COMMANDS.items():
        line = f"{name} {options} --jobs 1"
        rounds = [[concur(one, line)[0] for one in checkouts] for _ in range(args.rounds)]
        text = " against ".join(f"{median(each):.1f} CPU-s" for each in zip(*rounds, strict=True))
        if args.beside:
            ratios = sorted(ours / theirs for ours, theirs in rounds)
            text += f"; ratio {median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        print(f"{name}: {text}", flush=True)


if __name__ == "__main__":
    main()
