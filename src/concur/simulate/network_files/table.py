"""Read round trips from a table: a matrix, or one pair of regions in each row."""

import re
from collections.abc import Iterable, Sequence
from statistics import fmean
from typing import Any

from concur.errors import BadInput
from concur.simulate.network_files.checks import SITES_MAX, region_names, reject, reject_whole
from concur.simulate.network_files.round_trips import RoundTrips, find_region, tidy
from concur.simulate.network_files.selection import Selection, containing
from concur.tables.cells import (
    EXACT,
    NS_PER_UNIT,
    Numbers,
    fold,
    heading,
    is_missing,
    is_number,
    listed,
    shown,
)
from concur.tables.table import Table, note_ignored
from concur.tables.text import Malformed, Text, is_decoration

_MS = 10**6
_EXPECTED = "a header 'from,REGION,REGION,...' or 'from,to,rtt_ms'"
_PLACE = "(?:region|site|host|node|dc|datacenter|zone|city|location|name)"
_FROM = "(?:from|source|src|origin|sender|sending)"
_TO = "(?:to|target|dst|dest|destination|receiver|receiving)"
_PAIR_COLUMNS = (
    re.compile(rf"(?:{_PLACE}_)?{_FROM}(?:_{_PLACE})?|{_PLACE}_?[a1]"),
    re.compile(rf"(?:{_PLACE}_)?{_TO}(?:_{_PLACE})?|{_PLACE}_?[b2]"),
)
_DELAY = "(?:rtt|round_?trip(?:_time)?|latency|ping|delay|one_?way(?:_latency|_delay)?)"
_DELAY_COLUMNS = (  # by preference
    re.compile("rtt|round_?trip(?:_time)?"),
    re.compile(rf"(?:{_DELAY}_?)?(?:avg|average|mean)(?:_?{_DELAY})?"),
    re.compile(_DELAY),
    re.compile(rf"(?:{_DELAY}_?)?(?:median|p_?50)(?:_?{_DELAY})?"),
)
_UNIT_COLUMN = re.compile("units?")
_TIME_COLUMN = re.compile("time_?stamp|date(?:_?time)?|ts|day")
_NO_REGION = re.compile(
    r"unnamed_\d+|id|index|no|row|count|samples|total|sum|avg|average|mean|median|min|max|notes?"
)
"""Headings of rows and columns that hold numbers but are not regions."""

_UNIT_IN_TITLE = re.compile(r"(?:\bin |[(\[])(\w+)(?![\w-])")
_UNIT_AFTER_REGION = re.compile(r"(.+?) *[(\[]([mµμn]s|us|s)[)\]]")

_UNLABELLED, _UNNAMED_PAIRS, _MATRIX, _OTHER_PAIRS, _PAIRS = 100, 200, 300, 1900, 2000
"""Scores of a candidate header row. A row that could only start a malformed matrix scores less."""

Row = tuple[str, list[str]]
"""A row's location, for error messages, and its cells."""


def read_table(text: Text, selection: Selection) -> dict[str, Any]:
    """Return `regions` and `one_way_ns` of the table in a text. Raises BadInput or Malformed."""
    table = Table(text, _score, comments=True)
    if not table.header:
        if any(not is_decoration(line) for line in text):
            raise Malformed(f"no regions, expected {_EXPECTED}")
        reject(text.where, "empty", _EXPECTED)
    return _Reader(table, selection).read().fields(text.where, text.note)


def _score(header: list[str], below: Sequence[list[str]]) -> int:
    if len(header) < 2:
        return 0
    matches = _label_column(header, below)[1]
    if matches < 2 and not _is_pair(header) and below and header[1:] and not is_number(header[1]):
        matches = max(matches, len(_renamed(header[1:], [row[0] for row in below[:3]])))
    if matches >= 2 and not all(map(is_number, header)) and not _is_pair(header):
        return _MATRIX + matches
    headings = [heading(cell)[0] for cell in header if cell]
    if len(headings) > 2 and all(any(map(names.fullmatch, headings)) for names in _PAIR_COLUMNS):
        return _PAIRS
    if len(header) == 3 and all(header) and _is_pair(below[0] if below else header):
        return _UNNAMED_PAIRS if all(map(_is_pair, below)) else 1
    if len(header) > 3 and _end_columns(header, below):
        return _OTHER_PAIRS
    if _is_unlabelled(header, below) or _is_bare(header, below):
        return _UNLABELLED
    return 1 + matches


def _label_column(header: list[str], rows: Sequence[list[str]]) -> tuple[int, int]:
    """Return the index of the column whose cells match the most headings, and that count."""
    names = {fold(_without_unit(cell)[0]) for cell in header if cell}
    counts = {}
    for at in (0, 1, len(header) - 1):  # first, after an index, or last
        found = names & {fold(row[at]) for row in rows if at < len(row)}
        counts[at] = sum(at == 0 or not is_number(name) for name in found - {"_"})
    return max(counts.items(), key=lambda item: item[1])


def _renamed(columns: list[str], labels: list[str]) -> dict[str, str]:
    """Return the column of each row if one name contains the other, as in "Ohio us-east-2"."""
    found = {}
    for label in labels:
        shorter = [c for c in columns if c and fold(c) in fold(label) and containing(c, [label])]
        alike = shorter or containing(label, columns)
        if len(alike) == 1 and not is_number(label) and not is_number(alike[0]):
            found[label] = alike[0]
    return found


def _end_columns(header: list[str], rows: Sequence[list[str]]) -> list[int]:
    """Return the only two columns of names that share a name, whatever their headings; or []."""
    if any(map(is_number, header)) or any(len(row) != len(header) for row in rows):
        return []
    names = {
        at: {row[at] for row in rows}
        for at in range(len(header))
        if not any(is_number(row[at]) or is_missing(row[at]) for row in rows)
    }
    shared = [a for a in names if any(a != b and names[a] & names[b] for b in names)]
    named = len(shared) == 2 and not any(header[at] in names[at] for at in shared)
    return shared if named and any(row[shared[0]] != row[shared[1]] for row in rows) else []


def _is_bare(first: list[str], rows: Sequence[list[str]]) -> bool:
    """Return whether the rows start a square without any names, which has zeros on its diagonal."""
    return (
        2 <= len(rows) < len(first)
        and all(map(is_number, first))
        and all(
            len(row) == len(first) and re.fullmatch(r"0[.,]?0*", row[at])
            for at, row in enumerate((first, *rows))
        )
    )


def _is_pair(cells: list[str]) -> bool:
    named = not any(is_number(cell) or is_missing(cell) for cell in cells[:2])
    return len(cells) == 3 and named and (is_number(cells[2]) or is_missing(cells[2]))


def _is_unlabelled(header: list[str], rows: Sequence[list[str]]) -> bool:
    """Return whether the rows are a square of numbers, without a column of names."""
    return (
        len(rows) == len(header)
        and not any(is_number(cell) or not cell for cell in header)
        and all(len(row) == len(header) for row in rows)
        and all(is_number(cell) or is_missing(cell) for row in rows for cell in row)
    )


def _without_unit(name: str) -> tuple[str, int | None]:
    match = _UNIT_AFTER_REGION.fullmatch(name) if len(name) < 100 else None
    return (match[1], NS_PER_UNIT[fold(match[2])]) if match else (name, None)


class _Reader:
    def __init__(self, table: Table, selection: Selection) -> None:
        self.table = table
        self.selection = selection
        self.text = text = table.text
        self.header = list(table.header)
        self.header_at = text.at(text.line)
        self.rows: list[Row] = [(text.at(text.line), row) for row in table.rows()]
        self.units: dict[int, int] = {}  # by column, from a row of units below the header
        self.unit_ns = _MS
        self.one_way = False
        first = self.rows[0][1] if self.rows else []
        if first and all(
            is_missing(cell)
            or (cell not in self.header and fold(cell.strip("()[]")) in NS_PER_UNIT)
            for cell in first
        ):
            self.units = {at: ns for at, cell in enumerate(first) if (ns := heading(cell)[1])}
            del self.rows[0]
        footer = []
        while self.rows and self._is_prose(self.rows[-1][1]):
            footer.append(self.rows.pop()[1][0])
            text.note(f"ignored {shown(footer[-1])} below the table")
        for line in (*table.title, *footer):
            one_way = re.search("one_?way", fold(line)) and not selection.one_way
            if one_way and not re.search("rtt|round_?trip", fold(line)):
                text.note("the title mentions one-way delays; if so, pass --one-way")
            units = {NS_PER_UNIT.get(fold(word)) for word in re.findall(r"\w+", line)}
            if re.search(_DELAY + "|values|numbers", fold(line)) and _MS not in units:
                for word in _UNIT_IN_TITLE.findall(line):
                    if word != "US":
                        self.unit_ns = NS_PER_UNIT.get(fold(word), self.unit_ns)

    def _is_prose(self, cells: list[str]) -> bool:
        alone = not any(cells[1:]) and " " in cells[0]
        return alone and find_region(cells[0], self.header) is None

    def read(self) -> RoundTrips:
        cells = [row for _, row in self.rows]
        rating = _score(self.header, cells)
        pairs = rating in (_UNNAMED_PAIRS, _OTHER_PAIRS, _PAIRS)
        return self._pairs() if pairs else self._matrix(cells)

    def _prepare(self, title: str, cells: Iterable[str]) -> None:
        """Take the unit from the heading of the delays, and the decimal mark from their cells."""
        name, unit_ns = heading(title)
        # A corner cell such as "US" or "from us" does not mean microseconds.
        meant = re.search(_DELAY + "|time|value|avg|mean|med|p50|aver", name) or title[-1:] in ")]"
        if unit_ns and (meant or (not name and title != "US")):
            self.unit_ns = unit_ns
        if self.unit_ns != _MS:
            self.text.note(f"read numbers without a unit as multiples of {self.unit_ns / _MS:g} ms")
        self.one_way = bool(re.search("one_?way", name))
        if self.one_way:
            self.text.note(f"read {shown(title)} as one-way delays, half of a round trip")
        elif self.selection.one_way and re.search("rtt|round_?trip", name):
            self.text.note(f"read {shown(title)} as one-way delays, despite that heading")
        self.one_way |= self.selection.one_way
        self.numbers = Numbers(cells, self.table.separator, self.text.note)

    def _rtt_ms(self, where: str, cell: str, column: int) -> float | None:
        if is_missing(cell):
            return None
        try:
            number, unit = self.numbers.read(cell) or (None, "")
        except Malformed as error:
            raise BadInput(f"{where}: {error}") from None
        if number is None or (unit and unit not in NS_PER_UNIT):
            reject(where, shown(cell), "a number, such as 31 or 31 ms")
        unit_ns = NS_PER_UNIT[unit] if unit else self.units.get(column, self.unit_ns)
        return float(EXACT.multiply(number, EXACT.divide(unit_ns * (1 + self.one_way), _MS)))

    # One pair in each row

    def _pairs(self) -> RoundTrips:
        columns = self._pair_columns()
        width = len(self.header)
        for where, row in self.rows:
            if len(row) <= max(columns) or any(row[width:]):
                reject(where, f"{len(row)} cells", f"{width} as in the header")
        if not self.rows:
            reject(self.header_at, "no rows", "one pair of regions in each row")
        source, target, delay = columns
        trips = self._select_pairs(source, target)
        unit = self._column(_UNIT_COLUMN)
        for _, row in self.rows:
            if unit is not None and unit < len(row) and not is_missing(row[delay]):
                row[delay] = f"{row[delay]} {row[unit]}".strip()
        used = (*columns, unit)
        others = [name for at, name in enumerate(self.header) if name and at not in used]
        note_ignored(self.text, others)
        self._prepare(self.header[delay], (row[delay] for _, row in self.rows))
        timed = any(_TIME_COLUMN.fullmatch(heading(name)[0]) for name in others)
        samples: dict[tuple[str, str], list[float]] = {}
        for where, row in self.rows:
            ends = trips.region(where, row[source]), trips.region(where, row[target])
            if not self.text.unit:
                where = f"{where}, {shown(ends[0])} to {shown(ends[1])}"
            rtt_ms = self._rtt_ms(where, row[delay], delay)
            if timed and rtt_ms is not None and rtt_ms > 0:
                samples.setdefault(ends, []).append(rtt_ms)
            else:
                trips.add(where, *ends, rtt_ms)
        for ends, values in samples.items():
            trips.add(self.text.where, *ends, fmean(values))
            if len(values) > 1:
                self.text.note("used the mean where a pair was measured at several times")
        return trips

    def _select_pairs(self, source: int, target: int) -> RoundTrips:
        """Drop the rows of regions that are not selected, before their numbers are read."""
        names: dict[str, str] = {}
        for name in dict.fromkeys(row[at] for _, row in self.rows for at in (source, target)):
            names.setdefault(fold(name), tidy(name))
        chosen = self.selection.of(self.text.where, list(names.values()))
        if len(chosen) == len(names):
            return RoundTrips()
        kept = set(map(fold, chosen))
        self.rows = [r for r in self.rows if {fold(r[1][source]), fold(r[1][target])} <= kept]
        return RoundTrips(chosen)

    def _pair_columns(self) -> tuple[int, int, int]:
        ends = [self._column(names) for names in _PAIR_COLUMNS]
        if None in ends and (found := _end_columns(self.header, [row for _, row in self.rows])):
            found = found[::-1] if ends[0] == found[1] or ends[1] == found[0] else found
            if len(self.header) > 3 or ends != [None, None]:
                ends = [*found]
                self.text.note(f"read {listed([self.header[at] for at in found])} as from and to")
        if ends[0] is None or ends[1] is None:
            if _is_pair(self.header) and self.header[2]:
                self.rows.insert(0, (self.header_at, self.header))
                self.header = ["", "", ""]
            self.text.note("read the three columns as from, to and round trip")
            return 0, 1, 2
        for names in _DELAY_COLUMNS:
            if (delay := self._column(names)) is not None:
                return ends[0], ends[1], delay
        rest = [at for at, name in enumerate(self.header) if name and at not in ends]
        plain = [at for at in rest if heading(self.header[at])[0] in ("", "value")]
        has_unit = self._column(_UNIT_COLUMN) is not None
        if len(plain) == 1 and (has_unit or heading(self.header[plain[0]])[1]):
            rest = plain
        if len(rest) != 1 or heading(self.header[rest[0]])[0] not in ("", "time", "value"):
            others = listed([self.header[at] for at in rest]) or "the header"
            reject(self.header_at, f"no round trip in {others}", "a column named rtt_ms")
        return ends[0], ends[1], rest[0]

    def _column(self, names: re.Pattern[str]) -> int | None:
        found = [at for at, name in enumerate(self.header) if names.fullmatch(heading(name)[0])]
        if len(found) > 1:
            both = listed([self.header[at] for at in found])
            reject(self.header_at, f"columns {both} mean the same", "one of them")
        return found[0] if found else None

    # A matrix

    def _matrix(self, cells: list[list[str]]) -> RoundTrips:
        label = self._align(cells)
        labels = [row[label] if label < len(row) else "" for _, row in self.rows]
        if not set(map(fold, labels)) & set(map(fold, self.header[1:])):
            renamed = _renamed(self.header[1:], labels)
            labels = [renamed.get(name, name) for name in labels]
        columns = self._region_columns(label, labels)
        if not self.selection.regions:
            self.selection.of(self.header_at, list(columns))
        trips = RoundTrips(list(columns), SITES_MAX)
        rows = self._region_rows(trips, columns, labels)
        self._check_lengths(rows, columns)
        trips.regions = self.selection.of(self.text.where, trips.regions)
        rows = {region: row for region, row in rows.items() if region in trips.regions}
        columns = {region: at for region, at in columns.items() if region in trips.regions}
        given = {
            (source, target): (f"{where}, column {target!r}", row[at], at)
            for source, (where, row) in rows.items()
            for target, at in columns.items()
            if at < len(row)
        }
        self._prepare(self.header[label], (cell for _, cell, _ in given.values()))
        rtts = {pair: self._rtt_ms(*place) for pair, place in given.items()}
        for (source, target), rtt_ms in rtts.items():
            filler = rtt_ms == 0 and rtts.get((target, source))  # the unused triangle, as zeros
            if not filler:
                trips.add(given[source, target][0], source, target, rtt_ms)
        return trips

    def _align(self, cells: list[list[str]]) -> int:
        """Supply a missing corner cell or column of names, and return the column of names."""
        if len(cells) + 1 == len(self.header) and _is_bare(self.header, cells):
            self.text.note(f"the table has no names; called its regions 1 to {len(self.header)}")
            self.rows.insert(0, (self.header_at, self.header))
            self.header = ["", *map(str, range(1, len(self.rows) + 1))]
            for name, (_, row) in zip(self.header[1:], self.rows, strict=True):
                row.insert(0, name)
            return 0
        label, matches = _label_column(self.header, cells)
        if not matches and _is_unlabelled(self.header, cells):
            self.text.note("the rows have no names; read them in the order of the columns")
            for name, row in zip(self.header, cells, strict=True):
                row.insert(0, name)
        cornerless = label == 0 and any(fold(row[0]) == fold(self.header[0]) for row in cells)
        if cornerless and max(map(len, cells)) > len(self.header):
            self.header.insert(0, "")
        return label

    def _region_columns(self, label: int, labels: list[str]) -> dict[str, int]:
        """Return the position of each region's column, and note the columns that are ignored."""
        named = {fold(name) for name in labels if name}
        regions, positions, ignored = [], [], []
        for at, title in enumerate(self.header):
            if at == label:
                continue
            name, unit_ns = (title, None) if fold(title) in named else _without_unit(title)
            rows = () if fold(name) in named else self.rows
            cells = [row[at] for _, row in rows if at < len(row) and row[at]]
            textual = cells and not any(is_number(cell) or is_missing(cell) for cell in cells)
            unused = _NO_REGION.fullmatch(heading(name)[0]) if name else at < label or not cells
            if fold(name) not in named and (textual or unused):
                ignored += [title] if title or cells else []
                continue
            if unit_ns:
                self.units[at] = unit_ns
            regions.append(tidy(name))
            positions.append(at)
        note_ignored(self.text, ignored)
        return dict(zip(region_names(self.header_at, regions, SITES_MAX), positions, strict=True))

    def _region_rows(
        self, trips: RoundTrips, columns: dict[str, int], labels: list[str]
    ) -> dict[str, Row]:
        """Return each region's row. Only a triangle or a selection may lack one."""
        compact = self._is_compact(columns, labels)
        if compact and find_region(labels[0], trips.regions) is None:
            trips.regions.insert(0, tidy(labels[0]))
        rows: dict[str, Row] = {}
        for name, (where, row) in zip(labels, self.rows, strict=True):
            added = compact or (self.selection.regions and name)
            region = trips.region(where, name) if added else find_region(name, trips.regions)
            if region is None and _NO_REGION.fullmatch(heading(name)[0]):
                self.text.note(f"ignored row {shown(name)}")
            elif region is None:
                expected = f"one of the header's regions: {listed(trips.regions)}"
                reject_whole(where, f"a row for {shown(name)}", expected)
            elif rows.setdefault(region, (where, row))[0] != where:
                reject(where, f"a second row for {region!r}", "each region once")
        for region in () if compact or self.selection.regions else columns:
            if region not in rows:
                last = self.rows[-1][0] if self.rows else self.header_at
                reject_whole(last, "the table ends", f"a row for {region!r}, or no such column")
        return rows

    def _is_compact(self, columns: dict[str, int], labels: list[str]) -> bool:
        """Return whether this is a triangle whose one empty row and column are left out."""
        across, down = list(map(fold, columns)), list(map(fold, labels))
        if len(across) != len(down) or len(down) < 2 or set(across) == set(down):
            return False
        rows = [row for _, row in self.rows]
        filled = {
            (i, j)
            for i, row in enumerate(rows)
            for j, at in enumerate(columns.values())
            if at < len(row) and not is_missing(row[at]) and row[at].strip("0.,")
        }
        if down[1:] == across[:-1]:
            return all(i <= j for i, j in filled)
        return down[:-1] == across[1:] and all(i >= j for i, j in filled)

    def _check_lengths(self, rows: dict[str, Row], columns: dict[str, int]) -> None:
        """Reject rows that are too long, or too short unless they form a lower triangle."""
        last = max(columns.values())
        lengths = [
            len(row) - columns.get(region, last + 1) for region, (_, row) in rows.items()
        ]  # 1 if a row ends with the diagonal, 0 if just before it
        triangle = set(lengths) in ({0}, {1})
        for where, row in rows.values():
            if any(row[len(self.header) :]) or (len(row) <= last and not triangle):
                found = len(row) - (len(self.header) - len(columns))
                reject(where, f"{found} round trips", f"{len(columns)}, as many as regions")
