"""Refuse a copied directory whose files or pages come from different moments.

The audit reads the whole store once, before the engine may write to it. The engine checks its own
structure. Then the parts that every transaction keeps in step are compared: the feed, the current
versions, the hash trees, the cursors and the seals (`seals.py`).
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, cast

import msgspec

from concur.errors import BadInput
from concur.honu.directory import UNCHECKED, torn
from concur.honu.engines import BUILT_IN, Engine
from concur.honu.engines.base import is_damage
from concur.honu.errors import StorageError
from concur.honu.seals import SEAL, STATE, UNSEALED_BYTES_MAX, checksum
from concur.parts.engine import MemoryTable, Table, walk
from concur.protocols.honu.records import FORMAT, Change, Records, Revision, Version
from concur.protocols.honu.summaries import POSITION_DIGITS, Tree
from concur.protocols.honu.versions import Vector, dots, show, unpack

_MAIN_FILES = {"sqlite": "data.sqlite", "lmdb": "data.mdb", "rocksdb": "CURRENT"}

_change = msgspec.msgpack.Decoder(Change).decode
_revision = msgspec.msgpack.Decoder(Revision).decode
_dots = msgspec.msgpack.Decoder(Vector).decode


def audit(kind: type[Engine], directory: Path) -> None:
    """Raise StorageError unless the files in `directory` hold one state. Change none of them.

    A user's engine is not audited. Missing data and unknown formats are left for `open` to report.
    """
    if (kind.__module__, kind.__name__) != BUILT_IN.get(kind.name):
        return
    main = directory / _MAIN_FILES[kind.name]
    if (directory / UNCHECKED).exists() or not main.exists() or not main.stat().st_size:
        return
    try:
        with cast(Any, kind).inspect(directory) as table:
            if table.get(b"mformat") in (b"1", b"%d" % FORMAT):
                for problem in _problems(Records(table)):
                    raise torn(directory, problem)
    except StorageError as error:
        if error.__cause__ is None or not is_damage(error.__cause__):
            raise
        raise torn(directory, str(error.__cause__)) from error
    except (BadInput, IndexError, TypeError, ValueError) as error:
        raise torn(directory, "a row cannot be decoded") from error


def _problems(records: Records) -> Iterator[str]:
    table, head, cursors = records.table, records.head, records.cursors
    writer, before = records.settings.writer, max(0, head - records.settings.feed_max)

    entries = sorted((_change(row) for _, row in walk(table, b"f")), key=lambda each: each.position)
    if [each.position for each in entries] != list(range(before + 1, head + 1)):
        yield "the change feed has gaps"
    latest = {each.key: each for each in entries}
    state_head = int.from_bytes((table.get(SEAL + STATE) or b"")[4:])
    if max(cursors.published, cursors.began, state_head) > head:
        yield "the replication state is ahead of the data"

    pending = {key for key, change in latest.items() if change.position > cursors.summarised}
    summaries = {prefix: 0 for prefix, building in cursors.trees if building is None}
    for address, row in walk(table, b""):
        is_sealed = address == STATE or len(address) + len(row) > UNSEALED_BYTES_MAX
        if is_sealed and (seal := table.get(SEAL + address)) and seal[:4] != checksum(row):
            yield "a row does not match its checksum"
        if address.startswith(b"h"):
            past = _revision(row).version
            if past.seq > head and past.writer == writer:
                yield "the history is ahead of the change feed"
        elif address.startswith(b"d"):
            key, held = address[1:], unpack(row)
            own = max([r.version.seq for r in held if r.version.writer == writer], default=0)
            if change := latest.pop(key, None):
                fits = own <= head and _write(change.version) in [_write(r.version) for r in held]
            else:
                fits = own <= before and before > 0
            if not fits:
                yield f"key {show(key)} does not match the change feed"
            for prefix in summaries:
                if key.startswith(prefix) and key not in pending:
                    summaries[prefix] ^= hash((key, dots(held)))
    for key, change in latest.items():
        if not change.version.tombstone:
            yield f"key {show(key)} is missing"

    for prefix, summary in summaries.items():
        indexed, has_its_nodes = _read_tree(table, prefix, pending)
        # A tree that has missed entries of the feed is about to be built again.
        if not has_its_nodes or (indexed != summary and cursors.summarised >= before):
            yield "the hash tree does not match the data"


def _write(version: Version) -> tuple[int, int, bool]:
    """Return what identifies `version` among those of its key, even if its writer has forked."""
    return version.seq, version.time_ns, version.tombstone


class _Nodes(MemoryTable):
    """Keeps the nodes of a tree, and not its index, which grows with the store."""

    def put(self, key: bytes, value: bytes) -> None:
        if key.startswith(b"s"):
            super().put(key, value)


def _read_tree(table: Table, prefix: bytes, pending: set[bytes]) -> tuple[int, bool]:
    """Return a hash of a tree's keys that are not `pending`, and whether its nodes fit its keys."""
    rebuilt, summary = Tree(_Nodes(), prefix), 0

    def keys() -> Iterator[tuple[bytes, Vector]]:
        nonlocal summary
        for address, row in walk(table, rebuilt.index, page=256):
            key = address[len(rebuilt.index) + POSITION_DIGITS :]
            held = _dots(row)
            if key not in pending:  # without the dot that `stamped` adds, which release 0.2 lacks
                summary ^= hash((key, tuple([dot for dot in held if dot[0]])))
            yield key, held

    rebuilt.update(keys())
    return summary, list(walk(rebuilt.table, b"s")) == list(walk(table, rebuilt.nodes))
