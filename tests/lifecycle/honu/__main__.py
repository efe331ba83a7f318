"""Honu's campaign: `python -m tests.lifecycle.honu --help`. See docs/lifecycle-campaign.md."""

import sys

from tests.lifecycle.campaign import main
from tests.lifecycle.honu.schedule import HONU

sys.exit(main(campaign=HONU))
