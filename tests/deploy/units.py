"""The shipped systemd units, and the command that starts a node."""

import re
import shlex
from pathlib import Path

UNITS = Path(__file__).parents[2] / "deploy" / "systemd"
UNIT = (UNITS / "concur.service").read_text()
PROGRAM, *ARGUMENTS = shlex.split(re.findall(r"ExecStart=(.*)", UNIT)[0])
