"""Find the stored record that each written record continues, so that it keeps unknown fields."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence, Set
from typing import Any, NamedTuple
from uuid import UUID

from concur._codec.leaves import Unfit
from concur._codec.trees import COLLECTIONS, Fields, Row, known, records_in, was_read

KEYS = ("id", "uuid", "key", "sku")
"""The names of fields that identify a list item."""


class Traits(NamedTuple):
    """What identifies a list item, strongest first. Each is hashable, or None if there is none.

    `source` is the whole stored item, or the one that a written item was read from. `content` is
    what the program knows of it, and `key` one of its `KEYS`. A key that `is_guess` pairs nothing.
    """

    source: Any
    content: Any
    key: Any
    is_guess: bool = False


def pair(new: Sequence[Traits], old: Sequence[Traits]) -> dict[int, int]:
    """Map positions in `new` to those in `old`. Raises Unfit if that would take a guess."""
    pairs: dict[int, int] = {}
    left, keys = dict(enumerate(old)), Counter(item.key for item in old)
    for trait in ("source", "content", "key"):
        groups: dict[Any, tuple[list[int], list[int]]] = defaultdict(lambda: ([], []))
        for at, item in enumerate(new):
            if at not in pairs:
                groups[getattr(item, trait)][0].append(at)
        for at, item in left.items():
            groups[getattr(item, trait)][1].append(at)
        for value, (ours, theirs) in groups.items():
            if trait == "key":
                is_clear = len(ours) == keys[value] == 1 and not new[ours[0]].is_guess
            else:
                is_clear = len(ours) >= len(theirs) or len({old[at] for at in theirs}) == 1
            if value is not None and is_clear:
                pairs.update(zip(ours, theirs, strict=False))
                for at in theirs[: len(ours)]:
                    del left[at]
    unclaimed = {item.key for item in left.values()}
    for at, item in enumerate(new):
        if at not in pairs and (item.key in unclaimed or (item.is_guess and at in left)):
            raise Unfit(
                "cannot tell which stored item this continues, and those have fields that this "
                "program lacks; give the items a unique `id`, or remove and add in two writes"
            ).inside(f"[{at}]")
    return pairs


def locate(tree: Any, place: Any) -> None:
    """Give each record of a stored tree its `place`: that of the tree, and the path from there."""
    if type(tree) is Fields:
        tree.place = place
    if isinstance(tree, dict):
        for key, part in tree.items():
            locate(part, (place, key))
    elif isinstance(tree, COLLECTIONS):
        for at, part in enumerate(tree):
            keys = [part[name] for name in KEYS if type(part) is Fields and name in part]
            locate(part, (place, known(keys) if keys or isinstance(tree, Set) else at))


def _traits(item: Any) -> Traits:
    record = next(records_in(item))
    source = record.packed and (record.place, repr(record.packed))
    fields = item if isinstance(item, dict) else dict(enumerate(item))
    key, is_guess = next((fields[name] for name in KEYS if name in fields), None), False
    if key is None and type(first := next(iter(fields.values()), None)) in (str, UUID):
        key, is_guess = first, not was_read(first)
    return Traits(source, known(item), known(key), is_guess)


def counterparts(new: Any, old: Any) -> Iterator[tuple[Fields, Fields]]:
    """Yield the records of the tree `new` that continue one in `old`, each with that one."""
    places: Any = []
    if isinstance(new, dict) and type(new) is type(old):
        if type(new) is Fields and type(old) is Fields:
            if new.record.cls is not old.record.cls:
                return
            yield new, old
        places = [(key, part, old[key]) for key, part in new.items() if key in old]
    elif isinstance(new, Row) and isinstance(old, Row):
        places = zip(range(len(new)), new, old, strict=False)
    elif isinstance(new, COLLECTIONS) and isinstance(old, COLLECTIONS):
        if not any(x.unknown for x in records_in(old)) and not any(
            x.missing for x in records_in(new)
        ):
            return
        ours, theirs = ([x for x in side if [*records_in(x)]] for side in (new, old))
        pairs = pair([*map(_traits, ours)], [*map(_traits, theirs)])
        places = [(at, ours[at], theirs[was]) for at, was in pairs.items()]
    for key, part, stored in places:
        try:
            yield from counterparts(part, stored)
        except Unfit as error:
            raise error.inside(f".{key}" if type(new) is Fields else f"[{key!r:.40}]") from None
