"""Take the README's picture from the top of the report that `make demo` writes. Needs Chromium.

make demo && .venv/bin/python docs/screenshot.py concur-report.html
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from PIL import Image

PICTURE = Path(__file__).resolve().parent / "images" / "report.png"
WIDTH, HEIGHT = 1366, 768


def main() -> None:
    report = Path(sys.argv[1]).resolve(strict=True)
    with tempfile.TemporaryDirectory() as folder:
        shot = Path(folder, "shot.png")
        subprocess.run(
            [
                "chromium", "--headless", "--no-sandbox", "--hide-scrollbars",
                "--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND",
                f"--user-data-dir={folder}", f"--window-size={WIDTH},{HEIGHT + 200}",
                f"--screenshot={shot}", report.as_uri(),
            ],
            check=True,
        )  # fmt: skip
        top = Image.open(shot).convert("RGB").crop((0, 0, WIDTH, HEIGHT))
        top.quantize(256, Image.Quantize.MAXCOVERAGE).save(PICTURE, optimize=True)


if __name__ == "__main__":
    main()
