"""The commands and files in the guides work, and support what the guides conclude."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.cli.helpers import concur_json
from tests.scale import LONG
from tests.tidy.repository import ROOT


def blocks(page, language):
    return re.findall(rf"```{language}\n(.*?)```", (ROOT / "docs" / page).read_text("utf-8"), re.S)


def shortened(block):
    """In the short suite, replay only the start of the trace, in one process."""
    if LONG or not block.startswith("concur compare"):
        return block
    return f"{block.rstrip()} --seconds 4 --jobs 1"


def test_the_guide_to_choosing_a_protocol_reaches_its_decision(tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    _, protocols, settings, region = (
        " ".join(
            subprocess.run(
                ["sh", "-ec", shortened(block)], cwd=tmp_path, env=os.environ | {"PATH": path},
                capture_output=True, text=True, check=True,
            ).stdout.split()
        )
        for block in blocks("choose.md", "sh")
    )  # fmt: skip
    assert "Leader in Frankfurt (best for these clients)" in protocols
    assert re.match(r"- Median latency: [^-]* too close to rank", protocols)
    assert re.match(r"- Lowest median latency: raft:reads=lease[^-]* lower than raft\.", settings)
    assert "Least CPU per command (modelled): raft:reads=lease, " in region
    assert "Every history is linearizable" in region
    assert "region Frankfurt down" in (tmp_path / "report.html").read_text("utf-8")


def test_the_documented_fault_schedule_runs(tmp_path):
    (schedule,) = blocks("faults.md", "json")
    (tmp_path / "faults.json").write_text(schedule)
    found = concur_json(
        "compare", "raft", "--network", "wan-3", "--replicas", "3", "--clients", "3",
        "--seconds", "10", "--faults", str(tmp_path / "faults.json"),
    )  # fmt: skip
    assert [fault["from_s"] for fault in found["fault_stories"]["0"]] == [1, 4, 6]
    assert found["rows"][0]["unavailable_s"] > 0.5
