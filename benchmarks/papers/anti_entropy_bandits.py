"""Measure Honu's visibility latency under each strategy of peer selection.

Follows B. Bengfort et al., "Anti-Entropy Bandits for Geo-Replicated Consistency" (ICDCS 2018): 45
replicas, three in each region of aws-15, with 125 ms between exchanges. The published figures are
from the authors' notebooks. They used plain mean rewards (`--memory 0`), trained for 4 minutes
under heavy writes, and then tracked one write every 4 s for 8 minutes. The default run is much
shorter, so its bandits have learned less.

While the bandits train, a writer in each region overwrites its own key once a second. Then each
tracked write goes to a new key in the next region. Its visibility latency runs from the first
replica that holds it to the last. "Serial" counts the 125 ms from the end of an exchange, as the
authors did, and "fixed-rate" from its start. All times are simulated. The standard error is that
of the seeds' means, since the writes of one run share what its bandits have learned.

Each learning strategy runs with the paper's reward, and with the "priced" reward, which also
charges for bytes that cross regions. That traffic is measured between replicas while writes are
tracked. It includes SWIM's messages, which no bandit directs.
"""

from itertools import product
from math import sqrt
from statistics import mean, stdev
from typing import Any, NamedTuple

from benchmarks.common import Parser, Table
from benchmarks.papers.setting import COSTS
from concur.effects import Observe
from concur.faults.observer import Observer
from concur.machines.kv import KeyValue, Put
from concur.node import SECOND
from concur.parts.bandits import STRATEGIES
from concur.protocols.honu import Honu
from concur.protocols.honu.versions import qualify
from concur.simulate.networks import network
from concur.simulate.world import World
from concur.status import VISIBLE

PUBLISHED_S = {"uniform": 2.358, "epsilon-greedy": 1.905, "annealing": 1.885}
"""The authors' mean visibility latency, with serial timing and an epsilon of 0.2."""
TIMINGS = ("serial", "fixed-rate")
REWARDS = ("paper", "priced")
REGIONS = 15
JOIN_S = 1
DRAIN_S_MAX = 60


class Result(NamedTuple):
    latencies_s: list[float]
    exchanges_per_s: float
    cross_region_bytes_per_s: float


def measure(
    protocol: Honu, replicas: int, train_s: int, tracked: int, gap_s: float, seed: int
) -> Result:
    """Train for `train_s` seconds, and then track writes that are `gap_s` apart."""
    machine = KeyValue()
    world = World(
        protocol,
        replicas=replicas,
        clients=REGIONS,
        network=network("aws-15"),
        machine=machine,
        seed=seed,
        costs=COSTS,
        properties=(),
        check_every=0,
    )
    seen: dict[bytes, dict[str, int]] = {qualify(f"tracked/{n}"): {} for n in range(tracked)}
    members = set(world.config.members)
    crossing_bytes: list[int] = []

    def note(slot: Any, effect: Any, at_ns: int) -> None:
        if type(effect) is Observe and effect.name == VISIBLE and effect.values[0][0] in seen:
            seen[effect.values[0][0]].setdefault(slot.id, at_ns)

    def count(slot: Any, to: str, effect: Any, size: int, *_rest: int) -> None:
        ends = slot.id, to.partition("/")[0]
        if members.issuperset(ends) and world.region_of(ends[0]) != world.region_of(ends[1]):
            crossing_bytes.append(size)

    def write(number: int, key: str, then_s: float) -> None:
        world.invoke(f"c{number % REGIONS + 1}", number, machine.encode(Put(key, number)))
        world.run(world.now + round(then_s * SECOND))

    def exchanges() -> int:
        nodes: list[Any] = [world.hosts[name].places[0].node for name in world.config.members]
        return sum(node.bandit.trials for node in nodes)

    world.attach(Observer.of(on_effect=note))
    world.start()
    world.run(JOIN_S * SECOND)
    for number in range(train_s * REGIONS):
        write(number, f"writer/{number % REGIONS}", 1 / REGIONS)
    began_ns, before = world.now, exchanges()
    world.attach(Observer.of(on_transmit=count))
    for number in range(tracked):
        write(train_s * REGIONS + number, f"tracked/{number}", gap_s)
    deadline_ns = world.now + DRAIN_S_MAX * SECOND
    while any(len(times) < replicas for times in seen.values()):
        if world.now > deadline_ns or world.violations:
            raise RuntimeError(f"a write did not reach every replica: {world.violations}")
        world.run(world.now + SECOND // 10)
    return Result(
        [(max(times.values()) - min(times.values())) / SECOND for times in seen.values()],
        (exchanges() - before) * SECOND / (world.now - began_ns),
        sum(crossing_bytes) * SECOND / (world.now - began_ns),
    )


def main() -> None:
    parser = Parser(__doc__)
    parser.names("only", (*STRATEGIES[1:], *TIMINGS, *REWARDS))
    parser.number("--replicas", 45, "replicas", 2)
    parser.number("--train-s", 15, "virtual seconds of training")
    parser.number("--tracked", 30, "tracked writes", 2)
    parser.number("--gap-s", 0.25, "virtual seconds between tracked writes")
    parser.number("--memory", Honu.memory, "exchanges per peer that a bandit remembers; 0: all", 0)
    parser.number("--seed", 1, "the first random seed")
    parser.number("--seeds", 3, "runs of each strategy", 2)
    given = parser.parse_args()
    table = Table(
        "timing:<10 | strategy:<14 | reward:<6 | mean s:6.3f | ± s.e.:6.3f | exchanges/s:11.0f | "
        "cross-region kB/s:17.1f | to uniform:+10.0% | published:+9.0% | published s:11.3f"
    )
    table.heading()
    timings, learners, rewards = (
        [name for name in names if name in given.only] or names
        for names in (TIMINGS, STRATEGIES[1:], REWARDS)
    )
    regions = tuple(network("aws-15").place_replicas(given.replicas))
    common = {"memory": given.memory, "routing": "numbered", "regions": regions}
    for timing in timings:
        means = {}
        for strategy, reward in (("uniform", "paper"), *product(learners, rewards)):
            protocol = Honu(strategy=strategy, reward=reward, timing=timing, **common)
            train_s = 0 if strategy == "uniform" else given.train_s  # it learns nothing
            runs = [
                measure(protocol, given.replicas, train_s, given.tracked, given.gap_s, seed)
                for seed in range(given.seed, given.seed + given.seeds)
            ]
            latencies_s = [mean(run.latencies_s) for run in runs]
            means[strategy] = mean(latencies_s)
            paper = PUBLISHED_S.get(strategy) if (timing, reward) == ("serial", "paper") else None
            table.row(
                timing,
                strategy,
                reward,
                means[strategy],
                stdev(latencies_s) / sqrt(given.seeds),
                mean(run.exchanges_per_s for run in runs),
                mean(run.cross_region_bytes_per_s for run in runs) / 1e3,
                means[strategy] / means["uniform"] - 1,
                *(("-", "-") if paper is None else (paper / PUBLISHED_S["uniform"] - 1, paper)),
            )


if __name__ == "__main__":
    main()
