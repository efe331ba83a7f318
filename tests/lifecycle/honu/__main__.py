"""Honu's campaign: `python -m tests.lifecycle.honu --help`. The manual explains it."""

import sys

from tests.lifecycle.campaign import main
from tests.lifecycle.honu.schedule import HONU

sys.exit(main(campaign=HONU))
