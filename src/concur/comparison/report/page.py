"""Render a comparison as a self-contained HTML report.

The report is well-formed XML as well as HTML, and loads no external resources. It contains no date
or wall time, so equal comparisons give identical files.
"""

from html import escape
from importlib.resources import files
from pathlib import Path

import concur
from concur._internal.drawing.layout import letters
from concur._internal.drawing.page import html_page
from concur._internal.drawing.palette import DASHES, Look
from concur._internal.output import write_whole
from concur._internal.plural import listed
from concur.comparison import conditions
from concur.comparison.bills import bill_tables
from concur.comparison.failure_tables import Table, failure_tables
from concur.comparison.findings import (
    favours_near_clients,
    findings,
    has_rank,
    opening,
    ranks,
    violations,
)
from concur.comparison.formatting import (
    capitalised,
    figure,
    names,
    numbered,
    spread,
    violation,
)
from concur.comparison.report import charts
from concur.comparison.results import Results, Row, rank_groups
from concur.diagrams.canvas import Chart, require_matplotlib, svg
from concur.properties import STANDARD
from concur.simulate.liveness import PROPERTY
from concur.simulate.named_metrics import FRESHNESS, METRICS, TRANSACTIONAL
from concur.simulate.simulation import LIVENESS_S

__all__ = ["html", "require_matplotlib", "write_report"]

COLUMNS = (
    ("throughput", "commands/s"),
    ("latency_ms_p50", "latency p50, ms"),
    ("latency_ms_p99", "p99, ms"),
    ("read_latency_ms_p50", "reads p50, ms"),
    ("write_latency_ms_p50", "writes p50, ms"),
    ("unavailable_s", "downtime, s"),
    ("rejected", "rejected"),
    ("messages_per_command", "messages per command"),
    ("cpu_us_per_command", "modelled CPU per command, µs"),
    ("commands_per_cpu_s", "commands per CPU second"),
)


def write_report(found: Results, path: str | Path, *, command: str = "") -> None:
    """Write the report of the comparison `found` to `path`, atomically.

    `command` is the command line that reproduces it. Raises BadInput if matplotlib is missing or
    the file cannot be written.
    """
    require_matplotlib()
    write_whole("report", path, html(found, command=command))


def html(found: Results, *, command: str = "") -> str:
    """Return the report that `write_report` writes. Needs matplotlib."""
    found, legend = numbered(found)
    parts = [
        _header(found),
        "<main>",
        _verdict(found),
        _table(found, legend),
        _transactions(found) if found.is_transactional else _freshness(found),
        _regions(found),
        *map(section, bill_tables({r.protocol: r for r in found.rows}, found.setting.prices)),
        *map(section, failure_tables(found)),
        _charts(found),
        _checked(found),
        _conditions(found),
        reproduce(command),
        "</main>",
    ]
    return document(_title(found), parts)


def document(title: str, parts: list[str]) -> str:
    """Return a page with the report's style and script around the HTML fragments `parts`."""
    script = (files("concur.comparison.report") / "report.js").read_text("utf-8")
    note = "All runs are simulated; the same command gives the same report."
    return html_page(title, "\n".join(filter(None, parts)), note=note, script=script)


# --- header and findings --------------------------------------------------------------------------


def _title(found: Results) -> str:
    shown = [row.protocol for row in found.rows]
    kinds = {name.partition(" #")[0] for name in shown}
    many = "protocols" if len(kinds) == len(shown) else "configurations"
    what = listed(shown) if len(shown) <= 4 else f"{len(shown)} {many}"
    return f"{what} on {found.setting.network.label}"


def _header(found: Results) -> str:
    given = found.setting
    seeds = (
        f"seed {found.seeds[0]}"
        if len(found.seeds) == 1
        else f"{len(found.seeds)} ({min(found.seeds)} to {max(found.seeds)})"
    )
    facts = {
        "network": given.network.label,
        "workload": conditions.load(found),
        "machine": given.machine.name,
        "faults": found.faults,
        "measured": conditions.measured(found),
        "seed" if len(found.seeds) == 1 else "seeds": seeds.removeprefix("seed "),
        "concur": concur.__version__,
    }
    listed = "".join(
        f"<div><dt>{escape(name)}</dt><dd>{escape(value)}</dd></div>"
        for name, value in facts.items()
    )
    return (
        '<header>\n<p class="kicker">CONSENSUS PROTOCOLS, SIDE BY SIDE</p>\n'
        f'<h1>{escape(_title(found))}</h1>\n<dl class="facts">{listed}</dl>\n'
        + "".join(f'<p class="note">{escape(line)}</p>' for line in conditions.placements(found))
        + "</header>"
    )


def _verdict(found: Results) -> str:
    kind = {True: "verdict", False: "verdict bad", "unknown": "verdict unknown"}[found.valid]
    lines = dict.fromkeys((*violations(found), *opening(found), *findings(found)))
    items = "".join(f"<li>{escape(line)}</li>" for line in lines)
    return f'<section class="{kind}" aria-label="Findings"><ul>{items}</ul></section>'


# --- the table ------------------------------------------------------------------------------------


def _table(found: Results, legend: dict[str, str]) -> str:
    look = charts.appearance(found)
    headings = ["Protocol", "consistency", *(label for _, label in COLUMNS)]
    text = {0, 1}
    head = "".join(
        f'<th scope="col"{_class("text" if i in text else "")}{_hint(i)}>'
        f'<button type="button">{escape(label)}</button></th>'
        for i, label in enumerate(headings)
    )
    best = {name: _best(found, name) for name, _ in COLUMNS}
    most = {name: max(row.figures.get(name) or 0.0 for row in found.rows) for name in best}
    body = "\n".join(
        _row(row, look[row.protocol], best, most, legend.get(row.protocol)) for row in found.rows
    )
    several = (
        f" Each metric is the median of {len(found.seeds)} seeds, with their spread below it; "
        "★ marks a lead over all others beyond that spread."
        if len(found.seeds) > 1
        else ""
    )
    reasons = "; ".join(f"{name} {reason}" for name, reason in found.skipped.items())
    skipped = f'<p class="note">Skipped: {escape(reasons)}.</p>' if reasons else ""
    return (
        '<section aria-label="Metrics"><h2>Metrics</h2>\n'
        f'<p class="note">Click a heading to sort. Bars are scaled per column.{several}</p>'
        '<div class="wide" tabindex="0" role="region" aria-label="Table of metrics">'
        '<table class="sortable"><caption>One row for each protocol.</caption>\n'
        f"<thead><tr>{head}</tr></thead>\n<tbody>\n{body}\n</tbody></table>"
        f"</div>{skipped}</section>"
    )


def _hint(column: int) -> str:
    if column < 2:
        return ""
    return f' title="{escape(METRICS[COLUMNS[column - 2][0]].doc)}"'


def _class(name: str) -> str:
    return f' class="{name}"' if name else ""


def _row(
    row: Row, look: Look, best: dict[str, str], most: dict[str, float], legend: str | None
) -> str:
    cells = []
    for name, _ in COLUMNS:
        value = row.figures.get(name)
        text = f"<span{_class('best' if best[name] == row.protocol else '')}>{figure(value)}</span>"
        hint = ""
        if name in row.spread:
            low, high = row.spread[name]
            text += f'<span class="spread">{escape(spread(row, name))}</span>'
            hint = f' title="{figure(low)} to {figure(high)}"'
        key = "" if value is None else repr(float(value))
        bar = f' style="--share: {100 * (value or 0.0) / (most[name] or 1.0):.1f}%"'
        cells.append(f'<td data-value="{key}"{hint}{bar}>{text}</td>')
    tag = '<span class="tag">baseline</span>' if row.baseline else ""
    if legend is None:
        legend = ", ".join(f"{name}={value!r}" for name, value in row.parameters.items())
    if row.machines > len(row.replica_regions):
        legend = "; ".join(filter(None, (legend, f"{row.machines} machines")))
    changed = f'<span class="spread">{escape(legend)}</span>' if legend else ""
    return (
        f'<tr><th scope="row" data-value="{escape(row.protocol)}"><span class="name">'
        f"{_swatch(look)}{escape(row.protocol)}{tag}</span>{changed}</th>"
        f'<td class="text" data-value="{escape(row.consistency)}">{_mark(row)}</td>'
        f"{''.join(cells)}</tr>"
    )


def _swatch(look: Look) -> str:
    return (
        f'<span class="swatch d{DASHES.index(look.dash)}" '
        f'style="border-top-color: var({look.variable})" aria-hidden="true"></span>'
    )


def _mark(row: Row) -> str:
    if row.valid is True:
        return f'<span class="yes">✓ {escape(row.consistency)}</span>'
    if row.valid == "unknown":
        return '<span class="maybe">? undecided</span>'
    return f'<span class="no">✗ {escape(violation(row))}</span>'


def _best(found: Results, name: str) -> str:
    """Return the protocol that leads all others by more than the noise, or "".

    Protocols with a weaker guarantee than the comparison asks for do not compete with the others.
    """
    rivals, *_ = rank_groups(r for r in found.rows if not r.baseline) or [[]]
    rows = [r for r in rivals if has_rank(r, name)]
    if len(rows) < 2 or not ranks(found, name):
        return ""
    sign = -1 if METRICS[name].better == "higher" else 1
    rows.sort(key=lambda row: sign * (row.figures[name] or 0.0))
    ahead = all(found.separated(rows[0], other, name) for other in rows[1:])
    return rows[0].protocol if ahead else ""


def _freshness(found: Results) -> str:
    if not found.has_weak_rows:
        return ""
    caption = (
        "The reads that missed an acknowledged write, how long ago it was acknowledged, and the "
        "time from a write's first replica to its last."
    )
    return _metric_table(found, FRESHNESS, "Staleness and visibility", "staleness", caption)


def _transactions(found: Results) -> str:
    caption = "The rounds of requests that clients waited for, and the attempts that aborted."
    return _metric_table(found, TRANSACTIONAL, "Rounds and aborts", "rounds and aborts", caption)


def _metric_table(
    found: Results, metrics: tuple[str, ...], title: str, subject: str, caption: str
) -> str:
    head = "".join(
        f'<th scope="col" title="{escape(METRICS[name].doc)}">{METRICS[name].label}</th>'
        for name in metrics
    )
    body = "".join(
        f'<tr><th scope="row">{escape(row.protocol)}</th>'
        + "".join(f"<td>{figure(row.figures.get(name))}</td>" for name in metrics)
        + "</tr>"
        for row in found.rows
    )
    return (
        f'<section aria-label="{title}"><h2>{title}</h2>'
        f'<div class="wide" tabindex="0" role="region" aria-label="Table of {subject}">'
        f"<table><caption>{caption}</caption>"
        f'<thead><tr><th scope="col">Protocol</th>{head}</tr></thead>'
        f"<tbody>{body}</tbody></table></div></section>"
    )


def section(table: Table) -> str:
    """Return a table as a section of a report."""
    return (
        f'<section aria-label="{table.title}"><h2>{table.title}</h2>'
        f'<div class="wide" tabindex="0" role="region" aria-label="Table: {table.title}">'
        f"{table.html()}</div></section>"
    )


def _regions(found: Results) -> str:
    rows = [(row, row.latency_ms_by_region) for row in found.rows]
    regions = sorted({region for _, latencies in rows for region in latencies})
    if not regions or len(found.setting.network.regions) == 1:
        return ""
    head = "".join(f'<th scope="col">{escape(region)}</th>' for region in regions)
    body = []
    for row, latencies in rows:
        cells = "".join(
            f'<td>{figure(one.get("p50"))}<span class="spread">{figure(one.get("p99"))}</span></td>'
            for one in (latencies.get(region, {}) for region in regions)
        )
        leader = escape(row.leader_region or "none")
        body.append(
            f'<tr><th scope="row">{escape(row.protocol)}</th>'
            f'<td class="text">{leader}</td>{cells}</tr>'
        )
    return (
        '<section aria-label="Latency by region"><h2>Latency by region</h2>'
        '<div class="wide" tabindex="0" role="region" aria-label="Table of latency by region">'
        "<table><caption>Median latency in ms for the clients in each region, with p99 below it."
        '</caption><thead><tr><th scope="col">Protocol</th><th scope="col" class="text">leader</th>'
        f"{head}</tr></thead><tbody>{''.join(body)}</tbody></table></div></section>"
    )


# --- the charts -----------------------------------------------------------------------------------


BARS = (
    (
        "unavailable_s",
        "Downtime",
        "Time without an answer, for the reads or writes of the worst region, except short gaps.",
        "seconds",
    ),
    (
        "cpu_us_per_command",
        "Modelled CPU per command",
        "Summed over all servers.",
        "µs of CPU per command",
    ),
    ("messages_per_command", "Messages per command", "Clients included.", "messages per command"),
    ("bytes_per_command", "Bytes per command", "Clients included.", "bytes per command"),
)
SWEEP = "The offered load rises along each line, without faults. A ring marks the knee."
COST = "The mark is the median latency, and its line ends at the 99th percentile."
TIMELINE = (
    "Answered commands per second in seed {seed}; each panel has its own scale. Faults are shaded "
    "amber and the warm-up grey."
)
CURVES = "The share of commands answered within a latency. The slowest tenth shows the faults."
QUANTILES = (
    "Fastest first. The mark is the median, the thick part holds the middle 80 %, and the ticks "
    "are at 99 % and 99.9 %."
)
NEAR = " In a closed loop, clients near the leader send more commands and so count for more."


def _charts(found: Results) -> str:
    rows = charts.drawable(found)
    if not rows:
        return ""
    missing = ", ".join(row.protocol for row in found.rows if not row.figures)
    parts = [f'<p class="note">Not drawn, because of a violation: {escape(missing)}.</p>']
    parts = [*parts[: bool(missing)], '<div class="charts">']
    if any(row.sweep for row in rows):
        parts.append(_drawn(charts.sweep(found), SWEEP))
    if any(row.bill for row in rows):
        parts.append(_drawn(charts.cost(found), COST))
    timeline = TIMELINE.format(seed=found.seeds[0])
    parts.append(_drawn(charts.timeline(found), timeline, below=_faults(found)))
    if any(row.figures["latency_ms_p50"] is not None for row in rows):
        near = NEAR if favours_near_clients(found) else ""
        if len(rows) > charts.CURVES_MAX:
            parts.append(_drawn(charts.quantiles(found), QUANTILES + near))
        else:
            parts.append(_drawn(charts.latencies(found), CURVES + near))
        for name, title, caption, unit in BARS:
            parts.append(_drawn(charts.bars(found, name, title, unit), caption, full=False))
    return f'<section aria-label="Charts"><h2>Charts</h2>{"".join(parts)}</div></section>'


def _drawn(chart: Chart, caption: str, *, full: bool = True, below: str = "") -> str:
    return (
        f"<figure{_class('full' if full else '')}><h3>{escape(chart.title)}</h3>"
        f"<figcaption>{escape(caption)}</figcaption>{svg(chart)}{below}</figure>\n"
    )


def _faults(found: Results) -> str:
    spans = found.stories[found.seeds[0]]
    if not spans:
        return '<p class="note">No faults in this run.</p>'
    items = "".join(
        f"<li><b>{tag}</b> <span>{fault.from_s:.1f}–{fault.to_s:.1f} s</span> "  # noqa: RUF001
        f"{escape(fault.what)}</li>"
        for tag, fault in zip(letters(len(spans)), spans, strict=False)
    )
    return f'<ol class="faults" aria-label="Faults">{items}</ol>'


# --- what was checked, and under which conditions -------------------------------------------------


def _checked(found: Results) -> str:
    rows = "\n".join(
        f'<tr><th scope="row">{escape(row.protocol)}</th>'
        f'<td class="text">{_mark(row)}</td>'
        f"<td>{sum(run.operations for run in row.runs):,}</td>"
        f'<td class="text">{escape(", ".join(_algorithms(row)))}</td>'
        f'<td class="text">{_properties(row)}</td>'
        f'<td class="text wrap">{escape(row.reason) or "none"}</td></tr>'
        for row in found.rows
    )
    sentences = "".join(
        f"<li><code>{escape(known.name)}</code>: {escape(_first_line(known.__doc__))}</li>"
        for known in STANDARD
    )
    bound = figure(LIVENESS_S)
    return (
        '<section aria-label="What was checked"><h2>What was checked</h2>'
        "<p>The history of each run holds every request and its outcome, and is checked against "
        "the consistency model that the protocol declares. Its properties are checked at every "
        "step of a run, and its invariants at every step of the first seed. For a protocol with "
        "one log, the properties include:</p>"
        f"<ul>{sentences}<li><code>{PROPERTY}</code>: once all faults "
        f"are over, every command is answered within {bound} s, unless a configured limit "
        "rejects it.</li></ul>"
        '<div class="wide" tabindex="0" role="region" aria-label="Table of verdicts"><table>'
        "<caption>Verdicts: operations are summed over the seeds.</caption><thead><tr>"
        '<th scope="col">Protocol</th><th scope="col" class="text">consistency</th>'
        '<th scope="col">operations</th><th scope="col" class="text">algorithm</th>'
        '<th scope="col" class="text">properties</th><th scope="col" class="text">remarks</th>'
        f"</tr></thead><tbody>\n{rows}\n</tbody></table></div></section>"
    )


def _algorithms(row: Row) -> list[str]:
    return sorted({run.verdict.algorithm for run in row.runs})


def _properties(row: Row) -> str:
    broken = sorted({found.property for run in row.runs for found in run.violations})
    if broken:
        return f'<span class="no">✗ {escape(", ".join(broken))}</span>'
    return '<span class="yes">✓ all hold</span>'


def _first_line(text: str | None) -> str:
    first = " ".join((text or "").strip().split("\n\n")[0].split())
    return first.partition(";")[0].rstrip(".") + "."


def _conditions(found: Results) -> str:
    given = found.setting
    lines = [
        f"{capitalised(given.network.describe().splitlines()[0])}.",
        f"Workload {given.workload.describe()}.",
        *given.workload.notes(),
        *found.notes,
        "Measurement starts when a leader is elected, sessions are open and records are loaded. In "
        "an open loop, latency counts from the time at which a request was due.",
        conditions.modelled(found),
        "In each seed all protocols get the same faults at the same times. A fault on the leader "
        "hits whichever replica leads then.",
        *(f"Not injected: {line}." for line in found.left_out),
    ]
    alike: dict[str, list[Row]] = {}
    for row in found.rows:
        alike.setdefault(row.summary, []).append(row)
    about = "".join(
        f"<li><b>{escape(names(rows))}</b>: {escape(summary)}</li>"
        for summary, rows in alike.items()
        if summary
    )
    items = "".join(f"<li>{escape(line)}</li>" for line in lines)
    return (
        '<section aria-label="Conditions"><h2>Conditions</h2>'
        f"<ul>{items}</ul><ul>{about}</ul></section>"
    )


def reproduce(command: str) -> str:
    """Return the section that shows `command`, or "" if there is none."""
    if not command:
        return ""
    return (
        f'<section aria-label="Reproduce"><h2>Reproduce</h2><pre>{escape(command)}</pre></section>'
    )
