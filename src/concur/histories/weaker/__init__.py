"""Check a history against consistency models that are weaker than linearizability.

`check_consistency` checks one model, and `spectrum` checks them all. docs/guides/consistency.md
defines the models, with examples.
"""

from concur._internal.exports import export_lazily

export_lazily(__name__)
