"""The former path of `gallery/three_sites.py`, with its former entry point."""

import runpy
import sys
from pathlib import Path

gallery = runpy.run_path(str(Path(__file__).parent / "gallery" / "three_sites.py"))
open_site, work = gallery["open_site"], gallery["work"]


def main(folder: Path) -> None:
    if status := gallery["run"](folder, seed=0):
        sys.exit(status)


if __name__ == "__main__":
    sys.exit(gallery["main"]())
