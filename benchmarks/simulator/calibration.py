"""Compare the calibrated simulator with the real cluster, at points that the fit did not use.

The costs are fitted as `concur calibrate` fits them: to Raft, Multi-Paxos and EPaxos at other
numbers of clients. Any other protocol is predicted without having been measured for the fit. Each
round runs all points, those of the fit too, so that a slow spell of the machine affects them alike.

A real difference between two protocols counts as above the noise if their rounds do not overlap.
The target is an error in throughput of at most 30 % at every point, and the same ranking wherever
there is such a difference.
"""

from collections.abc import Sequence
from itertools import combinations
from statistics import median

from joblib import cpu_count

from benchmarks.common import Parser, Table, print_calibration
from concur.calibration import Calibration
from concur.calibration.fit import fit
from concur.calibration.measure import measure
from concur.calibration.points import FITTED_LOADS, Match, Measured, Point, medians
from concur.calibration.predict import predict
from concur.calibration.run import PROTOCOLS, REPLICAS, local_protocol
from concur.simulate.cost_file import costs_text

CLIENTS = (1, 16, 64, 256)
LENGTH = 3
"""A prediction is simulated for this many times as long as a step of the fit."""


def points(names: Sequence[str]) -> list[Point]:
    """Return the points of the fit and those of the comparison, protocol by protocol."""
    found = []
    for name in dict.fromkeys((*PROTOCOLS, *names)):
        protocol = local_protocol(name, REPLICAS)
        if name in names:
            found += [Point(protocol, REPLICAS, clients) for clients in CLIENTS]
        if name in PROTOCOLS:
            found += [Point(protocol, REPLICAS, *load) for load in FITTED_LOADS]
    return found


def report(measured: list[Measured]) -> None:
    held_out = [one for one in measured if one.point.clients in CLIENTS]
    costs, fitted = fit([one for one in measured if one not in held_out], cpu_count())
    own = Calibration(costs, tuple(fitted))
    errors = f"{own.throughput_error:.0%} in throughput, {own.latency_error:.0%} in latency"
    print(costs_text(costs, f"Median error on the points of the fit: {errors}"))
    matches = [predict(match, costs, LENGTH) for match in medians(held_out)]
    print_errors(matches)
    for metric in ("throughput", "latency_ms_p50"):
        print_ranking(metric, matches, held_out)


def print_errors(matches: list[Match]) -> None:
    table = Table(
        "protocol:<12 | clients:7 | puts/s:8,.0f | noise:6.0% | predicted:9,.0f | error:+6.0% | "
        "p50 ms:8.2f | predicted:9.2f | error:+6.0%"
    )
    table.heading()
    for m in matches:
        table.row(
            m.point.protocol.label, m.point.clients, m.throughput, m.noise, m.predicted_throughput,
            m.throughput_error, m.latency_ms_p50, m.predicted_latency_ms_p50, m.latency_error,
        )  # fmt: skip
    print()
    labels = dict.fromkeys(m.point.protocol.label for m in matches)
    groups = {label: [m for m in matches if m.point.protocol.label == label] for label in labels}
    for label, group in (groups | {"all": matches}).items():
        throughput = [abs(m.throughput_error) for m in group]
        latency = [abs(m.latency_error) for m in group]
        print(
            f"{label}: median error {median(throughput):.0%} in throughput (at most "
            f"{max(throughput):.0%}), {median(latency):.0%} in latency (at most {max(latency):.0%})"
        )


def print_ranking(metric: str, matches: list[Match], measured: list[Measured]) -> None:
    """Print whether the prediction orders each pair of protocols as the measurements do."""
    pairs = [(a, b) for a, b in combinations(matches, 2) if a.point.clients == b.point.clients]
    clear, wrong = 0, []
    for pair in pairs:
        low, high = sorted(pair, key=lambda match: getattr(match, metric))
        lows, highs = (
            [getattr(one, metric) for one in measured if one.point == match.point]
            for match in (low, high)
        )
        if max(lows) < min(highs):
            clear += 1
            if getattr(low, f"predicted_{metric}") >= getattr(high, f"predicted_{metric}"):
                names = f"{low.point.protocol.label} and {high.point.protocol.label}"
                wrong.append(f"{names} at {low.point.clients} clients")
    print(
        f"ranking by {metric}: {clear} of {len(pairs)} pairs differ by more than the noise, and "
        f"the prediction agrees on {clear - len(wrong)}"
    )
    for pair_text in wrong:
        print(f"  disagrees on {pair_text}")


def main() -> None:
    parser = Parser(__doc__)
    parser.add_argument("protocols", nargs="*", help=f"default: {', '.join(PROTOCOLS)}")
    parser.number("--rounds", 5, "how often each point is measured", minimum=1)
    parser.number("--seconds", 0.8, "length of one measurement", minimum=0.1)
    options = parser.parse_args()
    print_calibration()
    chosen = points(options.protocols or PROTOCOLS)
    report(measure(chosen, rounds=options.rounds, seconds=options.seconds))
    print_calibration()


if __name__ == "__main__":
    main()
