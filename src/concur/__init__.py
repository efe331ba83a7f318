"""Concur: consensus and replication protocols behind one API.

Importing this package is cheap. Each public name loads its module on first use.
"""

import sys

from concur import compiled
from concur._internal import exports, moved

compiled.prefer()
sys.meta_path.insert(0, moved.Importer())
exports.export_lazily(__name__)


def __getattr__(name: str) -> str:
    if name != "__version__":
        raise AttributeError(name)  # `LazyPackage` is asked next
    from importlib.metadata import version

    return version("concur-consensus")
