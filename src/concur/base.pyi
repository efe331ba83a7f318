# For type checkers: earlier manuals used this path, which `_internal/moved.py` resolves.
from concur.core.base import *  # noqa: F403
