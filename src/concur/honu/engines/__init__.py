"""Storage engines: ordered, transactional stores of byte strings that hold a database's data."""

import importlib

from concur._internal.extras import failed_extra
from concur.errors import BadInput
from concur.honu.engines.base import Engine, Snapshot

__all__ = ["BUILT_IN", "Engine", "Snapshot", "engine_class", "is_built_in"]

BUILT_IN = {
    "sqlite": ("concur.honu.engines.sqlite", "SQLite"),
    "lmdb": ("concur.honu.engines.lmdb", "LMDB"),
    "rocksdb": ("concur.honu.engines.rocksdb", "RocksDB"),
    "leveldb": ("concur.honu.engines.leveldb", "LevelDBEngine"),
}


def is_built_in(kind: type[Engine]) -> bool:
    """Return whether `kind` is one of `BUILT_IN`. A subclass of one is a user's engine."""
    return (kind.__module__, kind.__name__) in BUILT_IN.values()


def engine_class(engine: str | type[Engine]) -> type[Engine]:
    """Return the class of a built-in engine, given its name, or check the user's own class."""
    if isinstance(engine, type) and issubclass(engine, Engine):
        name = getattr(engine, "name", None)
        if not isinstance(name, str) or not name:
            raise BadInput(f"engine {engine.__name__}: expected a class attribute `name`")
        return engine
    if not isinstance(engine, str) or engine not in BUILT_IN:
        raise BadInput(f"engine: {engine!r}, expected {', '.join(BUILT_IN)} or an Engine subclass")
    module, name = BUILT_IN[engine]
    try:
        found: type[Engine] = getattr(importlib.import_module(module), name)
    except ImportError as error:
        if engine == "sqlite":
            raise BadInput("engine sqlite: this Python was built without sqlite3") from error
        raise BadInput(f"engine {engine}: {failed_extra(error, engine)}") from None
    return found
