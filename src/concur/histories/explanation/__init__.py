"""Explain a violation: `explain` reduces an invalid history to a few conflicting operations."""

from concur.histories.explanation.explanation import Explanation, Shown, explain

__all__ = ["Explanation", "Shown", "explain"]
