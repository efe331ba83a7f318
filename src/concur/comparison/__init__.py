"""Compare protocols under the same network, load and faults. The entry point is `compare`."""

from concur._internal.exports import export_lazily

export_lazily(__name__)
