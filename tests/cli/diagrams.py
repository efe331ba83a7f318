"""Draw a trace with `concur replay`, and read the diagram."""

import json
from collections import Counter
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from tests.cli.helpers import concur


def drawn(trace: Path, folder: Path, *options: str) -> str:
    file = folder / "run.svg"
    done = concur("replay", str(trace), "--diagram", str(file), *options)
    assert done.exit_code == 0, done.output
    assert f"wrote {file}" in done.stderr
    return file.read_text("utf-8")


def steps(trace: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in trace.read_bytes().splitlines()[1:-1]]


def titles(svg: str, kind: str) -> list[str]:
    """Return the tooltips of the arrows or marks of one kind."""
    found = []
    for group in ElementTree.fromstring(svg).iter("{http://www.w3.org/2000/svg}g"):
        shapes = {child.get("class") for child in group}
        if kind in (group.get("class") or "").split() and shapes & {"way", "mark", "cross"}:
            found += [group[0].text or ""] if group[0].tag.endswith("title") else []
    return found


def names(titles: list[str]) -> Counter[str]:
    return Counter(title.split()[0] for title in titles)
