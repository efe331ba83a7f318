"""Print cluster measurements: medians over repetitions, CPU by layer, and ratios between
systems.
"""

from collections.abc import Sequence
from itertools import product
from statistics import fmean, median

from benchmarks.cluster.harness.point import Point, Setting
from benchmarks.common import Table

TABLE = Table(
    "system:<32 | placement:9 | conns:5 | per s:8,.0f | min:8,.0f | max:8,.0f | p10 ms:8.2f"
    " | p50 ms:8.2f | p99 ms:8.2f | gen CPU:8.2f | idle CPU:8.2f | sync ms:8.2f | loop ms:8.1f"
    " | server CPU us/command:<"
)
MEDIANS = ("p10_ms", "p50_ms", "p99_ms", "generator_cores", "others_cores", "sync_ms", "loop_ms")


def show_row(name: str, setting: Setting, points: Sequence[Point]) -> None:
    """Print one row with the medians of `points`."""
    rates = [point.throughput for point in points]
    cells = [median(getattr(point, field) for point in points) for field in MEDIANS]
    nodes = zip(*(point.server_us for point in points), strict=True)
    used = [median(node) for node in nodes]
    each = f"{sum(used):6.1f} = " + " + ".join(f"{us:.1f}" for us in used)
    if failed := sum(point.refusals for point in points):
        each += f"  {failed} rejected or lost"
    if deposed := sum(point.deposed for point in points):
        each += f"  {deposed} with a change of leader"
    throughput = median(rates), min(rates), max(rates)
    TABLE.row(name, setting.placement, setting.connections, *throughput, *cells, each)


def show(points: Sequence[Point]) -> None:
    """Print one table per workload."""
    systems = list(dict.fromkeys(point.system for point in points))
    settings = list(dict.fromkeys(point.setting for point in points))
    for workload in dict.fromkeys(setting.workload for setting in settings):
        print(f"\n{workload}")
        TABLE.heading()
        for setting in settings:
            for system in systems if setting.workload == workload else ():
                same = [p for p in points if (p.system, p.setting) == (system, setting)]
                if same:
                    show_row(system, setting, same)


def show_layers(points: Sequence[Point]) -> None:
    """Print CPU microseconds per command by node and layer, for the systems that report them.

    The profiler samples, so the values are means, which add up to the total, rather than medians.
    """
    profiled = [point for point in points if point.layers_us]
    names = sorted({layer for point in profiled for node in point.layers_us for layer in node})
    for system, setting in dict.fromkeys((p.system, p.setting) for p in profiled):
        same = [p for p in profiled if (p.system, p.setting) == (system, setting)]
        title = f"{system}, {setting.workload} {setting.connections}, {setting.placement}"
        nodes = ["leader", *(f"node {at + 2}" for at in range(len(same[0].layers_us) - 1))]
        print(f"\n{title + ', CPU us/command':60}{''.join(f'{node:>10}' for node in nodes)}")
        for layer in (*names, "all"):
            cells = ""
            for at in range(len(nodes)):
                used = [p.layers_us[at] for p in same]
                us = fmean(sum(u.values()) if layer == "all" else u.get(layer, 0.0) for u in used)
                cells += f"{us:>10.1f}"
            print(f"    {layer:56}{cells}")


def medians(
    points: Sequence[Point], system: str, load: tuple[str, int], figure: str
) -> list[float]:
    """Return the median of a metric for each placement, under `load`: (workload, connections)."""
    by_placement: dict[str, list[float]] = {}
    for p in points:
        if (p.system, p.setting.workload, p.setting.connections) == (system, *load):
            by_placement.setdefault(p.setting.placement, []).append(getattr(p, figure))
    return list(map(median, by_placement.values()))


def show_ratios(points: Sequence[Point], ours: Sequence[str]) -> None:
    """Print Concur's throughput and median latency relative to the others, at best placements."""
    systems = list(dict.fromkeys(point.system for point in points))
    loads = list(dict.fromkeys((p.setting.workload, p.setting.connections) for p in points))
    for mine, (figure, best) in product(ours, (("throughput", max), ("p50_ms", min))):
        others = [system for system in systems if system != mine]
        if mine not in systems or not others:
            continue
        title = f"{mine}: {figure}, relative to"
        heads = "".join(f"{f'{workload} {connections}':>12}" for workload, connections in loads)
        print(f"\n{title:50}{heads}")
        for other in others:
            cells = ""
            for load in loads:
                own = best(medians(points, mine, load, figure), default=0.0)
                theirs = best(medians(points, other, load, figure), default=0.0)
                cells += f"{own / theirs:>12.2f}" if own and theirs else f"{'-':>12}"
            print(f"{other:50}{cells}")
