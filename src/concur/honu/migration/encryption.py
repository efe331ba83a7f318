"""Turn an unencrypted store of the current format into a sealed one."""

from contextlib import ExitStack, closing
from pathlib import Path

from concur._internal.loggers import get_logger
from concur.honu import rebuild
from concur.honu.directory import ENGINE, LOG, Directory
from concur.honu.engines import Engine
from concur.honu.engines.built_in import reading
from concur.honu.log import Log
from concur.honu.pages import Pages
from concur.honu.policies import Choose
from concur.honu.sealing import Sealing
from concur.honu.tail import Tail, View
from concur.protocols.honu.records import Records


def encrypt(directory: Directory, kind: type[Engine], choose: Choose, sealing: Sealing) -> None:
    """Rebuild the locked `directory` with `sealing`, unless it is damaged or `choose` raises."""
    path = directory.path

    def build(target: Path) -> None:
        with reading(kind, path / ENGINE, False) as engine:
            pages = Pages(engine, path)
            # The log stays locked until it is deleted, since the last owner's guests may remain.
            log = locked.enter_context(closing(Log(path / LOG, False, True, pages.root.cursor)))
            tail = Tail(log, pages)
            tail.replay()
            choose(Records(View(tail)).settings, False)
            rows = rebuild.rows_of(View(tail))
            staging = rebuild.staging_engine(kind)
            rebuild.write_store(target, staging, sealing.staged, tail.head, rows)
        (target / rebuild.REPLACES_LOG).touch(0o600)

    with ExitStack() as locked:
        rebuild.commit(directory, kind, sealing, build)
        rebuild.install(directory, kind, sealing)
    for folder in sorted([*path.glob("damaged-*"), *path.glob("replaced-*")]):
        get_logger("concur.honu").warning("%s: is not encrypted; delete it when you can", folder)
