"""Run the examples and the public tests of earlier releases on today's code.

Other arguments go to pytest, as in: --release 75eacb2 -k "test_page or verify" -x
"""

import argparse
import gc
import json
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.compat.released import examples
from tests.compat.released.selection import Tree, identity, write_tests

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
RELEASES = ("33d7cb8", "3c89c6f", "75eacb2", "b4abcd5")
"""Newest first. An example or a test that two of them share runs once."""
ONLY_CLASSES = ("b4abcd5",)
MEMBERS_RENAMED_SINCE = ("75eacb2", "b4abcd5")
"""docs/reference/compatibility.md describes these exceptions."""


def read_expected(text: str, release: str = RELEASES[0]) -> dict[str, str]:
    """Return the reason for each test of `release` in the text of expected.txt."""
    expected, reason, applies = {}, "", True
    for number, line in enumerate(text.splitlines(), 1):
        if (newest := line.removeprefix("up to ")) in RELEASES:
            reason, applies = "", RELEASES.index(release) >= RELEASES.index(newest)
        elif re.match(r"(corrected|wording|seed|added): \S", line):
            reason = line
        elif reason and re.match(r" +test_", line):
            if applies:
                expected[line.strip()] = reason
        elif line.strip() and not line.startswith("#"):
            sys.exit(f"expected.txt, line {number}: expected KIND: REASON, or an indented test")
    return expected


def extract(release: str, tree: Path) -> None:
    archive = subprocess.run(
        ["git", "archive", release], cwd=ROOT, stdout=subprocess.PIPE, check=True
    )
    subprocess.run(["tar", "-xf", "-", "-C", tree], input=archive.stdout, check=True)
    shutil.copy(HERE / "checks.py", tree / "released_examples.py")
    shutil.copy(HERE / "plugin.py", tree / "expected_differences.py")
    shutil.copy(HERE / "page_runner.py", tree)
    for name in ("conftest.py", "tests/scale.py"):  # the fixtures patch private names
        shutil.copy(ROOT / name, tree / name)


def prepare(release: str, tree: Path, known: set) -> None:
    """Write the tests of `release` that are not `known` into `tree`, and add them to `known`."""
    found = {"expected": read_expected((HERE / "expected.txt").read_text("utf-8"), release)}
    found["classes"] = {
        module: dict.fromkeys(classes, ()) if release in MEMBERS_RENAMED_SINCE else classes
        for module, classes in examples.classes(tree)
    }
    for kind in (examples.pages, examples.scripts, examples.docstrings):
        items = () if release in ONLY_CLASSES else kind(tree)
        found[kind.__name__] = {name: code for name, code in items if str(code) not in known}
        known.update(map(str, found[kind.__name__].values()))
    (tree / "released.json").write_text(json.dumps(found))
    if release not in ONLY_CLASSES:
        new, public = write_tests(tree, known)
        print(
            f"{public} public tests, of which {public - new} run unchanged in a later tree",
            flush=True,
        )


def is_present(release: str) -> bool:
    command = ["git", "cat-file", "-e", f"{release}^{{commit}}"]
    return (
        bool(shutil.which("git"))
        and not subprocess.run(command, cwd=ROOT, capture_output=True).returncode
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--release", choices=RELEASES, help="run only this one")
    parser.add_argument("--all", action="store_true", help="also today's unchanged tests")
    options, arguments = parser.parse_known_args()
    gc.disable()  # it would take longer than the parsing
    known, statuses = set(), []
    for release in [options.release] if options.release else RELEASES:
        print(f"== release {release}", flush=True)
        if not is_present(release):
            print(
                "skipped: git does not have this commit; use a full clone, or git fetch --unshallow"
            )
            continue
        if not known and not options.all:
            known |= {identity(program) for _, program in Tree(ROOT).public_tests()}
            known |= {code for _, code in examples.scripts(ROOT)}
        with tempfile.TemporaryDirectory(prefix=f"concur-{release}-") as folder:
            extract(release, tree := Path(folder))
            prepare(release, tree, known)
            files = sorted(path.relative_to(tree) for path in tree.rglob("released_*.py"))
            command = [
                sys.executable, "-m", "pytest", "-q", "-rfEX", "--tb=short", "--disable-warnings",
                "-p", "expected_differences", "-o", "filterwarnings=", *arguments, *files,
            ]  # fmt: skip
            statuses.append(subprocess.run(command, cwd=tree).returncode)
    if statuses and set(statuses) - {pytest.ExitCode.NO_TESTS_COLLECTED} != {pytest.ExitCode.OK}:
        print(f"error: fix each break, or list it in {HERE.relative_to(ROOT)}/expected.txt")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
