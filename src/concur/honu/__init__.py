"""Honu: an embedded, versioned, replicated key-value store. docs/guides/honu.md is the guide.

`open` returns a `Database`, and `open_async` its counterpart for asyncio.
"""

from concur._internal.exports import export_lazily

export_lazily(__name__)
