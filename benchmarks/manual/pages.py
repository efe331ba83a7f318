"""Replace the measured blocks of the pages.

A block is the text between `<!-- bench:NAME -->` and `<!-- end -->`. It may be part of a line.
"""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PATHS = [ROOT / "docs/benchmarks.md", ROOT / "README.md"]
BLOCK = re.compile(r"<!-- bench:(?P<name>[\w-]+) -->(?:(?!<!--).)*<!-- end -->", re.S)

Blocks = dict[str, str]
"""The new text of some blocks, by name."""


def write(blocks: Blocks, paths: list[Path]) -> None:
    """Put `blocks` into the pages. If one has no place, raise `LookupError` and write nothing."""
    texts = {path: path.read_text("utf-8") for path in paths}
    places = {found["name"] for text in texts.values() for found in BLOCK.finditer(text)}
    for name in blocks:
        if name not in places:
            raise LookupError(f"no page has <!-- bench:{name} --> and <!-- end -->; add them")

    def replace(found: re.Match[str]) -> str:
        name = found["name"]
        if name not in blocks:
            return found[0]
        return f"<!-- bench:{name} -->{blocks[name]}<!-- end -->"

    for path, text in texts.items():
        path.write_text(BLOCK.sub(replace, text), "utf-8")
