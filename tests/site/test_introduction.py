"""The first Python that a newcomer reads runs as printed: the README's, and the package's tour."""

import doctest
import re
import subprocess
import sys
from pathlib import Path

import pytest

import concur
from tests.tidy.repository import ROOT, text

BLOCK = re.compile(r"^```python\n(.*?)^```", re.M | re.S)
PRINT_TILES = """
for label in grid.plot("latency_ms_mean").texts:
    print(label.get_text())
"""


def blocks() -> list[str]:
    return BLOCK.findall(text(ROOT / "README.md"))


def block_with(call: str) -> str:
    (block,) = [block for block in blocks() if call in block]
    return block


def run(code: str, folder: Path) -> str:
    """Run the code as a reader's script, and return what it printed."""
    script = folder / "my_script.py"
    script.write_text(code, "utf-8")
    done = subprocess.run(
        [sys.executable, script], cwd=folder, text=True, capture_output=True, timeout=300
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_each_block_of_the_readme_has_a_test():
    assert blocks() == [block_with(call) for call in ("compare_grid(", "embed(", "honu.open(")]


def test_the_readme_draws_the_map_that_it_shows(tmp_path):
    pytest.importorskip("matplotlib")
    tiles = run(block_with("compare_grid(") + PRINT_TILES, tmp_path).splitlines()
    shown = re.findall(r">([^<]*)</text>", text(ROOT / "docs/images/winners.svg"))
    assert (tmp_path / "winners.png").exists()
    assert len(tiles) >= 9
    assert "\n".join(tiles) in "\n".join(shown), "run python -m docs.draw_grids winners"


def test_the_readme_embeds_a_node_that_keeps_its_write(tmp_path):
    run(block_with("embed("), tmp_path)
    with concur.embed(directory=tmp_path / "my-node") as node:
        assert node.dict("config")["mode"] == "fast"


def test_the_readme_shows_what_honu_prints(tmp_path):
    block = block_with("honu.open(")
    for _ in range(2):  # the second run finds the versions of the first
        assert block.endswith(f"  # {run(block, tmp_path)}")


def test_the_tour_runs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    tour = doctest.DocTestParser().get_doctest(concur.__doc__, {}, "concur", None, 0)
    results = doctest.DocTestRunner(verbose=False).run(tour)
    assert results.attempted > 0
    assert results.failed == 0
