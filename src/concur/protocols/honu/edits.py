"""Offers of CRDTs that travel as the edits in the source's log, in place of their values."""

from collections.abc import Iterable, Mapping, Sequence

from concur.parts.engine import RowsLost, Table
from concur.protocols.honu.deltas import EDITED, BadDelta, Edit, Edits, edits, patch
from concur.protocols.honu.feed import Feed, Update
from concur.protocols.honu.history import value_of
from concur.protocols.honu.messages import Offer
from concur.protocols.honu.versions import Revision, VersionId, covers, current, dots, unpack

FILLED_BYTES_MAX = 8 << 20
"""Bytes of values that the edits of one reply may yield, since one transaction stores them."""


def blank(revisions: Iterable[Revision | Edit]) -> tuple[Revision, ...]:
    """Return `revisions` without their values."""
    return tuple([Revision(each.version, b"") for each in revisions])


def by_key(updates: Sequence[Update]) -> dict[bytes, list[bytes]]:
    """Return the logged rows of each key that has edits among `updates`."""
    found: dict[bytes, list[bytes]] = {key: [] for key, row in updates if row and row[0] == EDITED}
    for key, row in updates if found else ():
        if row and key in found:
            found[key].append(row)
    return found


def leading_to(
    held: Sequence[Revision], rows: list[bytes], theirs: Mapping[str, int]
) -> tuple[Edit, ...]:
    """Return the edits in `rows` that yield `held`, or none if its values should travel whole."""
    found: dict[VersionId, Edit] = {}
    for row in rows:
        if row[0] != EDITED and not all(covers(theirs, dot) for dot in dots(unpack(row))):
            return ()
        for edit in edits(row) if row[0] == EDITED else ():
            found.setdefault(edit.version.id, edit)
    size = sum([len(row) for row in rows if row[0] == EDITED])
    is_smaller = size < sum([len(each.value) for each in held]) <= FILLED_BYTES_MAX
    is_complete = all(each.version.id in found for each in held)
    return tuple(found.values()) if is_smaller and is_complete else ()


def fill(
    records: Feed, offers: tuple[Offer, ...], edited: Edits
) -> tuple[tuple[Offer, ...], list[bytes]]:
    """Return the `offers` whose values could be rebuilt, and the keys to fetch whole instead."""
    filled = dict(offers)
    failed = []
    known = dict(records.known())
    room = FILLED_BYTES_MAX
    for key, path in dict(edited).items():
        if key not in filled:
            continue
        try:
            held = {each.version.dot: each for each in current(records.table, key)}
            whole = []
            for each in filled[key]:
                version = each.version
                own = held.get(version.dot)
                if own and own.version == version:
                    each = own
                # Merging needs no value of a version that this store has seen replaced.
                elif not version.tombstone and (own or not covers(known, version.dot)):
                    if room <= 0:
                        raise BadDelta("the edits of the reply yield too much")
                    each = Revision(version, _rebuild(records.table, key, version.id, path))
                    room -= len(each.value)
                whole.append(each)
            filled[key] = tuple(whole)
        except (BadDelta, RowsLost):
            del filled[key]
            failed.append(key)
    return tuple(filled.items()), failed


def _rebuild(table: Table, key: bytes, version: VersionId, path: Sequence[Edit]) -> bytes:
    """Return the value of `version`, from the nearest base that `table` holds."""
    unused = {edit.version.id: edit for edit in path}
    deltas = []
    while edit := unused.pop(version, None):
        deltas.append(edit.delta)
        version = edit.base
        if (base := value_of(table, key, version)) is not None:
            return patch(base, *reversed(deltas))
    raise BadDelta("the base of the edits is not held")
