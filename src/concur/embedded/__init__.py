"""Consensus inside a Python program: `concur.embed`, `concur.connect` and their recipes."""

from concur._internal.exports import export_lazily

export_lazily(__name__)
