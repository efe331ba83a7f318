"""The lifecycle campaign: `python -m tests.lifecycle --help`. See docs/lifecycle-campaign.md."""

import sys

from tests.lifecycle.campaign import main

sys.exit(main())
