# For type checkers: earlier manuals used this path, which `_internal/moved.py` resolves.
from concur.core.status import *  # noqa: F403
