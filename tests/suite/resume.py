"""A pytest plugin: `--resume=FOLDER` leaves out the tests that have passed on the same code.

Passes are appended to a journal. Its name is a digest of every file that git does not ignore, the
Python, the installed packages and Concur's settings. Failures and skips are not recorded.
"""

import hashlib
import json
import os
import subprocess
import sys
from contextlib import suppress
from importlib import metadata
from pathlib import Path

import pytest

from tests.suite.selection import id_of, keep

UNSAVED_S_MAX = 2.0
"""Each write checks every file, so passes are saved once they add up to this much work."""


def pytest_addoption(parser):
    parser.addoption(
        "--resume", metavar="FOLDER", help="record passes there, and do not repeat them"
    )


def pytest_configure(config):
    if config.option.resume and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Journal(config), "journal")


@pytest.hookimpl(trylast=True)  # count only the tests that would otherwise run
def pytest_collection_modifyitems(config, items):
    if journal := config.pluginmanager.get_plugin("journal"):
        journal.reused = keep(config, items, lambda item: id_of(item) not in journal.passed)
    elif config.option.resume:
        passed = config.workerinput["passed"]
        config.workeroutput["reused"] = keep(config, items, lambda item: id_of(item) not in passed)


class Journal:
    """The passes on this code. With xdist, only the controller reads and writes them."""

    def __init__(self, config):
        self.root = config.rootpath
        self.files = change_times(self.root)
        self.path = Path(config.option.resume, f"{digest(config, self.files)}.jsonl")
        self.path.parent.mkdir(parents=True, exist_ok=True)
        self.path.touch()
        self.passed = set()
        for line in self.path.read_text().splitlines():
            with suppress(ValueError):  # a kill cut it short
                self.passed.update(json.loads(line))
        self.reused = 0
        self.changed = ""
        self.reports = {}
        self.unsaved, self.unsaved_s = [], 0.0

    def pytest_report_header(self):
        return f"resuming: {len(self.passed)} passes on this code are in {self.path}"

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["passed"] = self.passed

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        self.reused = getattr(node, "workeroutput", {}).get("reused", self.reused)

    def pytest_runtest_logreport(self, report):
        self.reports.setdefault(report.nodeid, []).append(report)
        if report.when != "teardown":
            return
        reports = self.reports.pop(report.nodeid)
        if all(each.passed for each in reports) and any(each.when == "call" for each in reports):
            self.unsaved.append(id_of(report))
            self.unsaved_s += sum(each.duration for each in reports)
            if self.unsaved_s >= UNSAVED_S_MAX:
                self.save()

    def save(self):
        """Append the new passes, unless a file has changed: tests may then have run other code."""
        if differences := self.files.items() ^ change_times(self.root).items():
            self.changed = self.changed or min(differences)[0]
        if self.unsaved and not self.changed:
            with self.path.open("ab", buffering=0) as file:  # one write, as shards may share it
                file.write(f"\n{json.dumps(self.unsaved)}".encode())
        self.unsaved, self.unsaved_s = [], 0.0

    def pytest_sessionfinish(self, session):
        self.save()
        if self.reused and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        if self.reused:
            terminalreporter.write_line(
                f"{self.reused} passed earlier on this code; to repeat them, delete {self.path}"
            )
        if self.changed:
            terminalreporter.write_line(
                f"{self.changed} changed during the run, so later passes were not recorded"
            )


def change_times(root):
    """Return when each file that git does not ignore last changed."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listing = subprocess.run(command, cwd=root, capture_output=True, text=True).stdout
    if not listing:
        raise pytest.UsageError(f"--resume needs a git checkout, and git lists no files in {root}")
    paths = {name: os.path.join(root, name) for name in listing.split("\0")}
    return {name: os.stat(path).st_ctime_ns for name, path in paths.items() if os.path.isfile(path)}


def digest(config, files):
    """Return a digest of the `files`, and of what else decides which code a test runs."""
    root = config.rootpath
    inputs = (
        sorted((name, hashlib.sha256((root / name).read_bytes()).digest()) for name in files),
        sorted(path.name for path in root.glob("src/concur/compiled/*.so")),
        sys.version,
        sorted({f"{each.name} {each.version}" for each in metadata.distributions()}),
        sorted(
            item for item in os.environ.items() if item[0].startswith(("CONCUR_", "PYTHONPATH"))
        ),
        config.getoption("--concur-seed", None),
    )
    return hashlib.sha256(repr(inputs).encode()).hexdigest()[:20]
