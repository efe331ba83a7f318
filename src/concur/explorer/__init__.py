"""Watch a protocol in a browser, inject faults by hand, and rewind: `concur explore`."""

from concur.explorer.exploration import Exploration
from concur.explorer.lessons import lesson

__all__ = ["Exploration", "lesson"]
