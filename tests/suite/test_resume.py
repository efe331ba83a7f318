"""The long suite repeats everything but the passes on the same code."""

import signal

import pytest

RESUME = "--resume=journal"
HEAD = """
import os, pathlib, signal, pytest
from tests.suite import resume
resume.UNSAVED_S_MAX = 0

@pytest.mark.xdist_group("processes")
def test_passes(): pass
"""
OUTCOMES = """
@pytest.fixture
def leak():
    yield
    assert False

def test_fails(): assert False
def test_skips(): pytest.skip()
def test_leaks(leak): pass
def test_kills():
    if not os.path.exists("spare.flag"):
        os.kill(os.getpid(), signal.SIGKILL)
"""
EDITS = """
def test_edits():
    if not os.path.exists("spare.flag"):
        pathlib.Path("source").write_text("edited")
"""


def test_after_kill_9_only_the_passes_are_left_out(project):
    project.write("tests/test_a.py", HEAD + OUTCOMES)
    assert "passes" in project.run(RESUME, status=-signal.SIGKILL)
    (journal,) = (project.root / "journal").iterdir()
    journal.write_text(journal.read_text() + '\n["tests/test_a.py::test_fails"')
    project.write("spare.flag", "")
    assert project.run(RESUME, status=1) == ["fails", "kills", "leaks", "skips"]
    assert "1 passed earlier" in project.output


def test_a_finished_run_on_workers_succeeds_again_without_running_anything(project):
    project.write("tests/test_a.py", HEAD)
    arguments = RESUME, "-n1", "--dist=loadgroup"
    assert project.run(*arguments) == ["passes"]
    assert project.run(*arguments) == []
    assert "1 passed earlier" in project.output


@pytest.mark.parametrize("change", ["file", "setting"])
def test_a_pass_does_not_count_after_a_change(project, monkeypatch, change):
    project.write("tests/test_a.py", HEAD)
    project.write("source", "old")
    project.run(RESUME)
    if change == "file":
        project.write("source", "new")
    else:
        monkeypatch.setenv("CONCUR_PURE", "other")
    assert project.run(RESUME) == ["passes"]


def test_a_pass_during_an_edit_does_not_count_once_the_edit_is_undone(project):
    project.write("tests/test_a.py", HEAD + EDITS)
    project.write("source", "original")
    project.run(RESUME)
    assert "source changed during the run" in project.output
    project.write("source", "original")
    project.write("spare.flag", "")
    assert project.run(RESUME) == ["edits"]
