"""The code in docs/guides/machines.md runs, and prints what its comments say."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.tidy.repository import ROOT

PAGE = (ROOT / "docs" / "guides" / "machines.md").read_text("utf-8")
MACHINE, CHECK, CLIENT = re.findall(r"```python\n(.*?)```", PAGE, re.S)
(UP,) = re.findall(r"```sh\n(.*?)\n```", PAGE, re.S)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "my_stock.py").write_text(MACHINE)
    return tmp_path


def output_of(code, folder):
    done = subprocess.run([sys.executable, "-c", code], cwd=folder, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_the_machine_passes_its_check_and_a_simulation(folder):
    assert output_of(CHECK, folder) == re.findall(r"  # (.*)", CHECK)


@pytest.mark.long
@pytest.mark.xdist_group("processes")
def test_the_machine_runs_on_a_real_cluster(folder):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    with subprocess.Popen(
        ["env", f"PATH={path}", *UP.split()], cwd=folder, stdout=subprocess.PIPE, text=True
    ) as cluster:
        try:
            assert any(line.startswith("ready") for line in cluster.stdout)
            refusal, count = output_of(CLIENT, folder)
        finally:
            cluster.terminate()
    assert "apples would have a count of -3" in refusal
    assert [count] == re.findall(r"  # (.*)", CLIENT)
