"""Open a directory as a `Store`."""

import os
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from concur.honu import identity, pages
from concur.honu.directory import Directory
from concur.honu.engines import Engine, engine_class
from concur.honu.folding import Folder
from concur.honu.log import Log
from concur.honu.store import Store
from concur.protocols.honu.records import Settings, configure


def open_store(
    path: Path,
    engine: str | type[Engine] | None,
    durable: bool,
    choose: Callable[[Settings, bool], Settings],
) -> Store:
    """Open or create the store in `path`, with the settings that `choose` returns."""
    with ExitStack() as opened:
        directory = Directory(path)
        opened.callback(directory.close)
        kind = engine_class(engine or directory.engine or "sqlite")
        if is_new := directory.engine is None:
            settings = choose(Settings(replica=identity.new_replica()), True)
            directory.start_creation(kind.name)
            Log.create(path / "log")
        rows = kind(directory.engine_path, True)
        opened.callback(rows.close)
        log = Log(path / "log", durable)
        opened.callback(log.close)
        if is_new:
            pages.create(rows, log.head)
        store = Store(path, log, pages.Pages(rows, path))
        opened.callback(store.close)
        if not is_new:
            settings = choose(store.settings, False)
        store.step(lambda table: configure(table, settings))
        if is_new:
            directory.finish_creation()
        store.engine, store.engine_name, store.place = rows, kind.name, identity.host.place(path)
        store.on_fork = lambda: os.close(directory.descriptor)
        store.folder = Folder(store.table, rows)
        store.folder.start()
        store.resources.push(opened.pop_all())
        return store
