"""Turn the figures of several rounds into Markdown."""

import math
from collections.abc import Mapping, Sequence
from statistics import median

Rounds = Sequence[float]
"""One system's figure in each round."""


def number(value: float, digits: int = 3) -> str:
    """Return a positive value with `digits` significant digits, and without an exponent."""
    rounded = float(f"{value:.{digits}g}")
    decimals = max(0, digits - 1 - math.floor(math.log10(rounded)))
    return f"{rounded:,.{decimals}f}"


def with_range(values: Rounds, digits: int = 3) -> str:
    """Return the median of `values`, and their range."""
    middle, least, most = (number(pick(values), digits) for pick in (median, min, max))
    return f"{middle} ({least} to {most})"


def ratios(ours: Rounds, theirs: Rounds) -> list[float]:
    return [our / their for our, their in zip(ours, theirs, strict=True)]


def headline(ours: Rounds, theirs: Rounds) -> str:
    """Return the median ratio, as `comparison` shows it."""
    return number(median(ratios(ours, theirs)), digits=2)


def paragraph(*lines: str) -> str:
    return "\n\n" + "\n".join(lines) + "\n\n"


def table(heading: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    rule = ["---", *("---:" for _ in heading[1:])]
    return paragraph(*(f"| {' | '.join(cells)} |" for cells in (heading, rule, *rows)))


def comparison(systems: Sequence[str], measures: Mapping[str, Sequence[Rounds]]) -> str:
    """Return a table of medians, with the ratio of the first system to each of the others."""
    rows = []
    for measure, (ours, *peers) in measures.items():
        cells = [measure, number(median(ours))]
        for theirs in peers:
            ratio = with_range(ratios(ours, theirs), digits=2)
            cells.append(f"{number(median(theirs))}<br>ratio {ratio}")
        rows.append(cells)
    return table(["measure", *systems], rows)
