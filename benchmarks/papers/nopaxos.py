"""Compare NOPaxos with an unreplicated server and Multi-Paxos: throughput, latency, loss, failover.

Follows J. Li, E. Michael, N. Sharma, A. Szekeres and D. Ports, "Just Say NO to Paxos Overhead"
(OSDI 2016, section 6). Its abstract gives the two reference values: throughput within 2 % and
latency within 16 microseconds of an unreplicated server. Multi-Paxos runs without batching, which
is the paper's default for Paxos, and also with batches of 64.

The output starts with the settings that the paper leaves open. A replica treats a message as
dropped when it is 20 µs late, which is 20 times the one-way delay in this rack.
"""

import argparse
import itertools
from typing import Any

import msgspec

from benchmarks.papers import setting
from concur import MultiPaxos, Simulation, Unreplicated
from concur.base import Protocol
from concur.faults.catalogue import Crash
from concur.faults.schedule import Schedule
from concur.protocols.nopaxos import NOPaxos
from concur.simulate.costs import Costs

WRITES = "ycsb-a:reads=0,updates=1"
TIMEOUTS: dict[str, Any] = {"drop_after_s": 20e-6, "resend_s": 1e-3, "retry_s": 1e-3}
"""Timeouts for round trips of a few microseconds."""
PAPER_THROUGHPUT = 0.98
PAPER_LATENCY_US = 16.0
PAPER_TIMES_PAXOS, PAPER_LESS_LATENCY, PAPER_FAIL_OVER_MS = 4.7, 0.54, 100.0
"""Recalled from the paper's evaluation. These three values were not checked against its text."""
SIZES = (3, 5, 7, 9)
LOSSES = (0.0, 1e-5, 1e-4, 1e-3, 1e-2)
REPLACED_MS = 10.0
"""Time until a failed sequencer is replaced, in the failover experiment."""


def measure(
    protocol: Protocol,
    args: argparse.Namespace,
    *,
    replicas: int = 5,
    clients: int = 0,
    loss: float = 0.0,
    costs: Costs = setting.COSTS,
    faults: Schedule | str = "none",
    recorder: Any = None,
) -> Simulation:
    """Simulate a closed loop of writes in the common setting, and return the finished run."""
    simulation = Simulation(
        protocol,
        replicas=replicas,
        clients=clients or args.clients,
        network=msgspec.structs.replace(setting.RACK, loss=loss),
        costs=costs,
        seed=args.seed,
        check_every=0,
        record=False,
    )
    seconds = args.ms / 1e3
    return simulation.run(
        WRITES, seconds=seconds, warmup_s=seconds / 4, faults=faults, recorder=recorder
    )


def compare(args: argparse.Namespace) -> None:
    print("\nfive replicas: saturated by many clients, and the latency that a single one sees")
    print("protocol               commands/s  relative  latency µs  more than unreplicated")
    base = alone = our_rate = our_latency = 0.0
    for label, protocol in (
        ("unreplicated", Unreplicated()),
        ("nopaxos", NOPaxos(**TIMEOUTS)),
        ("multi-paxos", MultiPaxos(batch_max=1)),
        ("multi-paxos, batches", MultiPaxos()),
    ):
        rate = measure(protocol, args).metrics_["throughput"]
        latency = measure(protocol, args, clients=1).metrics_["latency_ms_p50"] * 1e3
        base, alone = base or rate, alone or latency
        print(
            f"{label:20} {rate:12,.0f} {rate / base:9.3f} {latency:11.2f} {latency - alone:+12.2f}"
        )
        if label == "multi-paxos":
            times, less = our_rate / rate, 1 - our_latency / latency
            print(
                f"{'':4}nopaxos does {times:.1f} times that (paper: about {PAPER_TIMES_PAXOS}, "
                f"{times / PAPER_TIMES_PAXOS - 1:+.0%}) with {less:.0%} less latency (about "
                f"{PAPER_LESS_LATENCY:.0%}, {less / PAPER_LESS_LATENCY - 1:+.0%})"
            )
        if label == "nopaxos":
            our_rate, our_latency = rate, latency
            error, more = rate / base / PAPER_THROUGHPUT - 1, latency - alone
            print(
                f"{'':4}paper: at least {PAPER_THROUGHPUT} ({error:+.1%}), at most "
                f"+{PAPER_LATENCY_US:g} µs ({more - PAPER_LATENCY_US:+.1f} µs)"
            )


def vary_replicas(args: argparse.Namespace) -> None:
    print("\nmore replicas (paper: flat)")
    print("replicas   nopaxos  multi-paxos")
    for replicas in SIZES:
        ours, theirs = (
            measure(protocol, args, replicas=replicas).metrics_["throughput"]
            for protocol in (NOPaxos(**TIMEOUTS), MultiPaxos(batch_max=1))
        )
        print(f"{replicas:8} {ours:9,.0f} {theirs:12,.0f}")


def vary_loss(args: argparse.Namespace) -> None:
    print("\nloss of messages, on each link for itself")
    print("    loss   commands/s  p50 µs  p99 µs  gap agreements")
    for loss in LOSSES:
        run = measure(NOPaxos(**TIMEOUTS), args, loss=loss)
        found, gaps = run.metrics_, run.coverage_.get("gap_agreement", 0)
        p50, p99 = found["latency_ms_p50"] * 1e3, found["latency_ms_p99"] * 1e3
        print(f"{loss:8g} {found['throughput']:12,.0f} {p50:7.1f} {p99:7.1f} {gaps:15}")


def fail_over(args: argparse.Namespace) -> None:
    args = argparse.Namespace(**{**vars(args), "ms": 4 * REPLACED_MS})
    at_s = 1.5 * REPLACED_MS / 1e3
    crash = Crash(at_s=at_s, for_s=REPLACED_MS / 1e3, host="s1")
    run = measure(NOPaxos(**TIMEOUTS), args, faults=Schedule((crash,), 3.9 * REPLACED_MS / 1e3))
    ends = sorted(run.samples_.ends)
    pause, before = max((b - a, a) for a, b in itertools.pairwise(ends))
    print(f"\nanother sequencer after {REPLACED_MS:g} ms")
    print(f"no command completes for {pause / 1e6:.2f} ms, from {before / 1e6:.2f} ms on")
    print(f"paper: about {PAPER_FAIL_OVER_MS:g} ms with the rerouting, whose time is an input here")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--clients", type=int, default=100)
    parser.add_argument("--ms", type=float, default=20.0, help="virtual time of each run")
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    setting.show()
    for figure in (compare, vary_replicas, vary_loss, fail_over):
        figure(args)


if __name__ == "__main__":
    main()
