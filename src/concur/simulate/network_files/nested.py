"""Flatten round trips in JSON to a table with one pair of regions in each row.

The key around the table is the heading of its numbers, unless its records have their own, such as
`rtt_ms`. Other strings of the envelope, and lines above the JSON, are a title, which may give a
unit. A Markdown code fence is skipped, and a key that occurs twice in one object is an error.
"""

import csv
import io
import json
import re
from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

from concur._internal.inputs import parse_json
from concur.simulate.network_files.checks import reject
from concur.simulate.network_files.layout import DELAY
from concur.tables.cells import heading, listed, shown
from concur.tables.text import is_decoration

JSON_START = re.compile(r'^[ \t]*+(?:\[\s*+)?\{\s*+["}]', re.M)

_EXPECTED = '{"FROM": {"TO": 31.5}}, or a list of objects with from, to and rtt_ms'
_NEUTRAL = re.compile(
    "data|matrix|body|payload|response|from|to|"
    "(?:result|value|table|region|site|source|item|record|row|pair|link|measurement|time)s?",
    re.IGNORECASE,
)
"""Words of a key that do not say what the numbers under it measure."""
_STATISTIC = re.compile("value|avg|average|mean|median|p_?50")
_UNIT = re.compile(f"(?:(?:{DELAY}|time)_)?units?")

Record = dict[str, Any]


class _Found(NamedTuple):
    records: list[Record]
    keys: tuple[str, ...] = ()  # that lead to the records, outermost first
    metadata: tuple[tuple[str, Any], ...] = ()


def pairs_csv(source: str, where: str, note: Callable[[str], None]) -> tuple[str, list[str]]:
    """Return the round trips in the JSON of a text as CSV, and the lines that describe them.

    Raises BadInput.
    """
    document, title = _parse(source, where, note)
    found = _find(document, where)
    words = re.findall(r"[^\W_]+", re.sub("(?<=[a-z])(?=[A-Z])", " ", " ".join(found.keys)))
    words = [word for word in words if not _NEUTRAL.fullmatch(word)]
    units = {str(value) for key, value in found.metadata if _UNIT.fullmatch(heading(key)[0])}
    if len(units) > 1:
        reject(where, f"the units {listed(sorted(units))}", "only one")
    unit = {"unit": units.pop()} if units else {}
    records = [unit | record for record in found.records]
    columns = list(dict.fromkeys(name for record in records for name in record))
    if not 3 <= len(columns) <= 100:
        reject(where, "JSON without round trips", _EXPECTED)
    header = [_heading(column, words) for column in columns]
    if words and header == columns:
        note(f"ignored the key {shown('.'.join(found.keys))}, except as a title")
        title.append(f"{' '.join(words)} values ({words[-1]})")
    title += [f"{key}: {v}" for key, v in found.metadata if isinstance(v, str) or v is True]
    text = io.StringIO()
    writer = csv.DictWriter(text, columns, quoting=csv.QUOTE_ALL)
    writer.writerow(dict(zip(columns, header, strict=True)))
    writer.writerows(records)
    return text.getvalue(), title


def _parse(source: str, where: str, note: Callable[[str], None]) -> tuple[Any, list[str]]:
    """Return the document, and the comments and other lines around it or its code fence."""
    start = match.start() if (match := JSON_START.search(source)) else 0
    inside, _, after = source[start:].partition("\n```")
    around = (source[:start] + after).splitlines()
    if ignored := [line for line in around if not is_decoration(line)]:
        note(f"ignored the text around the JSON, starting with {shown(ignored[0])}")

    def check_keys(pairs: list[tuple[str, Any]]) -> None:
        if len(dict(pairs)) < len(pairs):
            key = Counter(key for key, _ in pairs).most_common(1)[0][0]
            reject(where, f"the key {shown(key)} twice in one object", "each key once")

    document = parse_json(inside, where)
    json.loads(inside, object_pairs_hook=check_keys, parse_int=str)  # msgspec keeps the last
    return document, around


def _heading(column: str, words: list[str]) -> str:
    """Return a column's heading: "p50" under the key "rtt_us" is "rtt_p50_us"."""
    name, unit_ns = heading(column)
    if not words or not _STATISTIC.fullmatch(name):
        return column
    if column == "value":
        return "_".join(words)
    what, outer_ns = heading("_".join(words))
    inner = column if unit_ns or not outer_ns else f"{column}_{words[-1]}"
    return re.sub("_value(?=_|$)", "", f"{what}_{inner}")


def _find(value: Any, where: str) -> _Found:
    if isinstance(value, list) and all(isinstance(item, dict) for item in value):
        return _Found([record for item in value for record in _unnested(item)])
    if not isinstance(value, dict):
        return _Found([])
    if _is_matrix(value):
        return _Found(
            [
                {"from": a, "to": b, **(cell if isinstance(cell, dict) else {"value": cell})}
                for a, row in value.items()
                for b, cell in row.items()
            ]
        )
    # An envelope, such as {"metadata": {"unit": "milliseconds"}, "data": {...}}.
    tables = {key: _find(inner, where) for key, inner in value.items()}
    keys = [key for key, one in tables.items() if one.records and len(one.records[0]) >= 3]
    if len(keys) > 1:
        reject(where, f"tables under {listed(keys)}", "only one")
    if not keys:
        return _Found([], metadata=_metadata(value, tables))
    found = tables.pop(keys[0])
    return _Found(found.records, (*keys, *found.keys), _metadata(value, tables) + found.metadata)


def _metadata(envelope: Record, inner: dict[str, _Found]) -> tuple[tuple[str, Any], ...]:
    own = [(key, value) for key, value in envelope.items() if isinstance(value, str | int | float)]
    return (*own, *(pair for one in inner.values() for pair in one.metadata))


def _is_matrix(value: Record) -> bool:
    """Return whether `value` maps regions to objects whose keys are regions too."""
    if not all(isinstance(row, dict) for row in value.values()):
        return False
    return any(target in value for row in value.values() for target in row)


def _unnested(item: Record) -> list[Record]:
    """Return `item`, or, if it holds one list of objects, each of those with its other fields."""
    lists = [key for key, inner in item.items() if isinstance(inner, list)]
    if len(lists) != 1 or not all(isinstance(inner, dict) for inner in item[lists[0]]):
        return [item]
    outer = {key: inner for key, inner in item.items() if key != lists[0]}
    return [
        {"from" if key in inner else key: cell for key, cell in outer.items()} | inner
        for inner in item[lists[0]]
    ]
