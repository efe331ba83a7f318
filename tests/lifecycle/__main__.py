"""The lifecycle campaign: `python -m tests.lifecycle --help`. The manual explains it."""

import sys

from tests.lifecycle.campaign import main

sys.exit(main())
