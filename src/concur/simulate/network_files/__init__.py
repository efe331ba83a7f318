"""Read a network from a TOML file, a table of round trips, or a folder of `ping` output.

Each reader returns the fields of a `Network`. docs/networks.md describes the formats.
"""

import io
import re
from pathlib import Path
from typing import Any

from concur._internal.inputs import BYTES_MAX, parse_toml, read_bytes
from concur.simulate.network_files.ping import read_ping_folder
from concur.simulate.network_files.table import read_table
from concur.simulate.network_files.toml import read_fields
from concur.tables.text import open_text

FILE_BYTES_MAX = BYTES_MAX
"""Twice the size of a list of all pairs of 64 regions, with long names and a few extra columns."""

_TOML = re.compile(r"\s*(regions|rtt_ms)\s*=")


def read(path: Path, where: str) -> tuple[dict[str, Any], list[str]]:
    """Return the fields of the network in a file or folder, and notes. Raises BadInput."""
    if path.is_dir():
        return read_ping_folder(path, where)
    return parse(read_bytes(path, where, FILE_BYTES_MAX), where, path.suffix.lower() == ".toml")


def parse(data: bytes, where: str, toml: bool = False) -> tuple[dict[str, Any], list[str]]:
    """Like `read`, for the contents of a file. TOML is recognised even without `toml`."""
    with open_text(io.BytesIO(data), where) as text:
        if toml or any(map(_TOML.match, text.head)):
            source = "".join(text).replace("\r\n", "\n").replace("\r", "\n")
            return read_fields(parse_toml(source, where), where, text.note), text.notes
        return read_table(text), text.notes
