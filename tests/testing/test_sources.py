"""The check for hidden inputs reads all of a protocol's own modules, and no others."""

import sys
from pathlib import Path

import pytest

import concur
from concur.protocols import raft
from concur.testing import CheckFailed, check_protocol
from concur.testing.checks.sources import sources_of

CHECK = "imports_bring_in_no_hidden_inputs"
PROTOCOL = "\nimport concur\n\nclass Mine(concur.Raft):\n    name = 'mine'\n"
CLOCK = "import time\n\ndef now():\n    return time.time()\n"


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Write some modules, and check the protocol of the package `mine` that has these imports."""
    monkeypatch.syspath_prepend(tmp_path)

    def run(imports: str, files: dict[str, str]):
        files = {"mine/__init__.py": "", "mine/protocol.py": imports + PROTOCOL} | files
        for name, source in files.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(source)
        return check_protocol(__import__("mine.protocol").protocol.Mine, only=[CHECK])

    yield run
    for name in [name for name in sys.modules if name.startswith("mine")]:
        del sys.modules[name]


@pytest.mark.parametrize(
    "imports",
    [
        "import mine.clock",
        "from mine import clock",
        "from mine.clock import now",
        "from mine.clock import *",
        "from . import clock",
        "from .clock import now",
        "def late():\n    from .clock import now",
        "def late():\n    from mine import clock",
    ],
)
def test_a_clock_in_a_module_of_plain_functions_is_found(check, imports):
    with pytest.raises(CheckFailed, match=r"mine.clock \(imported by mine.protocol\), line 1"):
        check(imports, {"mine/clock.py": CLOCK})


def test_imports_are_followed_through_cycles_and_out_of_the_package(check):
    files = {"mine/steps.py": "import mine.protocol, mine_clock", "mine_clock.py": CLOCK}
    with pytest.raises(CheckFailed, match=r"mine_clock \(imported by mine.steps\).*imports time"):
        check("from . import steps", files)


def test_a_module_beside_a_protocol_file_is_read(check, tmp_path):
    (tmp_path / "mine_clock.py").write_text(CLOCK)
    (tmp_path / "single.py").write_text(f"from mine_clock import now{PROTOCOL}")
    with pytest.raises(CheckFailed, match=r"mine_clock .*imports time"):
        check_protocol(f"{tmp_path / 'single.py'}:Mine", only=[CHECK])


def test_libraries_and_unused_modules_are_not_read(check):
    imports = "import heapq, msgspec, pytest\nfrom . import steps\n"
    imports += "def optional():\n    import missing.module"
    files = {"mine/steps.py": "LIMIT = 1", "mine/clock.py": CLOCK}
    assert check(imports, files).passed == (CHECK,)


def test_every_module_of_raft_is_read():
    files = Path(raft.__file__).parent.glob("[!_]*.py")
    read = {source.module for source in sources_of(concur.Raft())}
    assert read >= {f"{raft.__name__}.{file.stem}" for file in files}
