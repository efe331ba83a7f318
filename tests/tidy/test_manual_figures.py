"""`make bench` writes measured figures into the manual, and nothing else."""

import pytest

from benchmarks.manual import __main__ as command
from benchmarks.manual import machine, markdown, pages

PAGE = "a <!-- bench:one -->old<!-- end --> b\n<!-- bench:two -->\n\nkept\n\n<!-- end -->\n"


@pytest.fixture
def page(tmp_path):
    path = tmp_path / "page.md"
    path.write_text(PAGE)
    return path


@pytest.fixture
def manual(page, monkeypatch):
    """The command's only page, on an idle machine, with the tables `one` and `two`."""
    monkeypatch.setattr(pages, "PATHS", [page])
    monkeypatch.setattr(machine, "becomes_idle", lambda: True)
    monkeypatch.setattr(command, "IN_USE", True)
    monkeypatch.setattr(command, "isolated", lambda work, quick: work(quick))
    tables = {"one": lambda quick: {"one": "new"}, "two": lambda quick: {"two": "newer"}}
    monkeypatch.setattr(command, "TABLES", tables)
    return page


def test_only_the_named_block_changes(page):
    pages.write({"one": r"\1"}, [page])
    assert page.read_text() == PAGE.replace("old", r"\1")


def test_a_block_without_its_end_does_not_swallow_the_next(page):
    page.write_text(PAGE.replace("old<!-- end -->", "old"))
    with pytest.raises(LookupError, match="bench:one"):
        pages.write({"one": "new"}, [page])


def test_each_table_has_one_place_in_the_manual():
    names = [found["name"] for found in pages.BLOCK.finditer(pages.PATHS[0].read_text("utf-8"))]
    assert sorted(names) == sorted(command.TABLES)


def test_a_ratio_compares_the_systems_within_each_round():
    text = markdown.comparison(["we", "they"], {"rate": [[1000, 2000, 9000], [500, 4000, 3000]]})
    assert "| rate | 2,000 | 3,000<br>ratio 2.0 (0.50 to 3.0) |" in text


@pytest.mark.parametrize(
    ("value", "text"), [(13_443, "13,400"), (9.996, "10.0"), (0.012345, "0.0123"), (1, "1.00")]
)
def test_a_figure_has_three_significant_digits(value, text):
    assert markdown.number(value) == text


def test_a_missing_peer_loses_only_its_table(manual, monkeypatch, tmp_path, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    command.TABLES["one"] = command.clusters.idle
    assert command.main([]) == 1
    assert manual.read_text() == PAGE.replace("\n\nkept\n\n", "newer")
    assert "install Debian's etcd-server" in capsys.readouterr().err


def test_a_busy_machine_is_refused(manual, monkeypatch, capsys):
    monkeypatch.setattr(machine, "becomes_idle", lambda: False)
    assert command.main([]) == 1
    assert manual.read_text() == PAGE
    assert "--output FOLDER" in capsys.readouterr().err


def test_a_quick_run_never_writes_the_manual(manual, tmp_path):
    with pytest.raises(SystemExit):
        command.main(["--quick"])
    assert command.main(["one", "--quick", "--output", str(tmp_path / "copies")]) == 0
    assert (tmp_path / "copies/page.md").read_text() == PAGE.replace("old", "new")
    assert manual.read_text() == PAGE
