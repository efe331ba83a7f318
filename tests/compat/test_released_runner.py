"""`make test-released` chooses the right tests, and says when it cannot run."""

import gc

import pytest

from tests.compat.released import __main__ as runner
from tests.compat.released import plugin
from tests.compat.released.plugin import is_chosen
from tests.compat.released.private_names import MOVED, find
from tests.compat.released.selection import API, write_tests

TESTS = """
from concur import Raft
from concur.simulate.world import no_public_name
from tests.helper import SIZE

def test_same(): Raft()
def test_helper(): Raft(batch_max=SIZE)
def test_private_name(): no_public_name()
def test_private_attribute(): Raft()._hidden
"""


def test_a_public_test_runs_unless_a_later_tree_has_it_with_the_same_helpers(tmp_path):
    known, counts = set(), []
    for size in "12":
        (folder := tmp_path / size / "tests").mkdir(parents=True)
        (folder / "test_a.py").write_text(TESTS)
        (folder / "helper.py").write_text(f"SIZE = {size}")
        counts.append(write_tests(folder.parent, known))
    assert counts == [(2, 2), (1, 2)]
    assert (folder / "released_a.py").read_text().splitlines() == [
        "from concur import Raft",
        "from tests.helper import SIZE",
        "def test_helper(): Raft(batch_max=SIZE)",
    ]


def test_an_expected_difference_needs_a_reason():
    assert runner.read_expected("seed: why\n  test_a[b c]") == {"test_a[b c]": "seed: why"}
    with pytest.raises(SystemExit, match="line 1: expected KIND: REASON"):
        runner.read_expected("  test_a")


def test_without_history_each_release_is_skipped_with_a_reason(monkeypatch, tmp_path, capsys):
    monkeypatch.setenv("GIT_DIR", str(tmp_path))
    monkeypatch.setattr("sys.argv", ["released"])
    monkeypatch.setattr(gc, "disable", lambda: None)
    assert runner.main() == 1
    assert capsys.readouterr().out.count("skipped: git does not have") == len(runner.RELEASES)


def test_a_difference_from_one_release_excuses_no_later_one():
    text = "up to 3c89c6f\nseed: why\n  test_a"
    assert runner.read_expected(text, "33d7cb8") == {}
    assert runner.read_expected(text, "3c89c6f") == {"test_a": "seed: why"}
    assert runner.read_expected(text, "75eacb2") == {"test_a": "seed: why"}


def test_a_new_feature_excuses_no_test_of_the_latest_release():
    with pytest.raises(SystemExit, match=r"line 2: .* private, wording, seed, corrected, hang$"):
        runner.read_expected(f"up to {runner.RELEASES[0]}\nadded: why")


def test_a_file_runs_either_whole_or_as_an_extract():
    files = [f"tests/{folder}/{kind}_x.py" for folder in "ab" for kind in ("test", "released")]
    chosen = [file for file in files if is_chosen(file, ["core"], whole=["tests/a"])]
    assert chosen == ["tests/a/test_x.py", "tests/b/released_x.py"]


def test_only_private_names_are_adapted_and_their_new_places_exist():
    assert {old.replace(":", ".") for old in MOVED}.isdisjoint([*API["names"], *API["modules"]])
    assert [new for new in MOVED.values() if new and find(new) is None] == []


@pytest.mark.parametrize("option", ["--part", "--release", "--code"])
def test_a_mistyped_name_is_rejected(option, monkeypatch, capsys):
    if not runner.commit_of(runner.RELEASES[0]):
        pytest.skip("needs the git history")
    monkeypatch.setattr("sys.argv", ["released", option, "hnou"])
    with pytest.raises(SystemExit, match="2"):
        runner.main()
    assert "hnou" in capsys.readouterr().err


def test_a_transcript_is_chosen_and_can_be_listed(tmp_path):
    (tmp_path / "tests/transcripts").mkdir(parents=True)
    (tmp_path / (file := "tests/transcripts/a.txt")).touch()
    assert runner.chosen_files(tmp_path, ["core"], runner.EVERYTHING) == [file]
    assert runner.read_expected(f"seed: why\n  {file}::*") == {f"{file}::*": "seed: why"}


@pytest.mark.parametrize(("kind", "runs"), [("hang", False), ("seed", True)])
def test_a_listed_test_runs_unless_it_can_hang(kind, runs, request, monkeypatch):
    item, marks = request.node, []
    expected = runner.read_expected(f"wording: why\n  test_*\n{kind}: why\n  {item.name}")
    monkeypatch.setattr(plugin, "settings", lambda _: {"expected": expected})
    monkeypatch.setattr(plugin, "is_left_out", lambda _: False)
    monkeypatch.setattr(item, "add_marker", marks.append)
    plugin.pytest_collection_modifyitems(request.config, [item])
    assert all(mark.kwargs["run"] for mark in marks) == runs
