"""Print a comparison to fit the terminal: the findings, then the tables, then the conditions."""

import textwrap
from collections.abc import Sequence

from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from concur.cli.terminal import err, out, printable
from concur.comparison import conditions
from concur.comparison.bills import bill_tables
from concur.comparison.candidates import EXHIBIT, NO_LOG, WEAKER
from concur.comparison.failure_tables import failure_tables, guarantee_tables
from concur.comparison.findings import findings, opening, violations
from concur.comparison.formatting import count, figure, numbered, spread, violation
from concur.comparison.results import Results, Row
from concur.comparison.roles import LACKS
from concur.simulate.named_metrics import METRICS

Cell = tuple[str, str]
"""Text and style."""
Column = list[Cell]
"""A heading and the cells below it."""

GAP = "  "
COLUMNS = (
    "throughput", "latency_ms_p50", "latency_ms_p99", "latency_ms_p999", "read_latency_ms_p50",
    "write_latency_ms_p50", "unavailable_s", "rejected", "unanswered", "messages_per_command",
    "bytes_per_command", "cpu_us_per_command", "commands_per_cpu_s", "machines",
)  # fmt: skip
BY_IMPORTANCE = (
    "latency_ms_p50", "latency_ms_p99", "throughput", "unavailable_s", "rejected", "machines",
    "read_latency_ms_p50", "write_latency_ms_p50", "commands_per_cpu_s", "messages_per_command",
    "latency_ms_p999", "cpu_us_per_command", "unanswered", "bytes_per_command",
)  # fmt: skip
"""A narrow terminal shows as many of these as fit."""
MORE = "--details adds placements, regions, phases, bottlenecks and the spread over the seeds."
TEXT_WIDTH_MAX = 100
SKIPPED = {
    "needs": "single site only",
    "cannot serve": "not this workload",
    LACKS: "not these roles",
    WEAKER: "weaker consistency",
    NO_LOG: "no log",
    EXHIBIT: "incorrect",
}
"""The short form of each reason to skip a protocol, by how the reason begins."""
ONLY_TRANSACTIONS = "machine, only transactions"
"""How the reason ends for a protocol that serves nothing else."""


def print_comparison(found: Results, details: bool = True) -> None:
    """Print the answer, the findings and the metrics; with `details`, all tables and conditions."""
    found, legend = numbered(found)
    console, given, seeds = out(), found.setting, found.seeds
    for line in (first := [*violations(found), *opening(found)]):
        _paragraph(console, line)
    console.print(end="\n" * bool(first))
    for line in findings(found, details):
        if line not in first:
            _paragraph(console, f"- {line}")
    numbers = f"seed {seeds[0]}" if len(seeds) == 1 else f"seeds {seeds[0]} to {seeds[-1]}"
    console.print()
    _paragraph(
        console,
        f"{given.network.label}; {conditions.load(found)}; faults {found.faults}; "
        f"{conditions.measured(found)}; {numbers}",
        "bold",
    )
    for line in (*conditions.round_trips(given.network), *conditions.placements(found) * details):
        _paragraph(console, line)
    console.print(end="\n" * details)
    if omitted := _metrics(console, found, spreads=details):
        _paragraph(console, omitted, "dim")
    _other_tables(console, found, details)
    _sweeps(console, found)
    console.print()
    notes = [f"{name}: {changed}" for name, changed in legend.items()]
    if len(seeds) > 1 and details:
        notes.append("Each metric is the median over the seeds; below it is their spread.")
    notes += [conditions.modelled(found) if details else MORE, *given.workload.notes()]
    notes += [f"Not injected: {line}" for line in found.left_out]
    for line in notes:
        _paragraph(console, line, "dim")
    _print_skipped(console, found)


def print_table(found: Results) -> None:
    """Print only the metrics, and the losses and the bills if there are any."""
    found, legend = numbered(found)
    console = out()
    if omitted := _metrics(console, found, spreads=True):
        _paragraph(err(), omitted, "dim")  # a script may parse stdout
    _other_tables(console, found, details=False)
    for name, changed in legend.items():
        _paragraph(console, f"{name}: {changed}", "dim")
    for line in found.left_out:
        _paragraph(console, f"Not injected: {line}", "dim")
    _print_skipped(err(), found)


def _print_skipped(console: Console, found: Results) -> None:
    skipped = {
        name: why for name, why in found.skipped.items() if not why.endswith(ONLY_TRANSACTIONS)
    }
    if transactional := [name for name in found.skipped if name not in skipped]:
        _paragraph(console, f"Only for transactions: {', '.join(transactional)}", "dim")
    if skipped:
        _paragraph(console, _skipped(skipped, console.width), "dim")


def _other_tables(console: Console, found: Results, details: bool) -> None:
    for table in guarantee_tables(found):
        _wide_table(console, table.headings, table.lines)
    titled = failure_tables(found)
    if details:
        _regions(console, found)
    else:
        titled = [table for table in titled if table.title.startswith("Loss of")]
    titled += bill_tables({r.protocol: r for r in found.rows}, found.setting.prices, details)
    for table in titled:
        console.print()
        _paragraph(console, f"{table.title}. {table.caption}", "bold")
        _wide_table(console, table.headings, table.lines)


def _paragraph(console: Console, text: str, style: str = "") -> None:
    width = min(console.width, TEXT_WIDTH_MAX)
    text = printable(text, console.encoding)
    for line in textwrap.wrap(text, width, subsequent_indent="  ", break_on_hyphens=False):
        console.print(line, style=style, soft_wrap=True)


def _skipped(skipped: dict[str, str], width: int) -> str:
    """Return one line that groups the skipped protocols by reason."""
    groups: dict[str, list[str]] = {why: [] for why in SKIPPED.values()}
    for name, reason in skipped.items():
        groups[next(why for start, why in SKIPPED.items() if reason.startswith(start))] += [name]
    parts = [f"{', '.join(names)} ({why})" for why, names in groups.items() if names]
    line = f"Skipped: {'; '.join(parts)}"
    if len(line) > width and groups["incorrect"]:  # those were never candidates
        return f"Skipped: {'; '.join(parts[:-1])}"
    return line


def _metrics(console: Console, found: Results, spreads: bool) -> str:
    """Print the metrics that fit the console. Return a note on the others, or ""."""
    rows = found.rows

    def two_lines(heading: str, cells: Sequence[tuple[Cell, str]]) -> Column:
        column = [(heading, "bold")]
        for row, (first, second) in zip(rows, cells, strict=True):
            column += (
                [first, (second, "dim")] if spreads and (row.spread or row.baseline) else [first]
            )
        return column

    def metric(name: str) -> Column:
        if name == "machines":
            return two_lines(name, [((str(row.machines), ""), "") for row in rows])
        shown = figure if METRICS[name].unit != "commands" else count
        cells = [
            ((shown(row.figures.get(name)), ""), spread(row, name) if name in row.spread else "")
            for row in rows
        ]
        return two_lines(METRICS[name].label, cells)

    def wanted(name: str) -> bool:
        if not conditions.is_informative(found, name):
            return False
        if name in (kinds := ("read_latency_ms_p50", "write_latency_ms_p50")):
            return any(all(row.figures.get(kind) for kind in kinds) for row in rows)
        return name not in ("rejected", "unanswered") or any(r.figures.get(name) for r in rows)

    first = two_lines("protocol", [((r.protocol, ""), "  (baseline)" * r.baseline) for r in rows])
    last = two_lines("consistency", [(_history(row), "") for row in rows])
    room = console.width - _width(console, first) - _width(console, last) - len(GAP)
    chosen: dict[str, Column] = {}
    ranked = list(filter(wanted, BY_IMPORTANCE))
    if all(row.machines == len(row.replica_regions) for row in rows):  # the placement has said it
        ranked.sort(key=lambda name: name == "machines")
    for name in ranked:
        column = metric(name)
        room -= _width(console, column) + len(GAP)
        if room < 0 and chosen:
            break
        chosen[name] = column
    if "write_latency_ms_p50" not in chosen:  # both or neither
        chosen.pop("read_latency_ms_p50", None)
    _table(console, [first, *(chosen[name] for name in COLUMNS if name in chosen), last])
    if len(chosen) == len(ranked):
        return ""
    width = sum(_width(console, each) + len(GAP) for each in (first, *map(metric, ranked)))
    width += _width(console, last)
    omitted = f"{len(ranked) - len(chosen)} of {len(ranked)} metrics"
    return f"Too narrow for {omitted}: set COLUMNS={width}, or use --json."


def _history(row: Row) -> Cell:
    if row.valid is True:
        return row.consistency, "green"
    if row.valid == "unknown":
        return "undecided", "yellow"
    inconsistent = row.consistency.startswith("not ")
    return violation(row).upper() if inconsistent else "VIOLATION", "bold red"


def _regions(console: Console, found: Results) -> None:
    cells = {
        row.protocol: {region: figure(ms["p50"]) for region, ms in row.latency_ms_by_region.items()}
        | dict.fromkeys(row.failing_regions, "failed")
        for row in found.rows
        if row.figures
    }
    regions = sorted({region for each in cells.values() for region in each})
    if len(found.setting.network.regions) > 1 and regions:
        lines = [[name, *(cells[name].get(r, figure(None)) for r in regions)] for name in cells]
        _wide_table(console, ["p50 ms by region", *regions], lines)


def _sweeps(console: Console, found: Results) -> None:
    for row in found.rows:
        if row.sweep is None:
            continue
        knee, lines = row.sweep.beyond_knee and row.sweep.knee, []
        for point in row.sweep.points:
            mark = "knee" if point is knee else "saturated" if point.saturated else ""
            figures = point.offered, point.throughput, point.latency_ms_p50, point.latency_ms_p99
            lines.append([mark, *map(figure, figures), f"{point.clients:,}"])
        console.print()
        _paragraph(console, f"Sweep of {row.protocol}, without faults", "bold")
        headings = ["", "offered/s", "answered/s", "p50 ms", "p99 ms", "clients"]
        _table(console, _columns(headings, lines))


def _columns(headings: list[str], lines: list[list[str]]) -> list[Column]:
    texts = zip(headings, *lines, strict=True)
    return [[(heading, "bold"), *((cell, "") for cell in cells)] for heading, *cells in texts]


def _wide_table(console: Console, headings: list[str], lines: list[list[str]]) -> None:
    """Print a table in as many parts as the width requires; each part repeats the names."""
    names, *columns = _columns(headings, lines)
    parts = [[names]]
    for column in columns:
        needed = sum(_width(console, each) + len(GAP) for each in parts[-1])
        if needed + _width(console, column) > console.width and len(parts[-1]) > 1:
            parts.append([names])
        parts[-1].append(column)
    for part in parts:
        console.print()
        _table(console, part)


def _width(console: Console, column: Column) -> int:
    return max(cell_len(printable(text, console.encoding)) for text, _ in column)


def _table(console: Console, columns: list[Column]) -> None:
    """Print columns side by side, the first aligned left. No cell is wrapped or cut."""
    widths = [_width(console, column) for column in columns]
    for cells in zip(*columns, strict=True):
        texts = [Text(printable(text, console.encoding), style) for text, style in cells]
        for place, (text, width) in enumerate(zip(texts, widths, strict=True)):
            text.align("right" if place else "left", width)
        line = Text(GAP).join(texts)
        line.rstrip()
        console.print(line, soft_wrap=True)
