"""Render the result of a search as a self-contained HTML report with its Pareto front."""

from collections.abc import Iterable, Sequence
from html import escape
from typing import TYPE_CHECKING

from concur._internal.drawing.palette import INK, MUTED, looks
from concur.comparison.bills import bill_tables
from concur.comparison.formatting import figure
from concur.comparison.report.page import document, reproduce, section
from concur.comparison.summary import placement
from concur.diagrams.canvas import (
    WIDE_IN,
    WITH_PYPLOT,
    Chart,
    canvas,
    plain_numbers,
    require_matplotlib,
    short,
    svg,
)
from concur.errors import BadInput
from concur.search import recommendation as words
from concur.search.objective import DOWNTIMES, shown, value_of
from concur.search.placement_map import CAPTION, placement_map
from concur.search.results import SearchResult, Trial
from concur.simulate.named_metrics import METRICS

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

ROWS_MAX = 200
SIDE_BY_SIDE = ("latency_ms_p50", "read_latency_ms_p99", "write_latency_ms_p99")


def html(found: SearchResult, *, command: str = "") -> str:
    """Return the report. `command` is the command line that reproduces it. Needs matplotlib."""
    given, goal, best = found.setting, found.objective, found.best
    facts = {
        "objective": str(goal),
        "requirements": ", ".join(map(str, goal.requirements)) or "none",
        "survives": f"a {found.survive}"
        if isinstance(found.survive, str)
        else f"{found.survive} down",
        "network": given.network.label,
        "workload": given.workload.name,
        "faults": found.faults,
    }
    title = f"What to run on {given.network.label}"
    listed = "".join(f"<div><dt>{k}</dt><dd>{escape(v)}</dd></div>" for k, v in facts.items())
    lines = list(words.violations(found))
    if best is None:
        lines += words.nothing_found(found)
    else:
        lines += [*words.opening(found, best), *words.verdicts(found, best)]
        more = [*words.summary(found, best), *words.failures(found, best)]
        lines += [line for line in more if line.startswith("Warning")]
        more += [*words.rivals(found, best), *words.reproduction(found)]
    kind = "verdict" if best and not found.violations else "verdict bad"
    parts = [
        f'<header><p class="kicker">PROTOCOL SEARCH</p><h1>{escape(title)}</h1>'
        f'<dl class="facts">{listed}</dl></header><main>',
        f'<section class="{kind}" aria-label="Recommendation">{_list(lines)}</section>',
    ]
    if best is not None and len(given.network.regions) > 1:
        chart = svg(placement_map(given.network, best.row))
        parts.append(
            _section(
                "Placement",
                f'<figure class="full"><figcaption>{CAPTION}</figcaption>{chart}</figure>',
            )
        )
    firsts = {trial.deployment.family: trial.index for trial in reversed(found.trials)}.values()
    each = [trial for trial in found.trials if trial.index in firsts]
    each.sort(key=lambda trial: (trial is not best, not trial.acceptable, trial.loss))
    parts.append(_section("The best of each protocol", _trials(found, each, *SIDE_BY_SIDE)))
    if found.pareto:
        caption = (
            "Each mark is a candidate that meets the requirements. The line joins those that no "
            "other beats in both metrics. Hollow marks come from short screening runs."
        )
        chart = (
            f'<figure class="full"><figcaption>{caption}</figcaption>{svg(pareto(found))}</figure>'
        )
        parts.append(_section("Pareto front", chart + _trials(found, found.pareto)))
    if best is not None:
        parts.append(_section("Details", _list(line for line in more if line not in lines)))
        rows = (map(_text, cells) for cells in words.latency_cells(best))
        parts.append(_section("Expected latency", _table(("clients in", "p50 ms", "p99 ms"), rows)))
        parts += map(section, bill_tables({best.row.protocol: best.row}, given.prices))
        if best.row.losses:
            parts.append(section(words.losses(found, best)))
    cut = f"Only the best {ROWS_MAX} are listed." if len(found.trials) > ROWS_MAX else ""
    parts.append(_section("Candidates", _list([cut]) + _trials(found, found.trials[:ROWS_MAX])))
    skipped = [f"Left out: {name} {why}." for name, why in found.skipped.items()]
    parts.append(_section("Conditions", _list([words.effort(found), *found.notes, *skipped])))
    return document(title, [*parts, reproduce(command), "</main>"])


def pareto_figure(found: SearchResult, ax: "Axes | None") -> "Figure":
    """Return the chart of `pareto` as a pyplot figure, or in `ax`. Raises BadInput."""
    require_matplotlib()
    from matplotlib.axes import Axes

    if ax is not None and not isinstance(ax, Axes):
        raise BadInput(f"plot_pareto: ax is {ax!r:.60}, expected one matplotlib Axes")
    if not found.pareto:
        raise BadInput("plot_pareto: no candidate meets the requirements, expected at least one")
    token = WITH_PYPLOT.set(True)
    try:
        return pareto(found, ax).figure
    finally:
        WITH_PYPLOT.reset(token)


def pareto(found: SearchResult, ax: "Axes | None" = None) -> Chart:
    """Draw the acceptable candidates by objective and trade-off, and join the Pareto front."""
    goal = found.objective

    def point(trial: Trial) -> tuple[float, float]:
        return value_of(trial.row, goal.tradeoff) or 0.0, value_of(trial.row, goal.metric) or 0.0

    trials = [trial for trial in found.trials if trial.acceptable]
    protocols = list(dict.fromkeys(trial.row.protocol for trial in trials))
    with canvas(WIDE_IN, 4.2, ax) as (drawn, height):
        axes = drawn.subplots() if ax is None else ax
        axes.plot(*zip(*sorted(map(point, found.pareto)), strict=True), color=MUTED, linewidth=1.2)
        for protocol, look in zip(protocols, looks([False] * len(protocols)), strict=True):
            own = [trial for trial in trials if trial.row.protocol == protocol]
            fills = [look.colour if trial.effort.final else "none" for trial in own]
            x, y = zip(*map(point, own), strict=True)
            axes.scatter(
                x, y, marker=look.marker, facecolors=fills, edgecolors=look.colour, zorder=3,
                label=short(protocol, 36),
            )  # fmt: skip
        if found.best is not None:
            axes.annotate(
                "recommended", point(found.best), (8, -14), textcoords="offset points", color=INK
            )
        for axis, values in zip(
            (axes.xaxis, axes.yaxis), zip(*map(point, trials), strict=True), strict=True
        ):
            if 0 < 10 * min(values) < max(values):
                (axes.set_xscale if axis is axes.xaxis else axes.set_yscale)("log")
                plain_numbers(axis)
        axes.margins(0.1)
        axes.set_xlabel(goal.tradeoff)
        axes.set_ylabel(goal.metric)
        axes.grid(True)
        if ax is None:
            axes.legend(loc="upper left", bbox_to_anchor=(1.01, 1), frameon=False)
            drawn.subplots_adjust(left=0.08, right=0.74, top=0.97, bottom=0.5 / height)
        else:
            axes.legend()
        described = "; ".join(
            f"{words.name(trial)}: {shown(goal.metric, point(trial)[1])}" for trial in found.pareto
        )
        return Chart(drawn, "pareto", "Pareto front", described)


def _trials(found: SearchResult, trials: Sequence[Trial], *more: str) -> str:
    metrics = list(dict.fromkeys((*found.objective.metrics, *more, found.objective.tradeoff)))

    def cells(trial: Trial) -> Iterable[str]:
        parameters = escape(", ".join(f"{k}={v}" for k, v in trial.deployment.parameters.items()))
        yield (
            f'<td class="text wrap" data-value="{escape(trial.row.protocol)}">'
            f'{escape(trial.row.protocol)}<span class="spread">{parameters}</span></td>'
        )
        yield _text(placement(trial.row))
        for metric in metrics:
            untried = metric in DOWNTIMES and not (trial.row.losses or trial.row.phases)
            value = None if untried else value_of(trial.row, metric)
            yield f'<td data-value="{"" if value is None else value}">{figure(value)}</td>'
        fresh = " fresh" * trial.effort.final
        yield _text(f"{len(trial.row.runs)}{fresh} of {figure(trial.effort.seconds)} s")
        yield _text(trial.reason or ("confirmed" if trial.confirmed else "not confirmed"))

    labels = [METRICS[name].label if name in METRICS else name for name in metrics]
    return _table(("protocol", "placement", *labels, "runs", "status"), map(cells, trials), labels)


def _table(
    headings: Sequence[str], rows: Iterable[Iterable[str]], numeric: Sequence[str] = ()
) -> str:
    head = "".join(
        f'<th scope="col" class="{"" if heading in numeric else "text"}">'
        f'<button type="button">{escape(heading)}</button></th>'
        for heading in headings
    )
    body = "\n".join(f"<tr>{''.join(cells)}</tr>" for cells in rows)
    return (
        '<div class="wide" tabindex="0"><table class="sortable">'
        f"<thead><tr>{head}</tr></thead><tbody>\n{body}\n</tbody></table></div>"
    )


def _text(text: str) -> str:
    return f'<td class="text wrap" data-value="{escape(text)}">{escape(text)}</td>'


def _list(lines: Iterable[str]) -> str:
    return f"<ul>{''.join(f'<li>{escape(line.strip())}</li>' for line in lines if line)}</ul>"


def _section(title: str, body: str) -> str:
    return f'<section aria-label="{title}"><h2>{title}</h2>{body}</section>'
