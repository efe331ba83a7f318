"""Read the code blocks of the manual, and run them."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.tidy.repository import ROOT


def blocks(page, language):
    return re.findall(rf"```{language}\n(.*?)```", (ROOT / "docs" / page).read_text("utf-8"), re.S)


def run_guide(steps, folder):
    """Run shell blocks in `folder`, and return the words that each printed."""
    (folder / "examples").symlink_to(ROOT / "examples")
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return [
        " ".join(
            subprocess.run(
                ["sh", "-ec", block], cwd=folder, env=os.environ | {"PATH": path},
                capture_output=True, text=True, check=True,
            ).stdout.split()
        )
        for block in steps
    ]  # fmt: skip
