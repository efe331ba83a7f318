"""The former path of `gallery/three_sites.py`. Running or importing it does the same."""

import runpy
from pathlib import Path

moved = Path(__file__).parent / "gallery" / "three_sites.py"
globals().update(runpy.run_path(str(moved), run_name=__name__))
