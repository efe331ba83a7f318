"""Names and spreads that fit tables and charts."""

import re

import pytest

from concur.cli.comparison_table import print_comparison, print_table
from concur.comparison.findings import findings
from concur.comparison.formatting import numbered, spread
from concur.comparison.results import Row
from tests.comparison.made import comparison, configurations, many, row, run


def test_a_few_short_labels_stay_as_they_are() -> None:
    for found in (many(24), comparison(configurations(4))):
        assert numbered(found) == (found, {})


def test_many_rows_of_one_protocol_are_numbered() -> None:
    found = comparison([row("unreplicated", 0, [run(0, 0)], baseline=True), *configurations(5)])
    short, meant = numbered(found)
    assert [r.protocol for r in short.rows] == [
        "unreplicated", *(f"multi-paxos #{i}" for i in range(1, 6)),
    ]  # fmt: skip
    assert meant["multi-paxos #5"] == "batch_max=5"
    assert [r.figures for r in short.rows] == [r.figures for r in found.rows]


def test_few_seeds_rank_nothing_and_differences_below_a_percent_are_none() -> None:
    def rows(seeds: int, *throughputs: float) -> list[Row]:
        return [
            row(f"p{at}", at, [run(at, seed, throughput=value) for seed in range(seeds)])
            for at, value in enumerate(throughputs)
        ]

    few = findings(comparison(rows(1, 100.0, 50.0)))
    assert not any("throughput" in line for line in few)
    assert any("nothing is ranked" in line for line in few)
    many = comparison(rows(4, 100.0, 99.9, 50.0), seeds=(0, 1, 2, 3))
    (finding,) = [line for line in findings(many) if line.startswith("Highest throughput")]
    assert "tied with p1" in finding
    assert "2.0 times p2" in finding


def test_two_long_labels_are_numbered_and_defaults_are_named() -> None:
    long = "multi-paxos (phase1_quorum=4, phase2_quorum=2, reads='log')"
    rows = [row("multi-paxos (defaults)", 0, [run(0, 0)]), row(long, 1, [run(1, 0)])]
    short, meant = numbered(comparison(rows))
    assert [r.protocol for r in short.rows] == ["multi-paxos #1", "multi-paxos #2"]
    assert meant["multi-paxos #1"] == "defaults"


def test_a_spread_is_a_share_of_the_median_unless_it_exceeds_it() -> None:
    near = row("near", 0, [run(0, seed, throughput=100.0 + seed) for seed in range(3)])
    assert spread(near, "throughput") == "±1%"
    far = row("far", 0, [run(0, seed, throughput=10.0 * 30**seed) for seed in range(3)])
    assert spread(far, "throughput") == "to 9,000"
    nothing = row("nothing", 0, [run(0, seed) for seed in range(3)])
    assert spread(nothing, "unavailable_s") == "±0"


@pytest.mark.parametrize("columns", [80, 100, 160])
def test_two_dozen_configurations_fit_the_terminal(
    columns: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("COLUMNS", str(columns))
    print_comparison(comparison(configurations(24)))
    lines = capsys.readouterr().out.splitlines()
    assert max(map(len, lines)) <= columns
    assert "multi-paxos #24: batch_max=24" in lines
    assert sum(line.rstrip().endswith("linearizable") for line in lines) == 24


@pytest.mark.parametrize(("show", "stream"), [(print_comparison, "out"), (print_table, "err")])
def test_a_narrow_table_names_the_least_width_that_shows_every_metric(
    show, stream, monkeypatch, capsys
):
    def width_asked_for(columns):
        monkeypatch.setenv("COLUMNS", str(columns))
        show(comparison(configurations(2)))
        return re.findall(r"set COLUMNS=(\d+)", getattr(capsys.readouterr(), stream))

    (width,) = width_asked_for(80)
    assert width_asked_for(int(width) - 1) == [width]
    assert width_asked_for(width) == []
