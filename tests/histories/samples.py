"""Histories that other checkers publish. CONCUR_SAMPLES names their folder, if you have them."""

import os
from pathlib import Path

import pytest

SAMPLES = Path(os.environ.get("CONCUR_SAMPLES", "")).resolve()
needs_samples = pytest.mark.skipif(
    not os.environ.get("CONCUR_SAMPLES"), reason="needs published histories in CONCUR_SAMPLES"
)
