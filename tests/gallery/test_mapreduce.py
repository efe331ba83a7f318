"""The job's functions, and the framework on real processes."""

import runpy
from types import SimpleNamespace

import pytest

from tests.gallery.helpers import run
from tests.tidy.repository import ROOT

example = SimpleNamespace(**runpy.run_path(str(ROOT / "examples/gallery/mapreduce.py")))


@pytest.mark.long
def test_the_claim_holds_on_real_processes(tmp_path):
    done = run(tmp_path, "mapreduce", "--real")
    warnings = [line for line in done.stderr.splitlines() if "is not ready yet" not in line]
    assert (done.returncode, warnings) == (0, []), done.stdout  # it warns if no replica crashed


def test_combining_any_prefix_first_leaves_the_mean_unchanged():
    values = [pair for t in (-50, 10, 10, 250, 31) for _, pair in example.map_record(f"Goa,{t}")]
    for cut in range(1, len(values) + 1):
        assert example.reduce([example.combine(values[:cut]), *values[cut:]]) == 251 / 5
