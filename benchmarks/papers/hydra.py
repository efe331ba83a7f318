"""Measure Hydra's throughput by number of sequencers, and the cost of waiting for their clocks.

Follows I. Choi et al., "Hydra: Serialization-Free Network Ordering for Strongly Consistent
Distributed Applications" (NSDI 2023). No value from the paper is comparable here, so the benchmark
tests its two claims: parity with a single sequencer, and throughput that grows with the number of
sequencers until the replicas saturate.

In the common setting (`setting.py`) a switch works at line rate and is never the bottleneck. The
first table therefore also uses sequencers that take 20 µs per message, as a server in that role
might. A replica delivers a command only after the next message from every other sequencer.
"""

from typing import Any

import msgspec

from benchmarks.papers import setting
from benchmarks.papers.setting import Load, longest_pause_ms, measure, parse_load
from concur.faults.catalogue import ClockSkew, Crash
from concur.faults.schedule import Schedule
from concur.protocols.hydra import Hydra
from concur.protocols.nopaxos import NOPaxos
from concur.simulate.costs import Cpu

TIMEOUTS: dict[str, Any] = {"drop_after_s": 20e-6, "resend_s": 1e-3, "retry_s": 10e-3}
"""Timeouts for round trips of a few microseconds and queueing delays of a few milliseconds."""
BUSY = msgspec.structs.replace(setting.COSTS, switch=Cpu(20_000, 0, 0))
COUNTS = (1, 2, 4, 8)
FLUSHES_US = (5, 20, 100)
SKEWS_US = (0, 20, 100)


def hydra(sequencers: int, flush_us: float = 20) -> Hydra:
    return Hydra(sequencers=sequencers, flush_s=flush_us / 1e6, silence_s=1e-3, **TIMEOUTS)


def vary_sequencers(load: Load) -> None:
    print("\ncommands/s with sequencers that take 20 µs per message, and at line rate")
    print("sequencers               20 µs     line rate")
    for label, protocol in (
        ("1, nopaxos", NOPaxos(**TIMEOUTS)),
        *((f"{count}, hydra", hydra(count, 100)) for count in COUNTS),
    ):
        slow, quick = (
            measure(protocol, load, costs=costs).metrics_["throughput"]
            for costs in (BUSY, setting.COSTS)
        )
        print(f"{label:16} {slow:13,.0f} {quick:13,.0f}")


def vary_clocks(load: Load) -> None:
    print("\none client, two sequencers: latency in µs by flush interval and by clock skew")
    for flush_us in FLUSHES_US:
        found = measure(hydra(2, flush_us), load._replace(clients=1)).metrics_
        print(f"flush {flush_us:3} µs: p50 {found['latency_ms_p50'] * 1e3:6.1f}")
    for skew_us in SKEWS_US:
        skew = ClockSkew(at_s=0.0, host="s2", offset_s=-skew_us / 1e6)
        faults = Schedule((skew,), load.ms / 1e3)
        found = measure(hydra(2, 10), load._replace(clients=1), faults=faults).metrics_
        print(
            f"s2 {skew_us:3} µs behind: p50 {found['latency_ms_p50'] * 1e3:6.1f}, "
            f"p99 {found['latency_ms_p99'] * 1e3:6.1f}"
        )


def fail_over(load: Load) -> None:
    """Crash one of two sequencers. Its clients time out after `retry_s` (10 ms), then avoid it."""
    load = load._replace(ms=40.0)
    crash = Crash(at_s=0.012, for_s=0.028, host="s2")
    run = measure(hydra(2), load, faults=Schedule((crash,), 0.04))
    pause, _ = longest_pause_ms(run)
    rate = sum(28e6 <= end < 38e6 for end in run.samples_.ends) / 0.01
    print("\none of two sequencers fails and is excluded after 1 ms; clients retry after 10 ms")
    print(f"no command completes for {pause:.2f} ms; then {rate:,.0f} commands/s without it")


def main() -> None:
    load = parse_load(__doc__, ms=10.0)
    setting.show()
    for experiment in (vary_sequencers, vary_clocks, fail_over):
        experiment(load)


if __name__ == "__main__":
    main()
