"""Choose between the short suite and the long one (`make test-long`).

The short suite is `make test` and `make test-slow` together.
A test or parameter marked `long` is a larger variant of one in the short suite.
"""

import os

LONG = os.environ.get("CONCUR_TEST_LONG") == "1"


def scaled(short, long):
    """Return the number of seeds, examples, rounds or the like for the suite that is running."""
    return long if LONG else short
