"""Flatten round trips in JSON to a table with one pair of regions in each row."""

import csv
import io
from typing import Any

from concur.simulate.network_files.checks import reject
from concur.tables.cells import listed

_EXPECTED = '{"FROM": {"TO": 31.5}}, or a list of objects with from, to and rtt_ms'

Record = dict[str, Any]


def pairs_csv(document: Any, where: str) -> str:
    """Return the round trips of a JSON document as CSV. Raises BadInput."""
    records = _records(document, where)
    columns = list(dict.fromkeys(name for record in records for name in record))
    if not 3 <= len(columns) <= 100:
        reject(where, "JSON without round trips", _EXPECTED)
    text = io.StringIO()
    writer = csv.DictWriter(text, columns, quoting=csv.QUOTE_ALL)
    writer.writeheader()
    writer.writerows(records)
    return text.getvalue()


def _records(value: Any, where: str) -> list[Record]:
    if isinstance(value, list):
        objects = all(isinstance(item, dict) for item in value)
        return [record for item in value for record in _unnested(item)] if objects else []
    if not isinstance(value, dict):
        return []
    if _is_matrix(value):
        return [
            {"from": source, "to": target, **(cell if isinstance(cell, dict) else {"value": cell})}
            for source, row in value.items()
            for target, cell in row.items()
        ]
    # An envelope, such as {"metadata": {"unit": "milliseconds"}, "data": {...}}.
    found = {key: records for key, inner in value.items() if (records := _records(inner, where))}
    found = {key: records for key, records in found.items() if len(records[0]) >= 3}
    if len(found) > 1:
        reject(where, f"tables under {listed(list(found))}", "only one")
    about = [value, *(inner for inner in value.values() if isinstance(inner, dict))]
    unit = {key: one[key] for one in about for key in ("unit", "units") if key in one}
    return [unit | record for records in found.values() for record in records]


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
