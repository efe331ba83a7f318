"""The former path of `gallery/worker_pool.py`. Running or importing it does the same."""

import runpy
from pathlib import Path

moved = Path(__file__).parent / "gallery" / "worker_pool.py"
globals().update(runpy.run_path(str(moved), run_name=__name__))
