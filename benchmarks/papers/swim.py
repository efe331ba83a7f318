"""Measure how soon SWIM detects a crash, and how many false positives Lifeguard avoids.

A. Das et al., "SWIM" (DSN 2002), derive that with random targets a crashed member is first probed
in period e / (e - 1) = 1.58 on average, in a large group. That probe fails one period after it was
sent. `concur.parts.swim` uses the shuffled round robin instead, which bounds the worst case.

A. Dadgar et al., "Lifeguard" (arXiv:1707.00788v2), report over 50 times fewer false positives with
slow members, across their experiments with memberlist. Those are not repeated here. In this one,
every message to or from an eighth of the members is delayed, and a false positive is a suspicion of
a healthy member that ends in a verdict of death.
"""

import math
from statistics import mean, stdev

from benchmarks.common import Parser, Table
from benchmarks.papers.testbeds.swim import Peer, Run, group_of
from concur.parts.swim import Member

PUBLISHED_PERIODS = math.e / (math.e - 1)
DELAYS_S = (1, 2, 4, 8, 16)


class RandomTargets(Peer):
    def next_target(self, live: tuple[Member, ...]) -> Member:
        return self.choose(live)


def formed(members: int, seed: int, peer: type[Peer] = Peer, **parameters: object) -> Run:
    """Return a group in which all members know each other."""
    run = Run(group_of(peer, **parameters), members, seed, checked=False)
    while not run.wait(5).converged():
        pass
    return run


def detection_periods(peer: type[Peer], members: int, crashes: int, seed: int) -> list[int]:
    """Crash one member after another; return the period of the first failed probe of each."""
    run, periods = formed(members, seed, peer, lifeguard=False), []
    for crash in range(crashes):
        host = run.hosts[crash % members]
        suspected, crashed_s = (run[host].own.id, "suspect"), run.world.now / 1e9
        run.seen.clear()
        run.world.crash(host)
        while not (times := [event[0] for event in run.seen if event[3:5] == suspected]):
            run.wait(0.25)
        periods.append(max(1, math.ceil(min(times) - 1 - crashed_s)))
        run.world.restart(host)
        while not run.wait(1).converged():
            pass
    return periods


def main() -> None:
    parser = Parser(__doc__)
    parser.number("--members", 24, "size of the group", minimum=8)
    parser.number("--crashes", 400, "crashes per order of probing", minimum=2)
    parser.number("--seconds", 200, "virtual seconds per delay", minimum=1)
    parser.number("--seed", 1, "random seed")
    args = parser.parse_args()

    exact = 1 / (1 - (1 - 1 / (args.members - 1)) ** (args.members - 1))
    print(f"periods to first detection: {args.members} members, {args.crashes} crashes")
    print(f"published, for random targets: {PUBLISHED_PERIODS:.2f}; {exact:.2f} at this size")
    table = Table("targets:<12 | mean:6.2f | std. error:10.2f | max:4d | vs published:+13.1%")
    table.heading()
    for name, peer in (("random", RandomTargets), ("round robin", Peer)):
        periods = detection_periods(peer, args.members, args.crashes, args.seed)
        error = stdev(periods) / math.sqrt(len(periods))
        table.row(name, mean(periods), error, max(periods), mean(periods) / PUBLISHED_PERIODS - 1)

    print(f"\nfalse positives in {args.seconds} s, with {args.members // 8} slow members")
    table = Table("delay s:7d | SWIM:6d | Lifeguard:9d")
    table.heading()
    counts = []
    for delay_s in DELAYS_S:
        runs = (formed(args.members, args.seed, lifeguard=on) for on in (False, True))
        counts.append(
            [
                r.false_positives(r.hosts[-(args.members // 8) :], delay_s, args.seconds)
                for r in runs
            ]
        )
        table.row(delay_s, *counts[-1])
    plain, guarded = map(sum, zip(*counts, strict=True))
    table.row("all", plain, guarded)
    ratio = f"{plain / guarded:.0f} times fewer" if guarded else f"none instead of {plain}"
    print(f"with Lifeguard: {ratio}; published: over 50 times fewer")


if __name__ == "__main__":
    main()
