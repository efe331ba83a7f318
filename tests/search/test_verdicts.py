"""What a search calls "met" holds in a longer, independent comparison on fresh seeds."""

import random
import statistics
from collections import Counter, defaultdict

from concur import ProtocolSearch, compare
from concur.simulate.costs import Costs, Cpu
from tests.scale import scaled

PROTOCOLS = ["raft:reads=lease", "multi-paxos", "craq", "zab", "abd", "raft:reads=quorum", "epaxos"]
REGIONS = ["virginia", "ohio", "canada", "oregon", "california", "ireland", "london"]
LATENCIES = ["latency_ms_p50", "latency_ms_p99", "write_latency_ms_p50", "read_latency_ms_p99"]
SLACK = 0.2


def deployment(number, draw):
    """Return a protocol, its regions and conditions. Every other one is near saturation."""
    reads = draw.choice([0.3, 0.7, 0.9])
    conditions = {
        "network": f"aws-15:regions={'+'.join(draw.sample(REGIONS, 3))}",
        "workload": f"uniform:rate_total=50,keys=50,reads={reads},updates={1 - reads:.1f}",
        "clients": draw.choice([6, 12, 30]),
        "costs": Costs(),
    }
    best = search(PROTOCOLS[number % len(PROTOCOLS)], conditions).best_
    if number % 2:
        busiest = max(run.bottleneck.utilization for run in best.row.all_runs if run.bottleneck)
        message_ns = round(2000 * draw.uniform(0.8, 1.1) / busiest)
        conditions["costs"] = Costs(Cpu(message_ns, message_ns))
    regions = best.deployment.regions
    return best.deployment.protocol, conditions | {"replica_regions": regions, "leader": regions[0]}


def search(protocol, conditions, **options):
    options |= {"replicas": 3, "placements": 1, "survive": "region", "n_jobs": 1}
    return ProtocolSearch([protocol], **options).fit(**conditions, seconds=4)


def worst_latency(row, metric):
    """Return the highest median over the seeds, by loss and by the leader that took over."""
    groups = defaultdict(list)
    for run in row.all_runs:
        groups[run.lost, run.leader_region_at_end].append(run.value(metric) or 1e6)
    return max(map(statistics.median, groups.values()))


def test_met_requirements_hold_and_those_with_slack_are_confirmed(tmp_path):
    count, worst_ratio = Counter(), 0.0
    for number in range(scaled(1, 10)):
        draw = random.Random(number)
        protocol, conditions = deployment(number, draw)
        (row,) = compare(
            protocol, replicas=3, lose="each-region", seconds=scaled(30, 50), n_jobs=1,
            seeds=range(1000, 1000 + scaled(4, 20)), **conditions,
        ).rows  # fmt: skip
        outages = [[run.metrics["unavailable_s"] for run in loss.runs] for loss in row.losses]
        truths = {name: worst_latency(row, name) for name in draw.sample(LATENCIES, 2)}
        if len(row.runs) >= 19:  # fewer trials do not show the p95
            truths["unavailable_s"] = max(0.1, *map(max, outages))
        carried = all(x.survived and not any(r.saturated_at for r in x.runs) for x in row.losses)
        for metric, truth in truths.items():
            for slack in (SLACK, draw.uniform(-0.08, 0.08), -0.15):
                bound = truth * (1 + slack)
                best = search(
                    protocol, conditions, require=f"{metric}<{bound}", store=tmp_path / "runs.db"
                ).best_
                met = best is not None and best.confirmed
                print(number, row.protocol, f"{metric}<{bound:.3g}", f"{slack:+.0%}", carried, met)
                count.update({"met": met, "loose": slack == SLACK and carried})
                count["loose and met"] += slack == SLACK and carried and met
                if met and metric in LATENCIES:
                    worst_ratio = max(worst_ratio, truth / bound)
                elif met:
                    count["exceeded"] += max(sum(s > bound for s in each) for each in outages)
                    count["outages"] += len(outages[0])
    print(dict(count), f"worst latency over its bound: {worst_ratio:.3f}")
    assert count["met"] >= scaled(2, 40)
    assert worst_ratio <= 1.1
    assert count["exceeded"] <= 0.05 * count["outages"]
    assert count["loose and met"] >= 0.9 * count["loose"]
